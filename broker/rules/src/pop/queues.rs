//! The order in which a pop reads queues, and their division into visits to the shards that own them.
use crate::placement::ShardId;
use std::cmp::Reverse;

/// The order in which a pop reads the queues of one topic.
#[derive(Clone, Copy)]
pub enum QueueOrder {
    /// Round-robin, starting at the pop's turn.
    Rotating,
    HighestFirst,
    LowestFirst,
}

impl QueueOrder {
    /// The ids of a topic's `count` queues.
    pub fn queues(self, count: u32, turn: u32) -> impl Iterator<Item = u32> {
        (0..count).map(move |nth| match self {
            QueueOrder::HighestFirst => count - 1 - nth,
            QueueOrder::LowestFirst => nth,
            QueueOrder::Rotating => (turn % count + nth) % count,
        })
    }

    /// Sorts the queues of several topics together by priority. Those of one priority keep their order.
    pub fn merge<T>(self, queues: &mut [T], id_of: impl Fn(&T) -> u32) {
        match self {
            QueueOrder::HighestFirst => queues.sort_by_key(|queue| Reverse(id_of(queue))),
            QueueOrder::LowestFirst => queues.sort_by_key(id_of),
            QueueOrder::Rotating => {}
        }
    }
}

/// The queues that a pop reads with one call to their owner.
#[derive(Debug, PartialEq, Eq)]
pub struct Visit<T> {
    pub owner: ShardId,
    pub targets: Vec<T>,
}

/// One visit for each owner and topic, in order of first appearance.
pub fn fewest_visits<T>(
    targets: Vec<T>,
    owner_of: impl Fn(&T) -> ShardId,
    is_same_topic: impl Fn(&T, &T) -> bool,
) -> Vec<Visit<T>> {
    let mut visits: Vec<Visit<T>> = Vec::new();
    for target in targets {
        let owner = owner_of(&target);
        match visits.iter_mut().find(|visit| visit.owner == owner && is_same_topic(&visit.targets[0], &target)) {
            Some(visit) => visit.targets.push(target),
            None => visits.push(Visit { owner, targets: vec![target] }),
        }
    }
    visits
}

/// Joins only adjacent targets with the same owner, which preserves their exact order.
pub fn visits_in_order<T>(targets: Vec<T>, owner_of: impl Fn(&T) -> ShardId) -> Vec<Visit<T>> {
    let mut visits: Vec<Visit<T>> = Vec::new();
    for target in targets {
        let owner = owner_of(&target);
        match visits.last_mut() {
            Some(visit) if visit.owner == owner => visit.targets.push(target),
            _ => visits.push(Visit { owner, targets: vec![target] }),
        }
    }
    visits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_order_lists_every_queue_once() {
        for (order, count, turn, expected) in [
            (QueueOrder::Rotating, 4, 0, vec![0, 1, 2, 3]),
            (QueueOrder::Rotating, 4, 6, vec![2, 3, 0, 1]),
            (QueueOrder::Rotating, 4, u32::MAX, vec![3, 0, 1, 2]),
            (QueueOrder::Rotating, 0, 6, vec![]),
            (QueueOrder::HighestFirst, 3, 1, vec![2, 1, 0]),
            (QueueOrder::LowestFirst, 3, 1, vec![0, 1, 2]),
        ] {
            assert_eq!(Vec::from_iter(order.queues(count, turn)), expected);
        }
    }

    #[test]
    fn retries_are_merged_with_the_new_messages_of_their_priority() {
        for (order, expected) in [
            (QueueOrder::HighestFirst, [('t', 2), ('r', 1), ('t', 1), ('r', 0), ('t', 0)]),
            (QueueOrder::LowestFirst, [('r', 0), ('t', 0), ('r', 1), ('t', 1), ('t', 2)]),
        ] {
            let mut queues = [('r', 1), ('r', 0), ('t', 2), ('t', 1), ('t', 0)];
            order.merge(&mut queues, |(_, id)| *id);
            assert_eq!(queues, expected);
        }
    }

    /// Queues 0 to 3 of a topic, and queue 0 of its retry topic, on two shards.
    const TARGETS: [&str; 5] = ["t0", "t1", "t3", "t2", "r0"];

    fn owner_of(target: &&str) -> ShardId {
        ShardId::from(target.ends_with(['1', '3']))
    }

    fn visit(owner: ShardId, targets: &[&'static str]) -> Visit<&'static str> {
        Visit { owner, targets: targets.to_vec() }
    }

    #[test]
    fn an_owner_is_visited_once_for_each_topic() {
        let visits = fewest_visits(TARGETS.to_vec(), owner_of, |one, other| one[..1] == other[..1]);
        assert_eq!(visits, [visit(0, &["t0", "t2"]), visit(1, &["t1", "t3"]), visit(0, &["r0"])]);
    }

    #[test]
    fn visits_in_order_join_only_neighbours() {
        let visits = visits_in_order(TARGETS.to_vec(), owner_of);
        assert_eq!(visits, [visit(0, &["t0"]), visit(1, &["t1", "t3"]), visit(0, &["t2", "r0"])]);
    }
}
