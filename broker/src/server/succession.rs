//! The order in which a broker stops serving its clients: for an exit, and in controller mode for a planned change of
//! master or a restart in a new role. Runs on shard 0.
//!
//! A planned change of master begins with [`prepare`]. A shutdown calls [`ShutdownContext::begin`], `leave_routes` and
//! `finish`, in that order. `startup/new_role.rs` has the start that follows.
//!
//! The *embedded* service stands for the gRPC gateway, which outlives a restart in controller mode. The *holders* are the slaves that have the end of the master's log, and
//! so can take over without a loss.
use crate::control::{self, confirm};
use crate::delivery::pop::Pop;
use crate::delivery::transaction;
use crate::handlers::Services;
use crate::handlers::forwarding::{self, HOLD_MAX, parting, pops};
use crate::handlers::replicas;
use crate::handlers::request::Request;
use crate::inherited::{Kind, RestartSockets, Socket};
use crate::replication::election::Election;
use crate::replication::election::{last_copies, sync_set};
use futures_util::future::join_all;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::info;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::poll;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_proto::command::Response;
use uringmq_proto::headers::controller::HAND_OVER_PREPARATION_MS;
use uringmq_proto::standing::HOLDERS;
use uringmq_runtime::{sleep, spawn_local};

/// How long a planned change of master waits for in-flight appends, including those of multi-step requests.
const APPENDS_MAX: Duration = Duration::from_millis(100);
/// How long a master that has paused for a handover waits for the election before it resumes serving.
const ELECTION_MAX: Duration = Duration::from_millis(1500);
/// How long the gateway may take to finish its receives and to renew the messages that its clients hold.
const EMBEDDED_STOP_MAX: Duration = Duration::from_secs(6);
/// How long pops in progress have to respond.
const POPS_MAX: Duration = Duration::from_millis(500);

/// Waits, with a timeout, until the SyncStateSet has replicated everything that earlier requests wrote. Returns the log
/// offset at which those writes end. Call after [`forwarding::hold`], so that no new request writes.
async fn quiesce(services: &'static Services) -> u64 {
    let shard = &services.shard;
    let settled = async move {
        pops::finish_all(services, POPS_MAX).await;
        shard.barrier().await;
        let appended = |pop: &'static Pop| async move {
            poll::until(APPENDS_MAX, || pop.shard.appends.in_flight_bytes() == 0 && !pop.is_storing_acks()).await
        };
        services.pop.shards.run_on_all(appended).await;
        // Errors are ignored, because the handover is then still as safe as an unplanned failover.
        let _ = transaction::flush_ops(services.transactions).await;
        let _ = confirm::confirm(&services.control).await;
        let end = shard.marks.written.load(Ordering::Acquire);
        let copied = move |election: &'static Election| async move {
            poll::until(HOLD_MAX, || sync_set::members_have(election, end)).await
        };
        services.election.shards.run_on(shard.ha_shard, copied).await;
        end
    };
    let limit = Duration::from_millis(HAND_OVER_PREPARATION_MS);
    // Use a detached task, so that the timeout does not cancel its writes.
    let end = uringmq_runtime::timeout(limit, spawn_local(settled).detach()).await.flatten();
    end.unwrap_or_else(|| shard.marks.written.load(Ordering::Acquire))
}

/// Handles `PREPARE_HAND_OVER`: pauses requests and lets the slaves catch up, because the controller is about to elect
/// another master.
pub(super) async fn prepare(services: &'static Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    replicas::check_node(shard, req)?;
    replicas::check_controller_mode(services)?;
    if shard.is_slave() {
        return Ok(Response::ok());
    }
    let hold = forwarding::hold(services).await;
    let end = quiesce(services).await;
    spawn_local(forwarding::end_hold_after(services, hold, sleep(ELECTION_MAX))).detach();
    let holders = services
        .election
        .shards
        .run_on(shard.ha_shard, move |election| async move { last_copies::holders(election, end) })
        .await;
    let holders = Vec::from_iter(holders.iter().flatten().map(i64::to_string));
    Ok(Response::ok().with(HOLDERS, holders.join(",")))
}

