//! The Raft log and vote. They are kept in memory and written to the [`Journal`] before they are acknowledged. File
//! writes run on the runtime's blocking threads, and the in-memory state is locked only briefly.
use super::journal::{DiskError, Journal, Record};
use super::mark::Mark;
use super::{Entry, LogId, Membership, StorageError, StorageIoError, Types, Vote};
use openraft::storage::{LogFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, ErrorSubject, ErrorVerb, OptionalSend};
use std::collections::BTreeMap;
use std::fmt::Debug;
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
    /// The controller whose stored leadership does not count.
    demoted: Option<u64>,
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
        Ok(LogStore { memory, journal, dir: dir.into(), demoted: None })
    }

    /// Makes controller `number` start as a follower, even if its stored vote says that it leads. openraft would resume
    /// that term. If the directory is an older copy, the controller would then write other entries under ids that it
    /// has used before, and its peers could not tell them from those that they have committed.
    pub(crate) fn demote(&mut self, number: u64) {
        self.demoted = Some(number);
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

/// Converts a disk error to openraft's storage error, which stops the node.
pub(crate) fn storage_error(subject: ErrorSubject<u64>, verb: ErrorVerb, error: &DiskError) -> StorageError {
    StorageError::IO { source: StorageIoError::new(subject, verb, openraft::AnyError::new(error)) }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        Ok(self.memory().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let memory = self.memory();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last() })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let saved = self.write(Record::Vote(*vote)).await;
        saved.map_err(|error| storage_error(ErrorSubject::Vote, ErrorVerb::Write, &error))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let demote = |vote: Vote| match self.demoted {
            Some(number) if vote.leader_id.node_id == number => Vote::new(vote.leader_id.term, number),
            _ => vote,
        };
        Ok(self.memory().vote.map(demote))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        match self.write(Record::Append(entries)).await {
            Ok(()) => {
                callback.log_io_completed(Ok(()));
                Ok(())
            }
            Err(error) => {
                let failure = storage_error(ErrorSubject::Logs, ErrorVerb::Write, &error);
                callback.log_io_completed(Err(std::io::Error::other(error)));
                Err(failure)
            }
        }
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError> {
        let done = self.write(Record::Truncate(from.index)).await;
        done.map_err(|error| storage_error(ErrorSubject::Log(from), ErrorVerb::Delete, &error))
    }

    /// Rewrites the journal without the entries up to `upto`.
    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        let (records, journal) = {
            let mut memory = self.memory();
            memory.apply(&Record::Purge(upto));
            (memory.records(), self.journal.clone())
        };
        let done = blocking(move || journal.lock().expect("a panic ends the process").rewrite(&records)).await;
        done.map_err(|error| storage_error(ErrorSubject::Log(upto), ErrorVerb::Delete, &error))
    }
}
