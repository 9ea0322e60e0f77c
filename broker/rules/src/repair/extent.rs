//! The *extent*: what a replica's log should contain, so that it can tell a loss from expiry. A segment is named by its
//! start offset.
use crate::config::BrokerConfig;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Extent {
    /// The log's directories and segment size. With other settings, missing or short files show a mistake and no loss.
    layout: String,
    /// The addresses of the other replicas when they were last listed.
    pub peers: Vec<String>,
    /// The log should begin here or earlier. A slave has this from its master.
    pub start: u64,
    /// The group's retention has deleted the log up to here. Replicas take the highest value of any of them.
    pub expired: u64,
    /// The queues and the index cover no earlier segment.
    pub indexed_from: u64,
    /// The segments that were incomplete when the queues were built.
    pub unindexed: BTreeSet<u64>,
    /// A segment that lost bytes while it was being appended to, so that its end proves nothing.
    pub suspect: Option<u64>,
    /// The offset of a synced record that was lost with the end of the log.
    pub lost_record: Option<u64>,
}

/// What a running replica sees of its own log and of its master's.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observed {
    /// Where the log begins now, and where once retention has finished the deletion that it has begun.
    pub min: u64,
    pub first: u64,
    /// The end of the log's files.
    pub end: u64,
    /// The replica expires its log by its own configuration.
    pub has_own_retention: bool,
    /// The followed master, if it has just responded.
    pub master: Option<MasterLog>,
}

#[derive(Clone, Copy, Debug)]
pub struct MasterLog {
    /// The segment at which the master's log should begin.
    pub start: u64,
    pub end: u64,
}

fn layout(config: &BrokerConfig) -> String {
    format!("{} {}", config.log_dirs(), config.segment_bytes)
}

impl Extent {
    /// The extent of a log that begins at `min`.
    pub fn new(config: &BrokerConfig, min: u64) -> Self {
        Extent { layout: layout(config), start: min, indexed_from: min, ..Extent::default() }
    }

    pub fn expire(&mut self, to: u64) {
        self.expired = self.expired.max(to);
        self.start = self.start.max(self.expired);
    }

    /// Says what is missing from a log that begins at `min` and has these incomplete segments.
    pub fn describe_lack(&self, min: u64, holes: &BTreeSet<u64>) -> Option<String> {
        let parts = [
            (self.start < min).then(|| format!("the segments from {} to {min}", self.start)),
            holes.first().map(|first| format!("all or part of segment {first:020}")),
            (holes.len() > 1).then(|| format!("of {} later ones", holes.len() - 1)),
            self.lost_record.map(|at| format!("its end, with the record at {at}")),
        ];
        let parts = Vec::from_iter(parts.into_iter().flatten());
        (!parts.is_empty()).then(|| format!("the commit log lacks {}", parts.join(", and ")))
    }

    /// Whether a stored extent describes this log. A file may have been saved without a checksum, but a changed digit
    /// moves an offset off a segment's start.
    pub fn fits(&self, config: &BrokerConfig) -> bool {
        let offsets = [self.start, self.expired, self.indexed_from, self.suspect.unwrap_or(0)];
        let is_intact = offsets.iter().chain(&self.unindexed).all(|at| at.is_multiple_of(config.segment_bytes));
        is_intact && self.layout == layout(config)
    }

    /// Takes the start of the log from the master, and forgets what has expired or was made good.
    pub fn follow(&mut self, seen: &Observed) {
        if let Some(master) = seen.master {
            self.start = master.start.max(self.expired);
        }
        // Such a broker decides alone what it keeps, so it never lacks older segments.
        if seen.has_own_retention || self.peers.is_empty() {
            self.start = seen.first;
        }
        self.indexed_from = seen.min;
        self.unindexed.retain(|start| *start >= seen.first);
        self.suspect.take_if(|start| *start < seen.first);
    }

    /// On a slave, the loss of the log's end is over once the log has passed the lost record again, or has all that the
    /// master has.
    pub fn forget_recovered_end(&mut self, seen: &Observed) {
        self.lost_record.take_if(|at| *at < seen.end || seen.master.is_some_and(|master| master.end <= seen.end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared(start: u64, expired: u64) -> Extent {
        Extent { peers: vec!["peer:10911".into()], start, expired, ..Extent::default() }
    }

    #[test]
    fn the_log_should_begin_where_the_master_says_unless_the_replica_decides_alone() {
        let own = Observed { min: 300, first: 400, ..Observed::default() };
        let with_master = |start| Observed { master: Some(MasterLog { start, end: 900 }), ..own };
        for (mut extent, seen, start) in [
            (shared(200, 0), own, 200),
            (shared(200, 0), with_master(100), 100),
            (shared(200, 200), with_master(100), 200),
            (shared(200, 0), Observed { has_own_retention: true, ..with_master(100) }, 400),
            (Extent::default(), with_master(100), 400),
        ] {
            extent.follow(&seen);
            assert_eq!((extent.start, extent.indexed_from), (start, 300), "{seen:?}");
        }
    }

    #[test]
    fn holes_before_the_first_segment_are_forgotten() {
        for (first, unindexed, suspect) in [(200, vec![200, 300], Some(200)), (300, vec![300], None)] {
            let mut extent = Extent { unindexed: [100, 200, 300].into(), suspect: Some(200), ..shared(0, 0) };
            extent.follow(&Observed { first, ..Observed::default() });
            assert_eq!((Vec::from_iter(extent.unindexed), extent.suspect), (unindexed, suspect));
        }
    }

    #[test]
    fn a_lost_end_counts_until_the_slave_has_it_again_or_the_master_has_no_more() {
        for (end, master_end, lost) in
            [(500, None, Some(500)), (501, None, None), (450, Some(451), Some(500)), (450, Some(450), None)]
        {
            let mut extent = Extent { lost_record: Some(500), ..shared(0, 0) };
            let master = master_end.map(|end| MasterLog { start: 0, end });
            extent.forget_recovered_end(&Observed { end, master, ..Observed::default() });
            assert_eq!(extent.lost_record, lost, "{end} {master_end:?}");
        }
    }

    #[test]
    fn expiry_never_goes_back() {
        let mut extent = shared(100, 0);
        extent.expire(300);
        extent.expire(200);
        assert_eq!((extent.start, extent.expired), (300, 300));
    }

    #[test]
    fn an_extent_fits_only_its_own_layout_and_whole_segments() {
        let config = BrokerConfig::default();
        let extent = Extent::new(&config, config.segment_bytes);
        assert!(extent.fits(&config));
        assert!(!Extent { expired: 1, ..extent.clone() }.fits(&config));
        assert!(!Extent { unindexed: [7].into(), ..extent.clone() }.fits(&config));
        let mut halved = config.clone();
        halved.segment_bytes /= 2;
        assert!(!extent.fits(&halved));
    }

    #[test]
    fn the_lack_names_each_missing_part() {
        assert_eq!(shared(100, 0).describe_lack(100, &BTreeSet::new()), None);
        let extent = Extent { lost_record: Some(950), ..shared(100, 0) };
        assert_eq!(
            extent.describe_lack(200, &[300, 400].into()).unwrap(),
            "the commit log lacks the segments from 100 to 200, and all or part of segment 00000000000000000300, and of \
             1 later ones, and its end, with the record at 950"
        );
    }
}
