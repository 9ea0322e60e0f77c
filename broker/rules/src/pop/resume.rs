//! What a start recovers from its files and from the records of the revive topic: the leases, the groups' offsets, and
//! the progress of each revive queue.
use crate::pop::lease::{Carried, Grant, Lease};
use crate::pop::record::{CARRIED_TAG, Entry, LEASE_PROPERTY, Terms, queue_of_original};
use hashbrown::HashMap;
use serde::Deserialize;
use std::sync::Arc;
use uringmq_proto::body::pop::{AckBody, CheckPoint};
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::Record;

/// The most leases that are restored from one checkpoint.
const CHECK_POINT_LEASES_MAX: usize = 256;

/// The content of `popLeases.json`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaseSnapshot {
    /// The leases reflect all records before this commit log offset. 0 stands for no snapshot.
    pub log_offset: u64,
    /// A steady time. The leases of pops up to it may be missing.
    pub complete_after_ms: i64,
    pub leases: Vec<Lease>,
}

pub enum LeaseChange {
    Begun(Lease),
    Acked(AckBody),
}

/// What a record does to the leases. Returns `None` for a user's timer, a copy, or a record that cannot be decoded.
/// `estimate` gives the steady time of a pop whose record does not state it.
pub fn changes_of(record: &Record<'_>, estimate: impl FnOnce(&CheckPoint) -> i64) -> Option<Vec<LeaseChange>> {
    let revive_queue = queue_of_original(record)?;
    // A carried message, and a checkpoint for a new invisible time, state their whole lease.
    if let Some(lease) = message::property(record.properties, LEASE_PROPERTY) {
        let mut lease: Lease = serde_json::from_str(lease).ok()?;
        if message::property(record.properties, prop::TAGS) == Some(CARRIED_TAG) {
            // The record could not state its own offset, which was unknown when it was encoded.
            lease.carried = Some(Carried { to: record.phy_offset as u64, ..lease.carried? });
        }
        return Some(vec![LeaseChange::Begun(lease)]);
    }
    Some(match Entry::read(record.properties, record.body)? {
        Entry::Ack(ack) => vec![LeaseChange::Acked(ack)],
        Entry::CheckPoint(c) => {
            let popped_ms = Terms::read(record, || estimate(&c)).popped_ms;
            let grant = Arc::new(Grant::of(&c, revive_queue).popped_at(popped_ms));
            c.offsets()
                .take(CHECK_POINT_LEASES_MAX)
                .map(|offset| LeaseChange::Begun(Lease::new(&grant, offset)))
                .collect()
        }
    })
}

/// Maps `(topic, group, queue id)` to the offset after the last popped message.
pub type Popped = HashMap<(String, String, u32), i64>;

/// Decodes a checkpoint that a pop wrote. Checkpoints written for a change of the invisible time are ignored: such a
/// change does not advance the consumer offset, and replaying it could undo an earlier offset reset.
pub fn check_point_in(record: &Record<'_>) -> Option<CheckPoint> {
    let is_original = queue_of_original(record).is_some();
    if !is_original || message::property(record.properties, LEASE_PROPERTY).is_some() {
        return None;
    }
    match Entry::read(record.properties, record.body)? {
        Entry::CheckPoint(check_point) => Some(check_point),
        Entry::Ack(_) => None,
    }
}

pub fn add_popped(popped: &mut Popped, c: &CheckPoint) {
    let (Some(last), Ok(queue)) = (c.offsets().max(), u32::try_from(c.queue_id)) else { return };
    let next = popped.entry((c.topic.clone(), c.group.clone(), queue)).or_default();
    *next = (*next).max(last + 1);
}

