//! Copies one group's offsets on a topic to another.
use super::audit::Action;
use super::resets::{Effect, NewOffset};
use super::{Broker, Cluster, Outcome, none_if_code};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::CloneGroupOffset;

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
        Ok((rows, effect))
    }

    /// `groups` are the source and the destination, which gets the offsets of `plan`.
    pub fn clone_offsets(&self, groups: [&str; 2], topic: &str, plan: &[NewOffset]) -> Outcome<()> {
        let holders = self.holders(topic, None)?;
        for NewOffset { broker: name, queue, offset } in plan {
            let holder = holders.iter().find(|(broker, _)| broker.name == *name);
            let (broker, _) = holder.ok_or_else(|| format!("topic {topic} is not on broker {name}"))?;
            self.clone_offset(broker, groups, (topic, *queue), *offset)?;
        }
        // To a broker, the commits are a consumer's.
        let details = format!("cloned the offsets of group {} to group {}", groups[0], groups[1]);
        let action = Action { kind: "change", topic: Some(topic), details: Some(&details), ..Action::default() };
        if let Err(failure) = self.announce(&action) {
            self.warn(format!("the audit trail lacks this change: {}", failure.text));
        }
        Ok(())
    }

    fn clone_offset(
        &self,
        broker: &Broker,
        groups: [&str; 2],
        (topic, queue): (&str, i32),
        offset: i64,
    ) -> Outcome<()> {
        let [src_group, dest_group] = groups;
        self.commit(broker, dest_group, (topic, queue), offset)?;
        // A broker ignores commits while a reset is pending. Its own clone cancels that reset, but needs more rights.
        let committed = || self.committed(broker, dest_group, (topic, queue));
        let stored = none_if_code(response::NO_PERMISSION, committed())?.flatten();
        let Some(kept) = stored.filter(|now| *now != offset) else { return Ok(()) };
        let header = CloneGroupOffset { src_group, dest_group, topic: Some(topic), offline: true };
        self.ok(&broker.address, request::CLONE_GROUP_OFFSET, &header.ext(), b"")?;
        if committed()? == Some(kept) {
            return Err(format!(
                "queue {queue} on {} stays at offset {kept}: a pending reset or a running consumer overrides the clone",
                broker.name
            )
            .into());
        }
        Ok(())
    }
}
