//! Imports messages from an Apache broker's compaction log, without modifying it. The files in
//! `<root>/compaction/compactionLog/<topic>/<queue>/` hold records in commit log format, terminated by a blank record
//! or zeros.
use super::run::{self, BLOCK_BYTES};
use super::{Draft, KeptFiles, names_in};
use crate::StoreError;
use crate::io::{Access, Io};
use std::ops::Range;
use std::path::Path;
use uringmq_proto::record::{self, Found, RecordError};

pub(super) const DIR: &str = "compaction/compactionLog";

impl<I: Io> KeptFiles<I> {
    /// Imports from the Apache broker's compaction log the messages below queue offset `limit` that this store's files
    /// do not cover yet. Returns the number of records imported.
    pub async fn import(&self, root: &Path, topic: &str, queue: u32, limit: u64) -> Result<u64, StoreError> {
        let dir = root.join(DIR).join(topic).join(queue.to_string());
        let mut names = names_in(&self.io, &dir).await?;
        names.retain(|name| name.parse::<u64>().is_ok());
        let mut records = 0;
        while let Some(gap) = self.gap_below(limit) {
            let mut draft = self.draft(gap.start).await?;
            for name in &names {
                records += self.import_file(&dir.join(name), &gap, &mut draft).await?;
            }
            self.add(draft, gap.end).await?;
        }
        Ok(records)
    }

    async fn import_file(&self, path: &Path, gap: &Range<u64>, draft: &mut Draft<I>) -> Result<u64, StoreError> {
        let file = run::open(&self.io, path, Access::Read).await?;
        let (mut at, mut wanted, mut records) = (0, BLOCK_BYTES, 0);
        loop {
            let piece = run::read_at(&file, path, at, wanted).await?;
            let mut rest = &piece[..];
            wanted = loop {
                match record::parse(rest, true) {
                    Ok(Found::Record(record)) if record.queue_offset as u64 >= gap.end => return Ok(records),
                    Ok(Found::Record(record)) => {
                        if draft.is_full() && record.queue_offset as u64 >= draft.end() {
                            let end = draft.end();
                            self.add(std::mem::replace(draft, self.draft(end).await?), end).await?;
                        }
                        records += u64::from(draft.push(record.queue_offset as u64, rest).await?);
                        (rest, at) = (&rest[record.bytes..], at + record.bytes as u64);
                    }
                    Err(RecordError::Short { wants, .. }) if piece.len() == wanted => break wants.max(BLOCK_BYTES),
                    Ok(Found::Blank { .. }) => return Ok(records),
                    Err(_) if rest.iter().take(record::BLANK_BYTES_MIN).all(|byte| *byte == 0) => return Ok(records),
                    Err(e) => {
                        let what = format!(
                            "at byte {at}: {e}; truncate the file there, or move it away, to start without the messages after it"
                        );
                        return Err(StoreError::Refused { path: path.to_owned(), what });
                    }
                }
            };
        }
    }
}
