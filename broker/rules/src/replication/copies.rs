//! How far the log counts as replicated when a send waits for a number of copies (`inSyncReplicas`), and not for the
//! whole SyncStateSet.
use smallvec::SmallVec;

/// One connection's replication progress: the slave's broker id, its first reported offset and its confirmed offset.
pub struct SlaveProgress {
    pub replica: Option<i64>,
    pub brought: u64,
    pub confirmed: u64,
}

/// Returns the highest offset of which `copies` replicas, including the master, have a copy. `connections` are listed
/// from oldest to newest.
pub fn replicated_offset(connections: &[SlaveProgress], copies: u32) -> u64 {
    replicated_mark(confirmed_per_slave(connections), copies)
}

/// Returns one confirmed offset per slave, given the connections from oldest to newest. A slave that reconnects may
/// leave a stale connection open, which must not count as another copy.
///
/// Without a controller, slaves have no ids. A connection then counts only once it has confirmed more than every later
/// connection first reported, which a stale connection never does.
fn confirmed_per_slave(all: &[SlaveProgress]) -> SmallVec<u64, 8> {
    let replaces = |later: &SlaveProgress, old: &SlaveProgress| match old.replica {
        Some(_) => later.replica == old.replica,
        None => later.brought >= old.confirmed,
    };
    let counts = |(index, old): &(usize, &SlaveProgress)| !all[index + 1..].iter().any(|later| replaces(later, old));
    all.iter().enumerate().filter(counts).map(|(_, progress)| progress.confirmed).collect()
}

/// Returns the highest offset that `replicas - 1` slaves have confirmed. The master is the remaining replica.
fn replicated_mark(mut confirmed: SmallVec<u64, 8>, replicas: u32) -> u64 {
    confirmed.sort_unstable_by(|a, b| b.cmp(a));
    (replicas as usize).checked_sub(2).and_then(|index| confirmed.get(index).copied()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slave_with_two_connections_is_one_copy() {
        let mark = |all: [(Option<i64>, u64, u64); 2], replicas| {
            let all = all.map(|(replica, brought, confirmed)| SlaveProgress { replica, brought, confirmed });
            replicated_offset(&all, replicas)
        };
        assert_eq!(mark([(None, 0, 7), (None, 7, 9)], 3), 0);
        assert_eq!(mark([(None, 0, 7), (None, 7, 9)], 2), 9);
        assert_eq!(mark([(None, 0, 8), (None, 7, 9)], 3), 8, "both were sent byte 7");
        assert_eq!(mark([(Some(2), 0, 8), (Some(2), 7, 9)], 3), 0);
        assert_eq!(mark([(Some(2), 0, 7), (Some(3), 7, 9)], 3), 7);
    }

    #[test]
    fn the_replicated_offset_is_the_highest_that_enough_slaves_confirmed() {
        assert_eq!(replicated_mark(SmallVec::new(), 2), 0);
        assert_eq!(replicated_mark(SmallVec::from([5, 9, 7]), 2), 9, "any one slave");
        assert_eq!(replicated_mark(SmallVec::from([5, 9, 7]), 3), 7, "any two");
        assert_eq!(replicated_mark(SmallVec::from([5, 9, 7]), 5), 0, "fewer than four slaves");
    }
}
