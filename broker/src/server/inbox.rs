//! Dispatches a shard's input: messages from other shards, and events from its own data path.
use crate::control::persist;
use crate::delivery::pop::{Pop, park};
use crate::delivery::{lite, timer};
use crate::handlers::send;
use crate::metadata::snapshot::Topic;
use crate::replication::Replication;
use crate::replication::repair::healing;
use crate::server::intake;
use crate::shard::Shard;
use crate::shard::events::{Repairing, ShardEvents};
use crate::shard::mesh::Msg;
use crate::shard::queues::Queue;
use crate::shard::stages::Stage;
use crate::shard::upkeep::TICK_MS;
use crate::writer::{Writer, dedup, next_offsets};
use futures_lite::future::BoxedLocal;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_runtime::sleep;

/// Handles one message from the shard's inbox.
pub(crate) fn handle(shard: &Rc<Shard>, msg: Msg) {
    shard.take_quiet_hints();
    match msg {
        Msg::Append(group) => {
            let way = shard.get::<Writer>().take(group);
            shard.stages.took(Stage::ToWriter, way);
        }
        Msg::Appended(acks) => shard.on_appended(*acks, |send, outcome, originals| match outcome {
            Ok(receipt) if !originals.is_empty() => send::resent::answer(shard, &send, receipt, originals),
            _ => send::answer(shard, send, outcome),
        }),
        Msg::Committed(c) => shard.on_committed(c),
        Msg::Written(spans) => shard.on_written(&spans),
        Msg::Replicated => shard.get::<Writer>().release(shard),
        Msg::Pull(ask) => shard.on_pull(*ask),
        Msg::PullFound(found) => shard.on_pull_found(*found),
        Msg::Forward(f) => intake::on_forward(shard, *f),
        Msg::Respond(answer) => shard.respond(answer.0, answer.1),
        Msg::Retry(f) => intake::on_retry(shard, *f),
        Msg::Topics(t) => shard.set_topics(t),
        Msg::Groups(g) => *shard.groups.borrow_mut() = g,
        Msg::Run(job) => job(shard.clone()),
    }
}

/// Responds to `SYNC_FLUSH` sends that are not durable within `syncFlushTimeout`. This is a separate task, because a
/// stalled disk also blocks the shard's periodic task.
pub(crate) async fn watch_flushes(shard: Rc<Shard>) {
    let overdue = crate::base::quiet::SharedLogLimiter::default();
    while !shard.gate.is_closed() {
        sleep(Duration::from_millis(TICK_MS * 2)).await;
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

pub(super) struct Events;

impl ShardEvents for Events {
    fn log_grew(&self, shard: &Shard) {
        if let Some(replication) = shard.try_get::<Replication>() {
            replication.wake_senders();
        }
    }

    fn watched_queue_grew(&self, shard: &Shard) {
        timer::wake(shard);
    }

    fn queue_changed(&self, shard: &Shard, queue: &Queue) {
        lite::announce(shard, queue);
        park::wake_pollers(shard, queue);
    }

    fn topic_changed(&self, shard: &Shard, id: TopicId, topic: Option<&Topic>) {
        dedup::follow_topic(shard, id);
        park::wake_wait_lists(shard, Some(id));
        if let Some(topic) = topic {
            park::wake_for_retry_topic(shard, &topic.name);
        }
    }

    fn queues_deleted(&self, shard: &Shard, keys: Vec<QueueKey>) {
        next_offsets::retire(shard, keys);
    }

    fn ticked(&self, shard: &Shard) {
        if let Some(replication) = shard.try_get::<Replication>()
            && !shard.is_slave()
        {
            replication.count_in_sync(shard);
        }
    }

    fn acked_ahead(&self, shard: &Shard, key: QueueKey, group: &Arc<str>) -> Vec<i64> {
        shard.get::<Pop>().orders.acked_ahead(key, group)
    }

    fn record_damaged(&self, shard: &Shard, at: PhyOffset, bytes: u32) -> Repairing {
        let (done, outcome) = flume::bounded(1);
        shard
            .mesh
            .push(0, Msg::task(move |shard| async move { drop(done.send(healing::record(&shard, at, bytes).await)) }));
        outcome
    }

    fn start_committed(&self, shard: Rc<Shard>) -> BoxedLocal<()> {
        Box::pin(async move { persist::save_start(&shard).await })
    }

    fn reset_taken(&self, shard: &Shard, key: QueueKey, group: &Arc<str>) {
        shard.get::<Pop>().orders.forget(key, group);
    }

    fn rested(&self, shard: &Shard, now_ms: i64) {
        let in_flight = &shard.get::<Pop>().in_flight;
        if shard.config.borrow().pop_limits_in_flight {
            in_flight.tidy(&shard.topics.borrow(), now_ms);
        } else {
            in_flight.clear();
        }
    }
}
