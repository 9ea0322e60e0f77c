//! Assigns queues to the members of a consumer group for broker-side rebalancing (`QUERY_ASSIGNMENT`). The functions
//! are pure. Callers pass members and queues sorted, so every broker computes the same assignment.

/// A strategy for allocating queues to group members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Each member gets a contiguous range. If the queues do not divide evenly, the first members get one extra.
    Avg,
    /// Queues are allocated round-robin.
    AvgByCircle,
}

impl Strategy {
    /// Parses the strategy name sent by a client. `None` if the broker does not implement it.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "AVG" => Some(Strategy::Avg),
            "AVG_BY_CIRCLE" => Some(Strategy::AvgByCircle),
            _ => None,
        }
    }

    /// Returns the indexes of the queues allocated to member `index`. With more members than queues, the last members
    /// get none.
    pub fn share(self, queues: usize, members: usize, index: usize) -> Vec<usize> {
        if index >= members {
            return Vec::new();
        }
        match self {
            Strategy::AvgByCircle => (index..queues).step_by(members).collect(),
            Strategy::Avg => {
                let (each, more) = (queues / members, queues % members);
                let start = index * each + index.min(more);
                let count = each + usize::from(index < more);
                (start..start + count).collect()
            }
        }
    }
}

/// Returns the indexes of the queues that member `index` may pop, given `popShareQueueNum` as `share_with`. `None`
/// means all queues of each broker (queue id -1 on the wire).
pub fn pop_share(
    strategy: Strategy,
    queues: usize,
    members: usize,
    index: usize,
    share_with: i32,
) -> Option<Vec<usize>> {
    let everybody = share_with <= 0 || i64::from(share_with) >= members as i64 - 1;
    if everybody {
        return None;
    }
    if members > queues {
        return Some(match queues {
            0 => Vec::new(),
            _ => vec![index % queues],
        });
    }
    let neighbours = (0..=share_with as usize).map(|step| (index + step) % members);
    let mut mine: Vec<usize> = neighbours.flat_map(|member| strategy.share(queues, members, member)).collect();
    mine.sort();
    mine.dedup();
    Some(mine)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn avg_gives_neighbours_and_the_first_members_one_more() {
        let of = |index| Strategy::Avg.share(8, 3, index);
        assert_eq!((of(0), of(1), of(2)), (vec![0, 1, 2], vec![3, 4, 5], vec![6, 7]));
        assert_eq!(of(3), [0; 0], "no member of that index");
        assert_eq!(Strategy::Avg.share(2, 3, 2), [0; 0], "more members than queues");
    }

    #[test]
    fn avg_by_circle_assigns_round_robin() {
        let of = |index| Strategy::AvgByCircle.share(8, 3, index);
        assert_eq!((of(0), of(1), of(2)), (vec![0, 3, 6], vec![1, 4, 7], vec![2, 5]));
    }

    #[test]
    fn every_queue_has_exactly_one_member() {
        for strategy in [Strategy::Avg, Strategy::AvgByCircle] {
            for (queues, members) in [(0, 1), (1, 1), (8, 3), (3, 8), (16, 16), (17, 4)] {
                let mut all: Vec<usize> = (0..members).flat_map(|m| strategy.share(queues, members, m)).collect();
                all.sort_unstable();
                assert_eq!(all, (0..queues).collect::<Vec<_>>(), "{strategy:?} {queues} {members}");
            }
        }
    }

    #[test]
    fn pop_shares() {
        assert_eq!(pop_share(Strategy::Avg, 8, 4, 0, 0), None);
        assert_eq!(pop_share(Strategy::Avg, 8, 4, 0, 3), None, "as many as there are others");
        assert_eq!(pop_share(Strategy::Avg, 8, 4, 3, 1), Some(vec![0, 1, 6, 7]), "its own and the next member's");
        assert_eq!(pop_share(Strategy::Avg, 2, 5, 3, 1), Some(vec![1]), "more members than queues");
        assert_eq!(pop_share(Strategy::Avg, 0, 5, 3, 1), Some(vec![]));
    }

    #[test]
    fn only_two_names_are_known() {
        assert_eq!(Strategy::named("AVG"), Some(Strategy::Avg));
        assert_eq!(Strategy::named("AVG_BY_CIRCLE"), Some(Strategy::AvgByCircle));
        assert_eq!(Strategy::named("CONSISTENT_HASH"), None);
    }
}