/// Whether another member could take over. Without `allAckInSyncStateSet` that includes one that is cut off, since it
/// would be elected without the last messages.
async fn has_other_members(services: &Services) -> bool {
    let shard = &services.shard;
    if shard.config().all_in_sync() {
        return shard.marks.in_sync() > 1 && shard.holds_lease();
    }
    let members = services
        .election
        .shards
        .run_on(shard.ha_shard, |election| async move { sync_set::switch(election).view().set.len() })
        .await;
    members.is_some_and(|members| members > 1)
}

/// The handles needed to hand over the master role and the connections during shutdown.
pub(super) struct ShutdownContext {
    pub stop: StopHandle,
    /// Stops the embedded service.
    pub embedded: StopHandle,
    pub restart_tx: RestartSockets,
}

impl ShutdownContext {
    /// Begins shutdown. The first step depends on who serves the clients afterwards:
    ///
    /// | Controller mode | This broker is                        | First step                                    |
    /// | --------------- | ------------------------------------- | --------------------------------------------- |
    /// | yes             | an exiting master with other members  | It holds requests, finishes pops and resigns. |
    /// | yes             | an exiting master without them        | It stops the gateway and finishes pops.       |
    /// | yes             | a slave, or a master that restarts    | None.                                         |
    /// | no              | any broker                            | It stops the gateway and finishes pops.       |
    ///
    /// In controller mode, client requests are then diverted from the store.
    pub(crate) async fn begin(&self, services: &'static Services) {
        let shard = &services.shard;
        let in_controller_mode = shard.config().controller_mode;
        let is_exiting_master = !shard.is_slave() && !self.stop.should_restart();
        if let Some(replicas) = &services.replicas
            && is_exiting_master
            && has_other_members(services).await
        {
            info!("handing over to another member of the SyncStateSet");
            forwarding::hold(services).await;
            let end = quiesce(services).await;
            services
                .election
                .shards
                .run_on(shard.ha_shard, move |election| last_copies::keep_only_holders(election, end))
                .await;
            services.replication.run(|replication| async move { replication.record_last_upload_offset() }).await;
            uringmq_runtime::timeout(ELECTION_MAX, replicas.resign()).await;
        } else if !in_controller_mode || is_exiting_master {
            // No other broker will take the gateway's last requests.
            self.stop_embedded().await;
            pops::finish_all(services, POPS_MAX).await;
        }
        if in_controller_mode {
            services.shards.run_on_all(|services| async move { services.forwarding.begin_stop() }).await;
        }
    }

    /// Stops the embedded service and waits for it, unless that has been done.
    async fn stop_embedded(&self) {
        let embedded = &self.embedded;
        if embedded.requested() {
            return;
        }
        if self.stop.should_restart() {
            embedded.request_restart();
        } else {
            embedded.request();
        }
        poll::until(EMBEDDED_STOP_MAX, || !embedded.is_busy.load(Ordering::SeqCst)).await;
    }

    /// Stops NameServer registration. A restarting broker keeps its routes. An exiting master unregisters only after
    /// waiting for its successor to serve.
    pub(crate) async fn leave_routes(&self, services: &Services) {
        if self.stop.should_restart() {
            let sockets = control::stop_registering(services.control.local()).into_iter();
            self.keep_for_restart(sockets.map(|fd| Socket { kind: Kind::NameServer, fd, unread: Vec::new() }));
            return;
        }
        if !services.shard.is_slave() {
            parting::await_successor(services, HOLD_MAX).await;
        }
        control::unregister(services.control.local()).await;
    }

    /// Forwards the remaining requests, then closes the connections or keeps them for the restart. Call after the store
    /// is closed.
    pub(crate) async fn finish(&self, services: &Services) {
        let restarts = self.stop.should_restart();
        let ids = 0..services.shard.shards;
        let flush = move |services: &'static Services| async move { parting::flush(services, restarts).await };
        join_all(ids.clone().map(|id| services.shards.run_on(id, flush))).await;
        self.stop_embedded().await;
        let finish = move |services: &'static Services| async move { parting::finish(services, restarts).await };
        let sockets_by_shard = join_all(ids.map(|id| services.shards.run_on(id, finish))).await;
        self.keep_for_restart(sockets_by_shard.into_iter().flatten().flatten());
    }

    fn keep_for_restart(&self, sockets: impl Iterator<Item = Socket>) {
        // The send cannot fail, because the main thread holds the receiver.
        sockets.for_each(|socket| drop(self.restart_tx.try_send(socket)));
    }
}
