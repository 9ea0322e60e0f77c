//! The connected producers and consumers, as their heartbeats describe them. `members.rs` publishes the groups whose
//! members change.
use std::cell::{Ref, RefCell};
use std::rc::Rc;
use uringmq_broker_rules::metadata::clients::{Beat, Clients, HeartbeatOutcome, Left};
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::heartbeat::ConsumerData;
use uringmq_proto::codes::response as code;
use uringmq_proto::types::{ConnId, TopicId};

pub(crate) struct ClientRegistry {
    shard: Rc<Shard>,
    table: RefCell<Clients>,
}

impl ClientRegistry {
    pub(in crate::control) fn new(shard: &Rc<Shard>) -> Self {
        ClientRegistry { shard: shard.clone(), table: RefCell::default() }
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Clients> {
        self.table.borrow()
    }

    /// # Errors
    /// Fails if the group's name is too long, or a new group would exceed `maxGroups`.
    pub(crate) fn register_producer(&self, beat: &Beat<'_>, group: &str) -> Result<(), BrokerError> {
        let mut table = self.table.borrow_mut();
        let is_new = table.producers(group).is_none();
        ranges::check_group_count(&self.shard.config(), table.producer_group_count(), is_new.into())?;
        ranges::check_length("groupName", group)?;
        table.register_producer(beat, group, self.shard.steady_ms());
        Ok(())
    }

    /// # Errors
    /// Fails if there is no memory for the subscriptions.
    pub(crate) fn register_consumer(
        &self,
        beat: &Beat<'_>,
        consumer: &ConsumerData,
    ) -> Result<HeartbeatOutcome, BrokerError> {
        let memory = &self.shard.memory.subscriptions;
        let outcome = self.table.borrow_mut().register_consumer(beat, consumer, self.shard.steady_ms(), memory);
        outcome.map_err(|_| {
            let remark = format!(
                "no memory for the subscriptions of consumer group[{}]: all subscriptions take {} KiB of {}; raise \
                 memoryLimitBytes",
                consumer.group_name,
                memory.used() >> 10,
                memory.limit() >> 10
            );
            BrokerError::refused(code::SYSTEM_ERROR, remark)
        })
    }

    /// Records a heartbeat that the client itself has just sent. Returns whether it shows that two connections share a
    /// client id.
    pub(crate) fn record_direct_beat(&self, group: &str, conn: ConnId) -> bool {
        self.table.borrow_mut().group_mut(group).is_some_and(|group| group.record_direct_beat(conn))
    }

    pub(crate) fn leave_producer(&self, conn: ConnId, group: &str) {
        self.table.borrow_mut().leave_producer(conn, group);
    }

    pub(crate) fn leave_consumer(&self, conn: ConnId, group: &str) -> Option<Left> {
        self.table.borrow_mut().leave_consumer(conn, group)
    }

    /// Removes a closed connection from all its groups.
    pub(in crate::control) fn close(&self, conn: ConnId) -> Vec<Left> {
        self.table.borrow_mut().close(conn)
    }

    /// Removes the clients whose heartbeats have timed out. Returns the groups that they left, and their connections.
    pub(in crate::control) fn expire(&self) -> (Vec<Left>, Vec<ConnId>) {
        let expiry_ms = i64::try_from(self.shard.config().client_expiry_ms).unwrap_or(i64::MAX);
        self.table.borrow_mut().expire(expiry_ms, self.shard.steady_ms())
    }

    /// Records that a connection sends transactions to a topic. `id` is that of its first half message there.
    pub(crate) fn record_half(&self, conn: ConnId, topic: TopicId, id: &str) {
        self.table.borrow_mut().senders.note(conn, topic, id);
    }

    /// Records that a connection was sent the check of a transaction, in this pass over the open ones.
    pub(crate) fn record_check(&self, conn: ConnId, pass: u64) {
        self.table.borrow_mut().senders.asked(conn, pass);
    }

    pub(crate) fn record_check_answer(&self, conn: ConnId) {
        self.table.borrow_mut().senders.answered(conn);
    }
}
