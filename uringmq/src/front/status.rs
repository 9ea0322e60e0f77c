//! Passes the HTTP port's questions about health and metrics from the front to the servers of the broker's process. A
//! question that a change of role interrupts is repeated, so its request only waits.
use super::door::{Door, Messages, Opening};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker::server::embedded::Host;
use uringmq_monitor::metrics::Metrics;
use uringmq_monitor::report::Scope;
use uringmq_monitor::watch::{Broker, ServerStatus};
use uringmq_monitor::{Watch, priority};
use uringmq_proto::fastjson;

/// The connections for each server. The HTTP port allows two scrapes at once, and a health check must not wait for them.
const CONNECTIONS: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A [`ServerStatus`] without what the front has itself, and with the state of the server's [`Watch`].
#[derive(Serialize, Deserialize)]
struct Status {
    unready: Option<String>,
    /// A broker's own data, in the remoting protocol's dialect of JSON, and its NameServers.
    broker: Option<(Vec<u8>, String)>,
    metrics: Metrics,
    is_halted: bool,
    socket: Option<SocketAddr>,
}

/// Runs in the broker's process, until the connection closes. Each question says whether it wants metrics.
pub(super) fn respond(watch: &Watch, socket: UnixStream) {
    priority::lower_thread_priority();
    let mut front = Messages::from(socket);
    while let Ok(wants_metrics) = front.receive() {
        let Some(answer) = futures_lite::future::block_on(watch.ask(wants_metrics)) else { return };
        let ServerStatus { unready, broker, mut metrics, survey, .. } = *answer;
        if let Some(survey) = survey {
            metrics.add_report(&survey.into_report(&Scope::All));
        }
        let broker = broker.map(|broker| (fastjson::to_vec(&broker.own), broker.namesrv));
        let (is_halted, socket) = (watch.halted().is_some(), watch.socket.get().copied());
        if front.send(&Status { unready, broker, metrics, is_halted, socket }).is_err() {
            return;
        }
    }
}

/// Starts the front's threads that answer for `servers`.
pub(super) fn forward(door: &Arc<Door>, servers: &[Watch], host: &Host) -> io::Result<()> {
    for (server, watch) in servers.iter().enumerate() {
        for _ in 0..CONNECTIONS {
            let (door, watch, host) = (door.clone(), watch.clone(), host.clone());
            super::spawn("status", move || answer_for(&watch, &door, &Opening::Status { server }, &host))?;
        }
    }
    Ok(())
}

fn answer_for(watch: &Watch, door: &Door, opening: &Opening, host: &Host) {
    priority::lower_thread_priority();
    let mut connection = None;
    loop {
        let question = futures_lite::future::block_on(watch.next());
        let Status { unready, broker, metrics, is_halted, socket } = loop {
            let was_open = connection.is_some();
            match ask(&mut connection, door, opening, question.wants_metrics) {
                Ok(status) => break status,
                Err(_) if was_open => {}
                Err(_) => std::thread::sleep(RETRY_PAUSE),
            }
        };
        watch.set_broker_halted(is_halted);
        if let Some(socket) = socket {
            watch.socket.get_or_init(|| socket);
        }
        let broker = broker.map(|(own, namesrv)| {
            let own = fastjson::from_slice(&own).expect("the same binary wrote it");
            Broker { own, namesrv, users: host.users.clone() }
        });
        question.answer(ServerStatus { unready, transport: host.transport.clone(), broker, metrics, survey: None });
    }
}

/// Opens `connection` if necessary, and closes it after a failure.
fn ask(connection: &mut Option<Messages>, door: &Door, opening: &Opening, wants_metrics: bool) -> io::Result<Status> {
    let mut broker = connection.take().map_or_else(|| door.open(opening), Ok)?;
    broker.send(&wants_metrics)?;
    let status = broker.receive()?;
    *connection = Some(broker);
    Ok(status)
}
