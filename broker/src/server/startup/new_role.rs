//! The steps of a start that may follow a change of master: when the broker registers with the NameServers, and when an
//! elected master begins to serve. Runs on shard 0. `server/succession.rs` has the stop that comes before.
use crate::control::{self, registration};
use crate::handlers::Services;
use crate::handlers::forwarding::{self, HOLD_MAX, HoldId, parting};
use crate::inherited::Socket;
use crate::replication::election::controller::Replicas;
use std::time::Duration;
use uringmq_broker_shard::base::poll;
use uringmq_runtime::{sleep, spawn_local};

/// The time allowed for a restarted broker to register with the NameServers.
const REGISTRATION_MAX: Duration = Duration::from_secs(10);

/// Starts the control tasks and registration. `former` are inherited NameServer connections, which keep the routes
/// alive until the broker registers again.
pub(super) async fn start_control(services: &'static Services, former: Vec<Socket>) {
    // A broker that restarted as a slave registers only once the new master is serving. If a former master registered
    // as a slave earlier, the topic routes would have no master.
    let awaits_master = services.shard.is_slave() && !former.is_empty() && services.shard.config().controller_mode;
    let control = services.control.local();
    control.registration.hold_former(former.into_iter().map(|socket| socket.fd).collect());
    if awaits_master {
        control::start_unregistered(control);
    } else {
        control::start(control).await;
    }
    spawn_local(async move {
        if awaits_master {
            parting::await_successor(services, REGISTRATION_MAX).await;
            registration::start(control);
        }
        sleep(REGISTRATION_MAX).await;
        control.registration.close_former();
    })
    .detach();
}

/// Starts serving on a new master once enough replicas are in sync, or after `HOLD_MAX`. Until then it might have to
/// refuse writes.
pub(super) fn begin_serving(services: &'static Services, replicas: &'static Replicas) {
    let joined = poll::until(HOLD_MAX, move || {
        !replicas.is_taking_over() && !services.shard.config.borrow().too_few(services.shard.marks.in_sync())
    });
    spawn_local(forwarding::end_hold_after(services, HoldId::AT_START, joined)).detach();
}