/// The first record of a revive queue that may not have been processed, from the offsets of its two consumer groups.
///
/// `ambiguous` is the last processed record or, in store formats 1 and 2, the next one. `next` is committed together
/// with it. If they do not differ by one, a broker that does not know `next` may have run since. Reading then resumes
/// at `ambiguous`, which may repeat one record but skips none.
pub fn revive_offset(ambiguous: i64, next: Option<i64>) -> i64 {
    match next {
        Some(next) if next - 1 == ambiguous => next,
        _ => ambiguous,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pop::parsed;
    use crate::testing;
    use uringmq_proto::{fastjson, names};

    #[test]
    fn the_restored_offset_follows_the_highest_popped_offset() {
        let mut popped = Popped::new();
        let c = |start_offset, diffs: &[i32]| CheckPoint {
            topic: "T".into(),
            group: "g".into(),
            start_offset,
            count: diffs.len() as i32,
            diffs: diffs.to_vec(),
            queue_id: 1,
            ..CheckPoint::default()
        };
        add_popped(&mut popped, &c(10, &[0, 1, 5]));
        add_popped(&mut popped, &c(3, &[0]));
        add_popped(&mut popped, &CheckPoint { queue_id: -1, ..c(90, &[0]) });
        add_popped(&mut popped, &c(90, &[]));
        assert_eq!(popped.into_iter().collect::<Vec<_>>(), [(("T".into(), "g".into(), 1), 16)]);
    }

    #[test]
    fn format_3_is_read() {
        let text = r#"{"logOffset":9,"leases":[{"offset":4,"firstMs":1,"holderMs":2,"grant":{"topic":"T","queue":0,
            "group":"g","broker":"b","startOffset":4,"popMs":3,"invisibleMs":10,"reviveQueue":7},
            "carried":{"from":5,"to":6}}],"completeAfterMs":0}"#;
        let LeaseSnapshot { log_offset, leases, .. } = serde_json::from_str(text).unwrap();
        assert_eq!((log_offset, leases[0].grant.visible_ms(), leases[0].carried.unwrap().to), (9, 13, 6));
    }

    #[test]
    fn a_revive_queue_skips_a_record_only_if_both_offsets_agree() {
        for (ambiguous, next, expected) in [(7, Some(8), 8), (7, None, 7), (7, Some(5), 7), (7, Some(9), 7)] {
            assert_eq!(revive_offset(ambiguous, next), expected, "{next:?}");
        }
    }

    fn check_point() -> CheckPoint {
        CheckPoint { start_offset: 4, count: 2, diffs: vec![0, 2], pop_ms: 1000, ..CheckPoint::default() }
    }

    /// Calls `read` with a record of the revive topic at the commit log offset 900, whose body is [`check_point`].
    fn with_record<T>(tag: &str, mut properties: String, read: impl FnOnce(&Record<'_>) -> T) -> T {
        message::push_property(&mut properties, prop::TAGS, tag);
        let bytes = testing::record(&names::revive_topic("c"), &properties);
        let body = fastjson::to_vec(&check_point());
        read(&Record { body: &body, phy_offset: 900, ..parsed(&bytes) })
    }

    fn leases_of(record: &Record<'_>) -> Vec<Lease> {
        let begun = |change| match change {
            LeaseChange::Begun(lease) => lease,
            LeaseChange::Acked(_) => panic!("an acknowledgement"),
        };
        changes_of(record, |c| c.pop_ms - 800).unwrap().into_iter().map(begun).collect()
    }

    fn renewed() -> Lease {
        Lease { first_ms: 500, ..Lease::new(&Arc::new(Grant::of(&check_point(), 0)), 6) }
    }

    #[test]
    fn a_checkpoint_begins_a_lease_for_each_message() {
        let leases = with_record("ck", String::new(), leases_of);
        let found = Vec::from_iter(leases.iter().map(|lease| (lease.offset, lease.first_ms, lease.grant.popped_ms())));
        assert_eq!(found, [(4, 1000, 200), (6, 1000, 200)]);
    }

    #[test]
    fn a_new_invisible_time_continues_its_lease() {
        let leases = with_record("ck", renewed().property(), leases_of);
        assert_eq!(Vec::from_iter(leases.iter().map(|lease| (lease.offset, lease.first_ms))), [(6, 500)]);
    }

    #[test]
    fn a_carried_message_is_located_by_its_own_record() {
        let lease = Lease { carried: Some(Carried { from: 30, to: 0 }), ..renewed() };
        let carried = with_record("carried", lease.property(), leases_of)[0].carried.unwrap();
        assert_eq!((carried.from, carried.to), (30, 900));
    }

    #[test]
    fn only_the_checkpoint_of_a_pop_restores_an_offset() {
        assert_eq!(with_record("ck", String::new(), check_point_in), Some(check_point()));
        assert_eq!(with_record("ck", renewed().property(), check_point_in), None);
        assert_eq!(with_record("ack", String::new(), check_point_in), None);
    }
}
