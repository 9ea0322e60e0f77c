//! The order in which a broker's components close.
use crate::access::upkeep::with_keeper;
use crate::control;
use crate::delivery::{delay, pop, timer, transaction};
use crate::handlers::Services;
use crate::replication::acting::hand_over;
use crate::replication::election::last_copies;
use crate::replication::state::state_log;
use crate::server::succession::ShutdownContext;
use crate::tiering;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use tracing::{error, info, warn};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::stop_signal;
use uringmq_broker_shard::writer::checkpoint::write_checkpoint;
use uringmq_proto::types::PhyOffset;
use uringmq_security::acl::AclStore;
use uringmq_store::StoreError;
use uringmq_store::state::checkpoint;
use uringmq_store::state::queue_ends;

/// Shuts down in this order: listeners and requests, the writer, the tier, consume queues and index, metadata tables,
/// and the clean shutdown marker. In controller mode, connections close last instead, and their requests are forwarded
/// to the new master until then.
pub(super) async fn stop(services: &'static Services, root: &Path, departure: &ShutdownContext) {
    let shard = &services.shard;
    let in_controller_mode = shard.config().controller_mode;
    departure.begin(services).await;
    stop_serving(services, departure, in_controller_mode).await;
    close_log(services).await;
    if !in_controller_mode {
        services.election.shards.run_on(shard.ha_shard, last_copies::await_slaves).await;
    }
    await_dispatch(shard).await;
    if !departure.stop.should_restart() {
        tiering::stop::upload_rest(services.tiering).await;
    }
    log_totals(services).await;
    let is_clean = save_state(services).await;
    if is_clean {
        mark_clean(shard, root).await;
    }
    if in_controller_mode {
        departure.finish(services).await;
    }
    stop_signal::note_done();
    shard.run_on_all(|s| async move { s.gate.close() }).await;
}

/// Ends background tasks, held pulls and registration. Outside controller mode, also closes ports and connections.
async fn stop_serving(services: &'static Services, departure: &ShutdownContext, in_controller_mode: bool) {
    let shard = &services.shard;
    state_log::hand_over(services.state_log).await;
    services
        .shards
        .run_on_all(move |services| async move {
            services.shard.stopping.close();
            if !in_controller_mode {
                services.forwarding.ports.close();
            }
            for queue in services.shard.queues.all_with_held_pulls() {
                services.shard.release_held(&queue);
            }
        })
        .await;
    hand_over::stop_acting(services.acting).await;
    hand_over::save(services.acting).await;
    if in_controller_mode {
        departure.leave_routes(services).await;
    } else {
        control::unregister(services.control.local()).await;
        shard.run_on_all(|s| async move { s.conns.for_each(|c| c.close("the broker is stopping")) }).await;
    }
}

/// Appends the last records of the services, and stops the writer.
async fn close_log(services: &'static Services) {
    let shard = &services.shard;
    if let Err(e) = transaction::ending::close(services.transactions).await {
        warn!(error = %e, "failed to write op messages; some transactions will be checked again");
    }
    state_log::close(services.state_log).await;
    shard
        .run_on(shard.writer_shard, |s| async move {
            let writer = s.writer();
            writer.stop().await;
            // No consumer reads any more, so also dispatch the records that the slaves have not confirmed. The consume
            // queues and index then cover the whole commit log.
            writer.unconfirmed.release(&s, u64::MAX);
            let path = s.config.borrow().operation_log_path.clone();
            #[expect(clippy::disallowed_methods, reason = "a diagnostic, written after the last request")]
            if let Some(ops) = &writer.ops
                && let Err(e) = std::fs::write(&path, ops.text())
            {
                error!(error = %e, path, "failed to write operationLogPath");
            }
        })
        .await;
}

async fn log_totals(services: &'static Services) {
    delay::log_totals(services.delay);
    transaction::log_totals(services.transactions);
    timer::log_totals(services.timers);
    services.pop.shards.run_on_all(|pop| async move { pop::log_totals(pop) }).await;
}

/// Saves the state of all services. Returns false if the checkpoint or a table is not saved, so that the next start
/// must run recovery.
async fn save_state(services: &'static Services) -> bool {
    let shard = &services.shard;
    state_log::save(services.state_log).await;
    shard.clock.stop(PhyOffset(shard.marks.written.load(Ordering::Acquire)));
    let mut clean = true;
    if let Err(e) = write_checkpoint(shard).await {
        error!(error = %e, "failed to flush derived files; the next start will rebuild them");
        clean = false;
    }
    let is_last_save = true;
    if let Err(e) = timer::save(services.timers, is_last_save).await {
        warn!(error = %e, "failed to save timer progress; some timer messages will be redelivered");
    }
    if let Err(e) = pop::save_orders(services.pop).await {
        warn!(error = %e, "failed to save ordered pop state; some messages may be redelivered");
    }
    if let Err(e) = pop::lease_file::save(services.pop).await {
        warn!(error = %e, "failed to save the table of popped messages; the next start will rebuild it");
    }
    if let Err(e) = with_keeper(services.access, AclStore::merge_files).await {
        warn!(error = %e, "failed to rewrite the files of users; they keep their appended changes");
    }
    let tables = async {
        control::save_all(services.control.local()).await?;
        Ok::<(), BrokerError>(delay::save(services.delay).await?)
    };
    if let Err(e) = tables.await {
        error!(error = %e, "failed to save metadata tables");
        clean = false;
    }
    clean
}

async fn mark_clean(shard: &Rc<Shard>, root: &Path) {
    if let Err(e) = save_queue_ends(shard, root).await {
        warn!(error = %e, "failed to record queue end offsets; the next start may not detect lost queue files");
    }
    match checkpoint::mark_clean(&shard.io, root).await {
        Ok(()) => info!("stopped clean"),
        Err(e) => error!(error = %e, "failed to write the clean shutdown marker; the next start will run recovery"),
    }
}

/// Saves the max offset of every queue, so that the next startup can detect lost or zeroed queue files.
async fn save_queue_ends(shard: &Rc<Shard>, root: &Path) -> Result<(), StoreError> {
    let ends = shard.run_on_all(|s| async move {
        let all = s.queues.all();
        all.iter().map(|q| (q.topic.name.clone(), q.key.queue, q.cq.max())).collect::<Vec<_>>()
    });
    let ends: Vec<_> = ends.await.into_iter().flatten().collect();
    let checkpoint = checkpoint::read(&shard.io, root).await?;
    let ends = ends.iter().map(|(topic, queue, max)| (&**topic, *queue, *max));
    queue_ends::write(&shard.io, root, &checkpoint, ends).await
}

/// Waits until every shard has dispatched the whole commit log.
async fn await_dispatch(shard: &Rc<Shard>) {
    shard
        .run_on_all(|s| async move {
            while s.dispatch.at() < s.marks.readable() {
                s.start_catch_up();
                s.dispatch.moved.wait().await;
            }
        })
        .await;
}
