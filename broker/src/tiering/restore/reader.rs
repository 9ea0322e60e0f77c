//! Reads a queue from the tier, for the messages that a restored store needs on its disk.
use futures_lite::future::block_on;
use std::collections::VecDeque;
use std::time::Duration;
use uringmq_tier::{Cursor, QueueId, Tier, TierError};

const READ_RECORDS: usize = 64;
/// A read of the tier times out as early as a client's must, so a slow link needs several.
const READ_ATTEMPTS: usize = 30;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A record. Records sort in the order of the old commit log.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stored {
    /// Its offset in the old commit log.
    pub phy: u64,
    /// The queue offset after it.
    pub end: u64,
    pub bytes: Vec<u8>,
}

pub(super) struct Reader<'t> {
    tier: &'t Tier,
    id: QueueId,
    offset: u64,
    cursor: Option<Cursor>,
    ready: VecDeque<Stored>,
}

impl<'t> Reader<'t> {
    pub(crate) fn new(tier: &'t Tier, id: &QueueId, offset: u64) -> Self {
        Reader { tier, id: id.clone(), offset, cursor: None, ready: VecDeque::new() }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Stored>, TierError> {
        let mut attempts = 1;
        while self.ready.is_empty()
            && let Err(error) = self.fetch()
        {
            match error {
                // The history is restored without a lost pack, and so is what is copied from it.
                TierError::Missing(_) => self.offset += 1,
                _ if error.is_transient() && attempts < READ_ATTEMPTS => {
                    attempts += 1;
                    std::thread::sleep(RETRY_PAUSE);
                }
                _ => return Err(error),
            }
        }
        Ok(self.ready.pop_front())
    }

    fn fetch(&mut self) -> Result<(), TierError> {
        let read = self.tier.read(self.id.clone(), self.offset, READ_RECORDS, self.cursor.take());
        let Some(batch) = block_on(read)? else { return Ok(()) };
        for entry in &batch.entries {
            let mut bytes = Vec::new();
            batch.cursor.copy_record(entry.base, &mut bytes);
            self.ready.push_back(Stored { phy: entry.phy.0, end: entry.end(), bytes });
            self.offset = entry.end();
        }
        self.cursor = Some(batch.cursor);
        Ok(())
    }
}
