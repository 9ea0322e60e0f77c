//! How far the new nodes of a change have copied the log, and whether their disks have room for it. The brokers are asked
//! themselves, because their heartbeats tell the controllers neither.
use std::collections::BTreeMap;
use uringmq_admin::cluster::{Broker, Cluster};
use uringmq_monitor::findings;
use uringmq_proto::body::nodes::host_of;

/// The row of the runtime info in which a broker reports that its disk is over its limit.
const DISK_FULL: &str = "finding.diskFull";

#[derive(Clone, Default)]
struct Log {
    end: u64,
    disk_finding: Option<String>,
}

impl Log {
    fn of(cluster: &Cluster, broker: &Broker) -> Option<Log> {
        let info = cluster.runtime_info(&broker.address).ok()?;
        let disk_finding = info.get(DISK_FULL).and_then(|row| findings::parse(DISK_FULL, row));
        let end = info.get("commitLogMaxOffset")?.parse().ok()?;
        Some(Log { end, disk_finding: disk_finding.map(|(_, text)| text.to_owned()) })
    }
}

/// The logs of the brokers that have responded.
#[derive(Clone, Default)]
pub(super) struct Copies {
    master: Log,
    /// By host.
    new: BTreeMap<String, Log>,
}

impl Copies {
    pub(super) fn fetch(cluster: &Cluster, brokers: &[Broker], is_new: impl Fn(&str) -> bool) -> Copies {
        // The master comes first, so that a node that keeps up with it does not seem to lag.
        let master = brokers.iter().find(|broker| broker.is_master()).and_then(|master| Log::of(cluster, master));
        let new = brokers.iter().filter(|broker| is_new(host_of(&broker.address)));
        let new = new.filter_map(|broker| Some((host_of(&broker.address).to_owned(), Log::of(cluster, broker)?)));
        Copies { master: master.unwrap_or_default(), new: new.collect() }
    }

    fn lagging(&self) -> impl Iterator<Item = (&String, &Log)> {
        self.new.iter().filter(|(_, log)| log.end < self.master.end)
    }

    /// Describes a new node that lacks some of the log.
    pub(super) fn how_far(&self) -> Option<String> {
        let (host, log) = self.lagging().next()?;
        Some(format!("{host} has the commit log up to offset {} of {}", log.end, self.master.end))
    }

    /// Whether some new nodes lack a part of the log, and none of them has got any since `before`.
    pub(super) fn are_stuck(&self, before: &Copies) -> bool {
        let is_stuck = |(host, log): (&String, &Log)| before.new.get(host).is_some_and(|was| was.end == log.end);
        self.lagging().next().is_some() && self.lagging().all(is_stuck)
    }

    /// Describes a new node whose disk is over its limit. If the master's is too, a node that `is_in_sync` may join.
    pub(super) fn lack_of_room(&self, is_in_sync: bool) -> Option<String> {
        if is_in_sync && self.master.disk_finding.is_some() {
            return None;
        }
        let (host, text) = self.new.iter().find_map(|(host, log)| Some((host, log.disk_finding.as_ref()?)))?;
        Some(format!("{host} has no room for the group's data: {text}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copies(master_end: u64, ends: [u64; 2]) -> Copies {
        let log = |end| Log { end, disk_finding: None };
        Copies { master: log(master_end), new: ["d", "e"].map(str::to_owned).into_iter().zip(ends.map(log)).collect() }
    }

    #[test]
    fn copies_are_stuck_only_if_none_that_lags_has_grown() {
        assert!(copies(95, [5, 95]).are_stuck(&copies(90, [5, 90])), "the master's growth is no progress");
        assert!(!copies(90, [5, 7]).are_stuck(&copies(90, [5, 6])));
        assert!(!copies(90, [90, 90]).are_stuck(&copies(90, [90, 90])), "they may be copying older data");
        assert!(!copies(90, [0, 0]).are_stuck(&Copies::default()));
    }

    #[test]
    fn a_full_node_joins_only_a_full_group_and_only_in_sync() {
        let mut all = copies(90, [90, 90]);
        let may_join = |all: &Copies| [false, true].map(|is_in_sync| all.lack_of_room(is_in_sync).is_none());
        assert_eq!(may_join(&all), [true, true]);
        all.new.get_mut("e").unwrap().disk_finding = Some("full".to_owned());
        assert_eq!(may_join(&all), [false, false]);
        all.master.disk_finding = Some("full".to_owned());
        assert_eq!(may_join(&all), [false, true]);
    }
}
