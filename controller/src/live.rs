//! Tracks broker liveness from `BROKER_HEARTBEAT` requests. Each controller keeps this table in memory. Brokers send
//! heartbeats to all controllers, so a new leader already has the data. The table reads no clock: callers pass the time
//! in milliseconds of a monotonic clock.
use crate::elect::Alive;
use std::collections::{BTreeSet, HashMap};
use uringmq_proto::headers::controller::UNVERIFIED_LOG;
use uringmq_proto::headers::route::BrokerHeartbeat;
use uringmq_proto::standing::Standing;

/// The heartbeat timeout of a broker whose heartbeat does not specify one.
pub(crate) const DEFAULT_TIMEOUT_MS: i64 = 10_000;
/// The upper limit on the timeout that a heartbeat may specify.
const TIMEOUT_MS_MAX: i64 = 600_000;
/// How long a dead broker stays in the table.
const DEAD_KEPT_MS: i64 = 600_000;
/// The most brokers in the table. Heartbeats of further brokers are ignored.
const BROKERS_MAX: usize = 100_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub cluster: String,
    pub group: String,
    pub id: i64,
}

#[derive(Clone, Debug)]
enum Liveness {
    Heard {
        at_ms: i64,
        until_ms: i64,
        connection: u64,
        reported: Alive,
        is_unverified: bool,
        standing: Option<Standing>,
    },
    /// The broker's heartbeat timed out, or its heartbeat connection closed.
    Gone { at_ms: i64, heard_ms: i64, closed: bool },
}

#[derive(Debug, Default)]
pub(crate) struct Live(HashMap<Key, Liveness>);

