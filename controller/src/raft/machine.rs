//! The state machine adapter for openraft. It applies committed entries to the [`State`] and stores its snapshot in the
//! file `snapshot`, as one frame in the journal's format. After a restart, the state is that of the snapshot until the
//! later log entries are known to be committed.
use super::journal::{self, DiskError};
use super::log_store::blocking;
use super::notes::{self, Note};
use super::{Entry, LeaderId, LogId, Membership, Types};
use crate::state::{Outcome, State};
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

pub(super) const NAME: &str = "snapshot";

type Meta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, Applied>;

/// The controller's state, with the id of the last applied log entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub last: Option<LogId>,
    membership: StoredMembership,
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
    pub(crate) fn membership(&self) -> &StoredMembership {
        &self.membership
    }

    fn apply(&mut self, entry: Entry) -> Outcome {
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Outcome::default(),
            EntryPayload::Normal(request) => {
                let outcome = self.state.apply(&request);
                notes::apply(&mut self.notes, &request, &self.state);
                outcome
            }
            EntryPayload::Membership(members) => {
                self.change_members(StoredMembership::new(Some(entry.log_id), members));
                Outcome::default()
            }
        }
    }

    fn change_members(&mut self, new: StoredMembership) {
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

impl Saved {
    fn into_snapshot(self) -> Snapshot {
        Snapshot { meta: self.meta, snapshot: self.applied }
    }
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
    async fn save(&self, saved: Saved) -> Result<(), DiskError> {
        let (path, on_disk) = (self.path.clone(), self.saved.clone());
        blocking(move || {
            let mut on_disk = on_disk.lock().expect("a panic ends the process");
            if on_disk.as_ref().is_some_and(|old| old.meta.last_log_id > saved.meta.last_log_id) {
                return Ok(());
            }
            let mut bytes = Vec::new();
            journal::frame(&mut bytes, &saved);
            journal::replace(&path, &bytes)?;
            *on_disk = Some(saved);
            Ok(())
        })
        .await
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

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Applied;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let applied = self.applied().clone();
        let meta = Meta { last_log_id: applied.last, last_membership: applied.membership.clone() };
        let saved = Saved { meta, applied };
        self.save(saved.clone()).await?;
        Ok(saved.into_snapshot())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Applied;
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.applied();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = self.applied().apply(entry);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, applied: Applied) -> io::Result<()> {
        self.save(Saved { meta: meta.clone(), applied: applied.clone() }).await?;
        *self.applied() = applied;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let saved = self.saved.clone();
        Ok(blocking(move || saved.lock().expect("a panic ends the process").clone()).await.map(Saved::into_snapshot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log_store::LogStore;
    use openraft::StorageError;
    use openraft::testing::log::{StoreBuilder, Suite};
    use std::fs;
    use tempfile::TempDir;

    struct Builder;

    impl StoreBuilder<Types, LogStore, Machine, TempDir> for Builder {
        async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<Types>> {
            let dir = TempDir::new().unwrap();
            let log = LogStore::open(dir.path()).expect("a log");
            let machine = Machine::open(dir.path()).expect("a machine");
            Ok((dir, log, machine))
        }
    }

    /// openraft's own tests of what it expects from a log and a state machine.
    #[tokio::test]
    async fn openraft_storage_suite_passes() {
        Suite::test_all(Builder).await.expect("every test of the suite");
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
