//! Dispatches a shard's input: messages from other shards, and events from its own data path.
use crate::control::persist;
use crate::delivery::pop::park;
use crate::delivery::{lite, timer};
use crate::handlers::Services;
use crate::handlers::send;
use crate::replication::repair::healing;
use crate::replication::repair::whole_log::retention;
use crate::server::{expiry, intake, keeping};
use futures_lite::future::BoxedLocal;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::events::{ExpiringSegment, Staying, Vacated};
use uringmq_broker_shard::events::{Repairing, ShardEvents};
use uringmq_broker_shard::mesh::Msg;
use uringmq_broker_shard::queues::Queue;
use uringmq_broker_shard::stages::Stage;
use uringmq_broker_shard::upkeep::TICK_MS;
use uringmq_broker_shard::writer::{dedup, next_offsets};
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_runtime::{sleep, spawn_local, until_tick};

/// Handles one message from the shard's inbox.
pub(crate) fn handle(services: &'static Services, msg: Msg) {
    let shard = &services.shard;
    shard.take_quiet_hints();
    match msg {
        Msg::Append(group) => {
            let way = shard.writer().take(group);
            shard.stages.took(Stage::ToWriter, way);
        }
        Msg::Appended(acks) => shard.on_appended(*acks, |send, outcome, originals| match outcome {
            Ok(receipt) if !originals.is_empty() => send::resent::answer(shard, &send, receipt, originals),
            _ => send::answer(shard, send, outcome),
        }),
        Msg::Committed(c) => shard.on_committed(c),
        Msg::Written(spans) => shard.on_written(&spans),
        Msg::Replicated => shard.writer().release(shard),
        Msg::Pull(ask) => shard.on_pull(*ask),
        Msg::PullFound(found) => shard.on_pull_found(*found),
        Msg::Forward(f) => intake::on_forward(services, *f),
        Msg::Respond(answer) => shard.respond(answer.0, answer.1),
        Msg::Retry(f) => intake::on_retry(services, *f),
        Msg::Run(job) => job(shard.clone()),
    }
}

/// Responds to `SYNC_FLUSH` sends that are not durable within `syncFlushTimeout`. This is a separate task, because a
/// stalled disk also blocks the shard's periodic task.
pub(crate) async fn watch_flushes(shard: Rc<Shard>) {
    let overdue = uringmq_broker_rules::quiet::SharedLogLimiter::default();
    while !shard.gate.is_closed() {
        sleep(until_tick(Duration::from_millis(TICK_MS * 2))).await;
        let config = shard.config();
        // Add the slave timeout, so that a durable message that only waits for slaves gets `FLUSH_SLAVE_TIMEOUT`
        // instead of `FLUSH_DISK_TIMEOUT`.
        let slaves_ms = if config.awaits_slaves(u32::MAX) { config.slave_timeout_ms } else { 0 };
        let limit = Duration::from_millis(config.sync_flush_timeout_ms.saturating_add(slaves_ms));
        let sends = shard.answer_overdue(limit, |overdue| send::answer_overdue(&shard, overdue));
        if sends > 0 && overdue.note(shard.now_ms()).is_some() {
            let dir = config.commit_log_dir.display();
            tracing::warn!(sends, %dir, "the disk did not flush within syncFlushTimeout");
        }
    }
}

impl ShardEvents for Services {
    fn permits_removal(&'static self, end: PhyOffset, is_forced: bool) -> BoxedLocal<bool> {
        Box::pin(retention::permits(self.repair, end, is_forced))
    }

    fn measure_staying(&'static self, closed_end: PhyOffset) -> BoxedLocal<Result<Staying, uringmq_store::StoreError>> {
        Box::pin(keeping::measure_staying(self, closed_end))
    }

    fn vacate(&'static self, segment: ExpiringSegment) -> BoxedLocal<Vacated> {
        Box::pin(expiry::vacate(self, segment))
    }

    fn log_grew(&self) {
        if let Some(replication) = self.replication.try_local() {
            replication.wake_senders();
        }
    }

    fn watched_queue_grew(&self) {
        timer::wake(self.timers);
    }

    fn queue_changed(&self, queue: &Queue) {
        lite::announce(self.lite, queue);
        park::wake_pollers(self.pop, queue);
    }

    fn topic_changed(&self, id: TopicId, topic: Option<&Topic>) {
        self.limits.follow_topic(id, topic);
        dedup::follow_topic(&self.shard, id);
        park::wake_wait_lists(self.pop, Some(id));
        if let Some(topic) = topic {
            park::wake_for_retry_topic(self.pop, &topic.name);
        }
    }

    fn queues_deleted(&self, keys: Vec<QueueKey>) {
        next_offsets::retire(&self.shard, keys);
    }

    fn ticked(&self) {
        if let Some(replication) = self.replication.try_local()
            && !self.shard.is_slave()
        {
            replication.count_in_sync();
        }
    }

    fn acked_ahead(&self, key: QueueKey, group: &Arc<str>) -> Vec<i64> {
        self.pop.orders.acked_ahead(key, group)
    }

    fn record_damaged(&self, at: PhyOffset, bytes: u32) -> Repairing {
        let (done, outcome) = flume::bounded(1);
        self.repair.shards.post(0, move |repair| {
            spawn_local(async move { drop(done.send(healing::record(repair, at, bytes).await)) }).detach();
        });
        outcome
    }

    fn start_committed(&'static self) -> BoxedLocal<()> {
        Box::pin(async move { persist::save_start(&self.control).await })
    }

    fn reset_taken(&self, key: QueueKey, group: &Arc<str>) {
        self.pop.orders.forget(key, group);
    }

    fn rested(&self, now_ms: i64) {
        let in_flight = &self.pop.in_flight;
        if self.shard.config.borrow().pop_limits_in_flight {
            in_flight.tidy(&self.shard.topics.borrow(), now_ms);
        } else {
            in_flight.clear();
        }
    }
}