impl Live {
    /// Records a heartbeat that arrived on `connection`. Returns false if the table is full.
    pub(crate) fn heard(
        &mut self,
        beat: &BrokerHeartbeat<'_>,
        standing: Option<Standing>,
        id: i64,
        connection: u64,
        now_ms: i64,
    ) -> bool {
        let key = Key { cluster: beat.cluster_name.to_owned(), group: beat.broker_name.to_owned(), id };
        if self.0.len() >= BROKERS_MAX && !self.0.contains_key(&key) {
            return false;
        }
        let time = beat.heartbeat_timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS).clamp(0, TIMEOUT_MS_MAX);
        let reported = Alive {
            id,
            epoch: beat.epoch.unwrap_or(-1),
            max_offset: beat.max_offset.unwrap_or(-1),
            priority: beat.election_priority.unwrap_or(i32::MAX),
        };
        let is_unverified = beat.confirm_offset == Some(UNVERIFIED_LOG);
        let until_ms = now_ms + time;
        self.0.insert(key, Liveness::Heard { at_ms: now_ms, until_ms, connection, reported, is_unverified, standing });
        true
    }

    /// Marks the brokers whose last heartbeat used the closed `connection` as dead until their next heartbeat, and
    /// returns them.
    pub(crate) fn closed(&mut self, connection: u64, now_ms: i64) -> Vec<Key> {
        let mut gone = Vec::new();
        for (key, entry) in &mut self.0 {
            match entry {
                Liveness::Heard { at_ms, connection: its, .. } if *its == connection => {
                    *entry = Liveness::Gone { at_ms: now_ms, heard_ms: *at_ms, closed: true };
                    gone.push(key.clone());
                }
                _ => {}
            }
        }
        gone
    }

    /// Returns the brokers whose heartbeats have timed out since the last call, and marks them as dead.
    pub(crate) fn expire(&mut self, now_ms: i64) -> Vec<Key> {
        let mut expired = Vec::new();
        self.0.retain(|key, entry| match entry {
            Liveness::Heard { at_ms, until_ms, .. } => {
                if *until_ms < now_ms {
                    expired.push(key.clone());
                    *entry = Liveness::Gone { at_ms: now_ms, heard_ms: *at_ms, closed: false };
                }
                true
            }
            Liveness::Gone { at_ms, .. } => *at_ms + DEAD_KEPT_MS >= now_ms,
        });
        expired
    }

    /// Returns a group's live brokers.
    pub(crate) fn alive(&self, cluster: &str, group: &str, now_ms: i64) -> Vec<Alive> {
        let of_group = self.0.iter().filter(|(key, _)| key.group == group && key.cluster == cluster);
        of_group
            .filter_map(|(_, entry)| match entry {
                Liveness::Heard { until_ms, reported, .. } if *until_ms >= now_ms => Some(reported.clone()),
                _ => None,
            })
            .collect()
    }

    /// Whether a broker's last heartbeat reported that its log may lack acknowledged messages. See [`crate::elect`].
    pub(crate) fn is_unverified(&self, cluster: &str, group: &str, id: i64) -> bool {
        matches!(self.entry(cluster, group, id), Some(Liveness::Heard { is_unverified: true, .. }))
    }

    pub(crate) fn standing(&self, cluster: &str, group: &str, id: i64) -> Option<&Standing> {
        match self.entry(cluster, group, id)? {
            Liveness::Heard { standing, .. } => standing.as_ref(),
            Liveness::Gone { .. } => None,
        }
    }

    /// Whether the broker has sent a heartbeat, even if it is dead by now.
    pub(crate) fn has_heard(&self, cluster: &str, group: &str, id: i64) -> bool {
        self.entry(cluster, group, id).is_some()
    }

    pub(crate) fn is_heard_after(&self, cluster: &str, group: &str, id: i64, after_ms: i64) -> bool {
        matches!(self.entry(cluster, group, id), Some(Liveness::Heard { at_ms, .. }) if *at_ms > after_ms)
    }

    /// The time of a broker's last heartbeat, unless its connection has closed since.
    pub(crate) fn last_heard_ms(&self, cluster: &str, group: &str, id: i64) -> Option<i64> {
        match self.entry(cluster, group, id)? {
            Liveness::Heard { at_ms, .. } | Liveness::Gone { heard_ms: at_ms, closed: false, .. } => Some(*at_ms),
            Liveness::Gone { closed: true, .. } => None,
        }
    }

    /// Whether a broker's heartbeats have timed out on a connection that was still open.
    pub(crate) fn is_silent(&self, cluster: &str, group: &str, id: i64, now_ms: i64) -> bool {
        self.entry(cluster, group, id).is_some_and(|entry| match entry {
            Liveness::Heard { until_ms, .. } => *until_ms < now_ms,
            Liveness::Gone { closed, .. } => !closed,
        })
    }

    fn entry(&self, cluster: &str, group: &str, id: i64) -> Option<&Liveness> {
        self.0.get(&Key { cluster: cluster.to_owned(), group: group.to_owned(), id })
    }

    /// The live brokers of all groups, by name and id.
    pub(crate) fn all_alive(&self, now_ms: i64) -> BTreeSet<(String, i64)> {
        let alive =
            self.0.iter().filter(|(_, entry)| matches!(entry, Liveness::Heard { until_ms, .. } if *until_ms >= now_ms));
        alive.map(|(key, _)| (key.group.clone(), key.id)).collect()
    }

    /// The number of live brokers that can also send requests to this controller.
    pub(crate) fn count_in_touch(&self, now_ms: i64) -> usize {
        let is_in_touch = |entry: &&Liveness| match entry {
            Liveness::Heard { until_ms, standing, .. } => {
                *until_ms >= now_ms && standing.as_ref().is_none_or(|standing| !standing.cannot_ask)
            }
            Liveness::Gone { .. } => false,
        };
        self.0.values().filter(is_in_touch).count()
    }

    /// Whether a controller that has led since `since_ms` can be sure that the broker is dead: its connection closed,
    /// or it sent a heartbeat since then and timed out. A broker without any heartbeat may just not have connected yet.
    pub(crate) fn is_lost(&self, cluster: &str, group: &str, id: i64, since_ms: i64) -> bool {
        match self.entry(cluster, group, id) {
            Some(Liveness::Gone { closed, heard_ms, .. }) => *closed || *heard_ms >= since_ms,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(timeout: Option<i64>) -> BrokerHeartbeat<'static> {
        BrokerHeartbeat {
            cluster_name: "c",
            broker_addr: "h:1",
            broker_name: "g",
            broker_id: Some(1),
            epoch: Some(2),
            max_offset: Some(30),
            confirm_offset: None,
            heartbeat_timeout_ms: timeout,
            election_priority: None,
        }
    }

    fn ids(live: &Live, now_ms: i64) -> Vec<i64> {
        let mut ids: Vec<i64> = live.alive("c", "g", now_ms).iter().map(|one| one.id).collect();
        ids.sort();
        ids
    }

    #[test]
    fn a_broker_is_alive_until_its_heartbeat_times_out() {
        let mut live = Live::default();
        assert!(live.heard(&beat(None), None, 1, 7, 0));
        assert!(live.heard(&beat(Some(3_000)), None, 2, 8, 0));
        assert_eq!((ids(&live, 3_000), ids(&live, 3_001), ids(&live, 10_001)), (vec![1, 2], vec![1], vec![]));
        assert_eq!(live.alive("c", "g", 0)[0].epoch, 2);
        assert!(live.alive("other", "g", 0).is_empty());
        assert_eq!(live.expire(3_001).iter().map(|key| key.id).collect::<Vec<_>>(), [2]);
        live.heard(&beat(None), None, 1, 7, 9_000);
        assert_eq!((ids(&live, 19_000), live.expire(19_000).len(), live.expire(19_001).len()), (vec![1], 0, 1));
        assert!(live.is_lost("c", "g", 1, 9_000), "timed out after a heartbeat");
        assert!(!live.is_lost("c", "g", 1, 9_001), "a newer leader must wait for a heartbeat");
        assert!(!live.is_lost("c", "g", 5, 0), "never heard of");
    }

    #[test]
    fn a_closed_connection_marks_a_broker_dead_unless_it_has_reconnected() {
        let mut live = Live::default();
        live.heard(&beat(None), None, 1, 7, 0);
        live.heard(&beat(None), None, 2, 8, 0);
        assert_eq!(live.closed(7, 5).iter().map(|key| key.id).collect::<Vec<_>>(), [1]);
        assert_eq!((ids(&live, 5), live.is_lost("c", "g", 1, 99), live.closed(7, 6).len()), (vec![2], true, 0));
        live.heard(&beat(None), None, 1, 9, 10);
        assert_eq!((ids(&live, 10), live.is_lost("c", "g", 1, 0)), (vec![1, 2], false));
        live.heard(&beat(None), None, 2, 9, 10);
        assert!(live.closed(8, 11).is_empty(), "its heartbeats come on 9 now");
        assert_eq!(live.closed(9, 11).len(), 2);
        assert_eq!(live.expire(11 + DEAD_KEPT_MS).len() + live.0.len(), 2);
        live.expire(12 + DEAD_KEPT_MS);
        assert_eq!(live.0.len(), 0, "not remembered for ever");
    }

    #[test]
    fn heartbeat_timeouts_are_clamped() {
        let mut live = Live::default();
        live.heard(&beat(Some(i64::MAX)), None, 1, 7, 0);
        live.heard(&beat(Some(-5)), None, 2, 7, 0);
        assert_eq!(
            (ids(&live, TIMEOUT_MS_MAX), ids(&live, TIMEOUT_MS_MAX + 1), ids(&live, 0)),
            (vec![1], vec![], vec![1, 2])
        );
    }
}
