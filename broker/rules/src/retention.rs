//! Decides which of a queue's messages must stay when their segment is deleted, and which topics a short disk refuses.
//!
//! What stays is always the end of a queue, from one offset on. Several *claims* can each ask for that, and the lowest
//! offset counts. Messages are *unread* if a group has yet to consume them, if they are dead letters that nobody has
//! dealt with, or if their topic has no group. They are *owed* in the first two cases.
use crate::metadata::snapshot::Group;
use std::cmp::Reverse;
use std::sync::Arc;
use uringmq_proto::names;
use uringmq_proto::types::TopicId;

/// Why messages may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// Their segment is beyond the log's limit of age or size.
    Expiry,
    /// The disk is short of space, and their segment has not expired.
    EarlyDeletion,
    /// The same with `cleanFileForciblyEnable=true`.
    ForcedDeletion,
    /// They are in kept files, which are checked from time to time.
    Review,
}

/// Why messages stay.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Reason {
    /// This group has yet to consume them.
    Group(Arc<str>),
    DeadLetters,
    ReserveTime,
    Compaction,
    /// No group has consumed their topic.
    NoGroup,
}

/// The messages of a queue from the offset `from` on must stay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub from: u64,
    pub reason: Reason,
}

impl Claim {
    pub fn is_owed(&self) -> bool {
        matches!(self.reason, Reason::Group(_) | Reason::DeadLetters)
    }
}

/// What speaks for keeping the messages of one queue.
#[derive(Clone, Debug, Default)]
pub struct Claims {
    pub is_compacted: bool,
    /// The first message within the topic's `reserve.time`.
    pub reserved_from: Option<u64>,
    pub unread: Option<Claim>,
    /// The first message that is younger than `fileReservedTime`. Only a review needs it.
    pub unexpired_from: Option<u64>,
}

impl Claims {
    /// The claim that keeps the most. `keeps_owed` is false if `fileReservedTime` is written.
    pub fn strongest(self, occasion: Occasion, keeps_owed: bool) -> Option<Claim> {
        if self.is_compacted {
            return Some(Claim { from: 0, reason: Reason::Compaction });
        }
        let unread = self.unread.and_then(|unread| match occasion {
            Occasion::ForcedDeletion => None,
            Occasion::EarlyDeletion => Some(unread),
            _ if keeps_owed && unread.is_owed() => Some(unread),
            Occasion::Expiry => None,
            // An early deletion has moved them, and they go when their segment would have expired.
            Occasion::Review => Some(Claim { from: unread.from.max(self.unexpired_from?), ..unread }),
        });
        let reserved = self.reserved_from.map(|from| Claim { from, reason: Reason::ReserveTime });
        reserved.into_iter().chain(unread).min_by_key(|claim| claim.from)
    }
}

/// Whether the group is online and subscribes only to other topics. A subscription covers the topic's POP retry topics
/// and lite topics. `%RETRY%group` always counts as subscribed, because its messages are also delivered to a POP group.
pub fn is_unsubscribed(group: Option<&Group>, topic: &str) -> bool {
    let Some(Group { name, online: Some(online), .. }) = group else { return false };
    let parent = names::retried_topic(name, topic).or_else(|| Some(names::lite_parts(topic)?.0));
    let subscribes = |topic: &str| online.subscriptions.contains_key(topic);
    let is_own_retry = names::is_retry_topic_of(name, topic);
    let has_named_no_topic = online.subscriptions.is_empty();
    let may_consume = is_own_retry || has_named_no_topic || subscribes(topic) || parent.is_some_and(subscribes);
    !may_consume
}

/// Whether the group is online, and makes no use of its offsets in `topic`.
pub fn has_left(group: &Group, topic: &str) -> bool {
    group.online.as_ref().is_some_and(|online| online.broadcasting) || is_unsubscribed(Some(group), topic)
}

