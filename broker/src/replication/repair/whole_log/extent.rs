//! `config/logExtent.json`: what a replica's log should contain, so that a start can tell a loss from expiry. A broker
//! that has never had a peer has no such file. Without it, the log is taken as it is until a peer says more.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::Io;
use uringmq_proto::store_files::LOG_EXTENT;
use uringmq_store::StoreError;
use uringmq_store::state::small_file::SmallFile;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Extent {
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

pub(super) fn path(config: &BrokerConfig) -> PathBuf {
    LOG_EXTENT.path(&config.store_root)
}

fn layout(config: &BrokerConfig) -> String {
    format!("{} {}", config.log_dirs(), config.segment_bytes)
}

impl Extent {
    /// The extent of a log that begins at `min`.
    pub(crate) fn new(config: &BrokerConfig, min: u64) -> Self {
        Extent { layout: layout(config), start: min, indexed_from: min, ..Extent::default() }
    }

    /// Returns `None` if the file is missing, damaged, or describes another log.
    pub(crate) async fn load(io: &Io, config: &BrokerConfig) -> Option<Self> {
        let extent: Extent = LOG_EXTENT.load(io, &config.store_root).await.ok()??;
        // A file may have been saved without a checksum, but a changed digit moves an offset off a segment's start.
        let offsets = [extent.start, extent.expired, extent.indexed_from, extent.suspect.unwrap_or(0)];
        let is_intact = offsets.iter().chain(&extent.unindexed).all(|at| at.is_multiple_of(config.segment_bytes));
        (is_intact && extent.layout == layout(config)).then_some(extent)
    }

    pub(crate) async fn save(&self, io: &Io, config: &BrokerConfig) -> Result<(), StoreError> {
        if self.peers.is_empty() {
            return Ok(());
        }
        LOG_EXTENT.save(io, &config.store_root, self).await
    }

    pub(crate) fn expire(&mut self, to: u64) {
        self.expired = self.expired.max(to);
        self.start = self.start.max(self.expired);
    }

    /// Says what is missing from a log that begins at `min` and has these incomplete segments.
    pub(crate) fn describe_lack(&self, min: u64, holes: &BTreeSet<u64>) -> Option<String> {
        let parts = [
            (self.start < min).then(|| format!("the segments from {} to {min}", self.start)),
            holes.first().map(|first| format!("all or part of segment {first:020}")),
            (holes.len() > 1).then(|| format!("of {} later ones", holes.len() - 1)),
            self.lost_record.map(|at| format!("its end, with the record at {at}")),
        ];
        let parts = Vec::from_iter(parts.into_iter().flatten());
        (!parts.is_empty()).then(|| format!("the commit log lacks {}", parts.join(", and ")))
    }
}
