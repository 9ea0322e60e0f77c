//! The file `raft.mark`, which says how far the journal has come. It reveals a journal that has lost its end, also at a
//! frame boundary. It is written after the journal is synced, so it may lag, and a damaged mark is ignored.
use super::journal::{self, DiskError, io_error};
use super::{LogId, Vote};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

pub(super) const NAME: &str = "raft.mark";

/// Ordered by the vote first, because only a later leader shortens a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The term, the candidate, and whether it has won.
    vote: Option<(u64, u64, bool)>,
    last: Option<LogId>,
}

impl Mark {
    pub(crate) fn new(vote: Option<Vote>, last: Option<LogId>) -> Self {
        Mark { vote: vote.map(|vote| (vote.leader_id.term, vote.leader_id.node_id, vote.committed)), last }
    }

    pub(crate) fn read(dir: &Path) -> Option<Mark> {
        let frame = std::fs::read(dir.join(NAME)).ok()?;
        let payload = journal::payload(&frame).ok()?;
        serde_json::from_slice(payload).ok()
    }

    /// Overwrites the start of the file. The write may be lost, and the mark then lags. Blocking.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), DiskError> {
        self.overwrite(dir, |_| Ok(()))
    }

    /// As [`Mark::write`], for a mark that moves back: the old one would be ahead of the journal.
    pub(crate) fn write_synced(&self, dir: &Path) -> Result<(), DiskError> {
        self.overwrite(dir, File::sync_data)
    }

    fn overwrite(&self, dir: &Path, finish: impl FnOnce(&File) -> io::Result<()>) -> Result<(), DiskError> {
        let path = dir.join(NAME);
        let mut bytes = Vec::new();
        journal::frame(&mut bytes, self);
        let written = File::options().create(true).truncate(false).write(true).open(&path).and_then(|mut file| {
            file.write_all(&bytes)?;
            finish(&file)
        });
        written.map_err(io_error("write", &path))
    }
}