/// The first offset from `from` on that none of the half-open `ranges` contains.
pub fn first_outside(mut ranges: Vec<(u64, u64)>, mut from: u64) -> u64 {
    ranges.sort_unstable();
    for (start, end) in ranges {
        if (start..end).contains(&from) {
            from = end;
        }
    }
    from
}

/// The topics that fill the disk: the fewest that hold more than half of the bytes that must stay.
pub fn fillers(mut staying: Vec<(TopicId, u64)>) -> Vec<TopicId> {
    staying.sort_unstable_by_key(|(topic, bytes)| (Reverse(*bytes), *topic));
    let total: u64 = staying.iter().map(|(_, bytes)| bytes).sum();
    let mut fillers = Vec::new();
    let mut held = 0;
    for (topic, bytes) in staying {
        if bytes == 0 || held > total / 2 {
            break;
        }
        fillers.push(topic);
        held += bytes;
    }
    fillers
}

#[cfg(test)]
mod tests {
    use super::Occasion::{EarlyDeletion, Expiry, ForcedDeletion, Review};
    use super::*;

    /// The first offset that stays at each occasion: an expiry, an early and a forced deletion, and a review.
    fn staying(claims: &Claims, keeps_owed: bool) -> [Option<u64>; 4] {
        let from = |occasion| claims.clone().strongest(occasion, keeps_owed).map(|claim| claim.from);
        [Expiry, EarlyDeletion, ForcedDeletion, Review].map(from)
    }

    fn unread(reason: Reason) -> Claims {
        Claims { unread: Some(Claim { from: 10, reason }), ..Claims::default() }
    }

    #[test]
    fn what_is_owed_outlives_its_segment_unless_a_setting_says_otherwise() {
        for reason in [Reason::Group("g".into()), Reason::DeadLetters] {
            assert_eq!(staying(&unread(reason.clone()), true), [Some(10), Some(10), None, Some(10)]);
            assert_eq!(staying(&unread(reason), false), [None, Some(10), None, None]);
        }
    }

    #[test]
    fn what_nobody_has_read_is_not_deleted_early_but_expires() {
        let claims = |unexpired_from| Claims { unexpired_from, ..unread(Reason::NoGroup) };
        assert_eq!(staying(&claims(Some(0)), true), [None, Some(10), None, Some(10)]);
        assert_eq!(staying(&claims(Some(30)), true), [None, Some(10), None, Some(30)]);
        assert_eq!(staying(&claims(None), true), [None, Some(10), None, None]);
    }

    #[test]
    fn a_reserve_and_compaction_hold_at_every_occasion() {
        let reserved = |from| Claims { reserved_from: Some(from), ..unread(Reason::DeadLetters) };
        assert_eq!(staying(&reserved(5), false), [Some(5); 4]);
        assert_eq!(staying(&reserved(20), true), [Some(10), Some(10), Some(20), Some(10)]);
        assert_eq!(staying(&Claims { is_compacted: true, ..Claims::default() }, false), [Some(0); 4]);
        assert_eq!(staying(&Claims { unexpired_from: Some(0), ..Claims::default() }, true), [None; 4]);
    }

    #[test]
    fn a_dead_letter_that_was_passed_over_is_the_first_pending_one() {
        let ranges = vec![(7, 9), (0, 3), (2, 6)];
        assert_eq!([0, 4, 6, 7, 20].map(|from| first_outside(ranges.clone(), from)), [6, 6, 6, 9, 20]);
    }

    #[test]
    fn the_largest_holders_fill_the_disk() {
        let of = |bytes: &[u64]| {
            let staying = (0..).map(TopicId).zip(bytes.iter().copied()).collect();
            Vec::from_iter(fillers(staying).into_iter().map(|topic| topic.0))
        };
        assert_eq!(of(&[1, 90, 9]), [1]);
        assert_eq!(of(&[50, 50]), [0, 1]);
        assert_eq!(of(&[30, 0, 40, 30]), [2, 0]);
        assert!(of(&[0, 0]).is_empty());
    }
}
