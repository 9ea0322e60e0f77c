//! The state machine adapter for openraft. It applies committed entries to the [`State`] and stores its snapshot in the
//! file `snapshot`, as one frame in the journal's format. After a restart, the state is that of the snapshot until the
//! later log entries are known to be committed.
use super::journal::{self, DiskError};
use super::log_store::{blocking, storage_error};
use super::notes::{self, Note};
use super::{Entry, LogId, StorageError, StorageIoError, Types};
use crate::state::{Outcome, State};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine, Snapshot, SnapshotMeta};
use openraft::{AnyError, BasicNode, EntryPayload, ErrorSubject, ErrorVerb, OptionalSend, StoredMembership};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

pub(super) const NAME: &str = "snapshot";

type Meta = SnapshotMeta<u64, BasicNode>;
type Membership = StoredMembership<u64, BasicNode>;

/// The controller's state, with the id of the last applied log entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub last: Option<LogId>,
    membership: Membership,
    /// Former voters. Their ids are never used again, so an outdated configuration cannot give a member another one's
    /// address.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) retired: BTreeSet<u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) notes: BTreeMap<String, Note>,
    /// The addresses of the former voters and learners. A snapshot without this field has not recorded them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) departed: BTreeMap<u64, String>,
    pub state: State,
}

impl Applied {
    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    fn change_members(&mut self, new: Membership) {
        let old = std::mem::replace(&mut self.membership, new);
        let is_gone = |number: &u64| self.membership.membership().get_node(number).is_none();
        self.retired.extend(old.voter_ids().filter(is_gone));
        let gone = old.nodes().filter(|(number, _)| is_gone(number));
        self.departed.extend(gone.map(|(number, node)| (*number, node.addr.clone())));
    }
}

/// The contents of the snapshot file.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Saved {
    meta: Meta,
    applied: Applied,
}

/// A shared handle to the state machine.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    applied: Arc<Mutex<Applied>>,
    /// The snapshot on disk. Locked while the file is written, on a blocking thread.
    saved: Arc<Mutex<Option<Saved>>>,
    path: PathBuf,
}

impl Machine {
    /// Opens the state machine from the snapshot in `dir`, if there is one. Blocking.
    ///
    /// # Errors
    /// Fails if the snapshot is unreadable or damaged.
    pub(crate) fn open(dir: &Path) -> Result<Machine, DiskError> {
        let path = dir.join(NAME);
        let saved = read_snapshot::<Saved>(dir)?;
        let applied = saved.as_ref().map(|saved| saved.applied.clone()).unwrap_or_default();
        Ok(Machine { applied: Arc::new(Mutex::new(applied)), saved: Arc::new(Mutex::new(saved)), path })
    }

    /// Locks the applied state. Hold the guard only briefly.
    pub(crate) fn applied(&self) -> MutexGuard<'_, Applied> {
        self.applied.lock().expect("a panic ends the process")
    }

    /// Writes `saved` to the snapshot file, unless the file holds a newer snapshot.
    #[expect(clippy::result_large_err, reason = "the traits of openraft return this type")]
    async fn save(&self, saved: Saved) -> Result<(), StorageError> {
        let (path, on_disk) = (self.path.clone(), self.saved.clone());
        let meta = saved.meta.clone();
        let done = blocking(move || {
            let mut on_disk = on_disk.lock().expect("a panic ends the process");
            if on_disk.as_ref().is_some_and(|old| old.meta.last_log_id > saved.meta.last_log_id) {
                return Ok(());
            }
            let mut bytes = Vec::new();
            journal::frame(&mut bytes, &saved);
            journal::replace(&path, &bytes)?;
            *on_disk = Some(saved);
            Ok(())
        });
        let subject = ErrorSubject::Snapshot(Some(meta.signature()));
        done.await.map_err(|error: DiskError| storage_error(subject, ErrorVerb::Write, &error))
    }
}

/// The snapshot in `dir`, if there is one. Blocking.
pub(super) fn read_snapshot<T: DeserializeOwned>(dir: &Path) -> Result<Option<T>, DiskError> {
    let path = dir.join(NAME);
    let damaged = |why: String| DiskError::Damaged { path: path.clone(), at: 0, why };
    let Some(bytes) = journal::read_if_exists(&path)? else { return Ok(None) };
    let payload = journal::payload(&bytes).map_err(|why| damaged(why.to_owned()))?;
    serde_json::from_slice(payload).map(Some).map_err(|error| damaged(error.to_string()))
}

fn encoded(saved: &Saved) -> Snapshot<Types> {
    let bytes = serde_json::to_vec(&saved.applied).expect("serializable as JSON");
    Snapshot { meta: saved.meta.clone(), snapshot: Box::new(Cursor::new(bytes)) }
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError> {
        let applied = self.applied().clone();
        let id = applied.last.map_or("empty".to_owned(), |last| last.to_string());
        let meta = Meta { last_log_id: applied.last, last_membership: applied.membership.clone(), snapshot_id: id };
        let saved = Saved { meta, applied };
        self.save(saved.clone()).await?;
        Ok(encoded(&saved))
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        let applied = self.applied();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut applied = self.applied();
        let mut outcomes = Vec::new();
        for entry in entries {
            applied.last = Some(entry.log_id);
            outcomes.push(match entry.payload {
                EntryPayload::Blank => Outcome::default(),
                EntryPayload::Normal(ask) => {
                    let Applied { state, notes, .. } = &mut *applied;
                    let outcome = state.apply(&ask);
                    notes::apply(notes, &ask, state);
                    outcome
                }
                EntryPayload::Membership(members) => {
                    applied.change_members(StoredMembership::new(Some(entry.log_id), members));
                    Outcome::default()
                }
            });
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Box<Cursor<Vec<u8>>>) -> Result<(), StorageError> {
        let applied: Applied = serde_json::from_slice(snapshot.get_ref()).map_err(|error| StorageError::IO {
            source: StorageIoError::read_snapshot(Some(meta.signature()), AnyError::new(&error)),
        })?;
        self.save(Saved { meta: meta.clone(), applied: applied.clone() }).await?;
        *self.applied() = applied;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError> {
        let saved = self.saved.clone();
        Ok(blocking(move || saved.lock().expect("a panic ends the process").as_ref().map(encoded)).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log_store::LogStore;
    use openraft::testing::{StoreBuilder, Suite};
    use std::fs;
    use tempfile::TempDir;

    struct Builder;

    impl StoreBuilder<Types, LogStore, Machine, TempDir> for Builder {
        async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError> {
            let dir = TempDir::new().unwrap();
            let log = LogStore::open(dir.path()).expect("a log");
            let machine = Machine::open(dir.path()).expect("a machine");
            Ok((dir, log, machine))
        }
    }

    /// openraft's own tests of what it expects from a log and a state machine.
    #[test]
    fn openraft_storage_suite_passes() {
        Suite::test_all(Builder).expect("every test of the suite");
    }

    #[test]
    fn a_damaged_snapshot_is_reported() {
        let dir = TempDir::new().unwrap();
        let mut machine = Machine::open(dir.path()).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(machine.build_snapshot()).unwrap();
        let whole = fs::read(dir.path().join(NAME)).unwrap();
        assert!(Machine::open(dir.path()).is_ok());
        for bad in [&whole[..whole.len() - 1], &whole[1..], b""] {
            fs::write(dir.path().join(NAME), bad).unwrap();
            let error = Machine::open(dir.path()).unwrap_err().to_string();
            assert!(error.contains("damaged"), "{error}");
        }
    }
}
