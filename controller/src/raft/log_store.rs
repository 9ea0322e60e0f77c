//! The Raft log and vote. They are kept in memory and written to the [`Journal`] before they are acknowledged. File
//! writes run on the runtime's blocking threads, and the in-memory state is locked only briefly.
use super::journal::{DiskError, Journal, Record};
use super::mark::Mark;
use super::{Entry, LeaderId, LogId, Membership, Types, Vote};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use tracing::warn;

#[derive(Debug, Default)]
struct Memory {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, Entry>,
}

impl Memory {
    fn apply(&mut self, record: &Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(*vote),
            Record::Append(entries) => {
                self.entries.extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
            }
            Record::Truncate(from) => drop(self.entries.split_off(from)),
            Record::Purge(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.purged = Some(*upto);
            }
        }
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.log_id).or(self.purged)
    }

    /// The mark once `record` is applied.
    fn mark_after(&self, record: &Record) -> Mark {
        let last = match record {
            Record::Vote(vote) => return Mark::new(Some(*vote), self.last()),
            Record::Append(entries) => entries.last().map(|entry| entry.log_id).or(self.last()),
            Record::Truncate(from) => self.entries.range(..from).next_back().map(|(_, entry)| entry.log_id),
            Record::Purge(upto) => self.last().max(Some(*upto)),
        };
        Mark::new(self.vote, last.or(self.purged))
    }

    fn of(records: &[Record]) -> Memory {
        let mut memory = Memory::default();
        for record in records {
            memory.apply(record);
        }
        memory
    }

    /// Returns the fewest journal records that reproduce this state.
    fn records(&self) -> Vec<Record> {
        let mut records = Vec::new();
        records.extend(self.vote.map(Record::Vote));
        records.extend(self.purged.map(Record::Purge));
        if !self.entries.is_empty() {
            records.push(Record::Append(self.entries.values().cloned().collect()));
        }
        records
    }
}

/// Replays journal records, and returns the resulting vote and last log id.
pub(super) fn vote_and_last(records: &[Record]) -> (Option<Vote>, Option<LogId>) {
    let memory = Memory::of(records);
    (memory.vote, memory.last())
}

/// Replays journal records, and returns the latest membership entry in the resulting log.
pub(super) fn last_membership(records: &[Record]) -> Option<(LogId, Membership)> {
    Memory::of(records).entries.into_values().rev().find_map(|entry| match entry.payload {
        EntryPayload::Membership(members) => Some((entry.log_id, members)),
        _ => None,
    })
}

/// A shared handle to the Raft log. openraft writes through only one of the clones.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    memory: Arc<Mutex<Memory>>,
    journal: Arc<Mutex<Journal>>,
    dir: Arc<Path>,
}

impl LogStore {
    /// Opens or creates the log in `dir`. Blocking.
    ///
    /// # Errors
    /// See [`Journal::open`].
    pub(crate) fn open(dir: &Path) -> Result<LogStore, DiskError> {
        let (journal, found) = Journal::open(dir)?;
        if found.cut > 0 {
            warn!(bytes = found.cut, "torn write at the end of the Raft log; truncated the unacknowledged data");
        }
        let memory = Memory::of(&found.records);
        Mark::new(memory.vote, memory.last()).write(dir)?;
        let (memory, journal) = (Arc::new(Mutex::new(memory)), Arc::new(Mutex::new(journal)));
        Ok(LogStore { memory, journal, dir: dir.into() })
    }

    /// Whether the log has never had a vote or an entry.
    pub(crate) fn is_new(&self) -> bool {
        let memory = self.memory();
        memory.vote.is_none() && memory.last().is_none()
    }

    /// Writes the first entry of a new group. All founders give it the same id, so that their logs are equal. openraft's
    /// `initialize` would put this controller's number into the id.
    pub(crate) async fn found(&self, members: Membership) -> Result<(), DiskError> {
        let log_id = LogId::new(LeaderId { term: 0, node_id: 0 }, 0);
        self.write(Record::Append(vec![Entry { log_id, payload: EntryPayload::Membership(members) }])).await
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().expect("a panic ends the process")
    }

    /// Syncs a record to the journal, and then applies it in memory.
    async fn write(&self, record: Record) -> Result<(), DiskError> {
        let (journal, dir) = (self.journal.clone(), self.dir.clone());
        let mark = self.memory().mark_after(&record);
        let record = blocking(move || {
            let mut journal = journal.lock().expect("a panic ends the process");
            // The mark must never be ahead of the journal, also after a power cut.
            if matches!(record, Record::Truncate(_)) {
                mark.write_synced(&dir)?;
            }
            journal.append(&record)?;
            mark.write(&dir).map(|()| record)
        })
        .await?;
        self.memory().apply(&record);
        Ok(())
    }
}

/// Runs `work` on tokio's blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("a panic ends the process")
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.memory().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.memory().vote)
    }
}

/// An error of these methods stops the controller.
impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let memory = self.memory();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last() })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        Ok(self.write(Record::Vote(*vote)).await?)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.write(Record::Append(entries)).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        Ok(self.write(Record::Truncate(last_kept.next_index())).await?)
    }

    /// Rewrites the journal without the entries up to `upto`.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let (records, journal) = {
            let mut memory = self.memory();
            memory.apply(&Record::Purge(upto));
            (memory.records(), self.journal.clone())
        };
        Ok(blocking(move || journal.lock().expect("a panic ends the process").rewrite(&records)).await?)
    }
}
