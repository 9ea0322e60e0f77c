//! Copies one group's offsets on a topic to another.
use super::audit::Action;
use super::resets::{Effect, NewOffset};
use super::{Bound, Broker, Cluster, Outcome, none_if_code, not_on_broker};
use uringmq_proto::codes::response;
use uringmq_proto::headers::admin::ResetConsumerOffset;

impl Cluster {
    /// Returns the offsets of the source, and the effect of the destination's move to them.
    pub fn plan_clone(&self, [source, destination]: [&str; 2], topic: &str) -> Outcome<(Vec<NewOffset>, Effect)> {
        let (mut rows, mut effect) = (Vec::new(), Effect::NONE);
        for (broker, queues) in self.holders(topic, None)? {
            let positions = self.positions(&broker, destination, topic);
            for queue in 0..queues {
                let Some(offset) = self.committed(&broker, source, (topic, queue))? else { continue };
                effect.add_move(positions.get(&queue).copied(), Some(offset));
                rows.push(NewOffset { broker: broker.name.clone(), queue, offset });
            }
        }
        if rows.is_empty() {
            return Err(format!("group {source} has no offsets on topic {topic}").into());
        }
        if self.has_members(destination)? {
            self.warn(format!("group {destination} has members, whose next commits can undo this; stop them first"));
        }
        Ok((rows, effect))
    }

    /// `groups` are the source and the destination, which gets the offsets of `plan`.
    pub fn clone_offsets(&self, groups: [&str; 2], topic: &str, plan: &[NewOffset]) -> Outcome<()> {
        let holders = self.holders(topic, None)?;
        for NewOffset { broker: name, queue, offset } in plan {
            let holder = holders.iter().find(|(broker, _)| broker.name == *name);
            let (broker, _) = holder.ok_or_else(|| not_on_broker(topic, name))?;
            self.put_offset(broker, groups[1], (topic, *queue), *offset)?;
        }
        // To a broker, the commits are a consumer's.
        let details = format!("cloned the offsets of group {} to group {}", groups[0], groups[1]);
        let action = Action { kind: "change", topic: Some(topic), details: Some(&details), ..Action::default() };
        if let Err(failure) = self.announce(&action) {
            self.warn(format!("the audit trail lacks this change: {}", failure.text));
        }
        Ok(())
    }

    fn put_offset(&self, broker: &Broker, group: &str, (topic, queue_id): (&str, i32), offset: i64) -> Outcome<()> {
        self.commit(broker, group, (topic, queue_id), offset)?;
        let stored = none_if_code(response::NO_PERMISSION, self.committed(broker, group, (topic, queue_id)))?;
        if stored.flatten().is_none_or(|stored| stored == offset) {
            return Ok(());
        }
        // A broker ignores commits while a reset is pending. Another reset replaces that one, but needs more rights,
        // and an offset that has not expired.
        let offset = offset.max(self.queue_offset(broker, (topic, queue_id), Bound::First)?);
        let header = ResetConsumerOffset { group, topic, timestamp_ms: 0, is_force: true, queue_id, offset };
        self.send_reset(broker, &header).map(drop)
    }
}
