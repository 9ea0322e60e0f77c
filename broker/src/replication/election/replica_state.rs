//! Controller mode: what a replica knows about its own copy of the commit log, kept in `config/replicaState.json`. It
//! decides whether the replica may be elected, and how far its log may be truncated.
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::io::ErrorKind;
use std::path::Path;
use tracing::warn;
use uringmq_broker_shard::Shard;
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::store_files::REPLICA_STATE as FILE;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::state::small_file::SmallFile;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ReplicaState {
    /// With `allAckInSyncStateSet`: every member of the SyncStateSet had the log up to here.
    pub confirmed: u64,
    /// The master epoch of the byte before `confirmed`. A mismatch with the epoch file at startup shows that a broker
    /// which does not maintain this state has truncated the log, so `confirmed` is reset to 0.
    confirmed_epoch: i32,
    /// The replica has not caught up with a master since it started empty, after an unclean stop, or with a log
    /// that is shorter or older than it was. Elections avoid such a replica.
    pub unverified: bool,
    /// The replica started empty, and has not yet copied all the master's data that predates its own log.
    #[serde(rename = "lacksHistory")]
    pub lacks_older_data: bool,
}

impl ReplicaState {
    /// Loads the saved state and reconciles it with a log that ends at offset `end`. An unreadable file counts as an
    /// unclean stop.
    #[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
    pub(crate) fn read(root: &Path, epochs: &Epochs, end: u64, stopped_clean: bool) -> Self {
        let mut state = match FILE.read_copy::<Self>(&FILE.path(root)) {
            Ok(stored) => stored,
            Err(error) if error.kind() == ErrorKind::NotFound => ReplicaState::default(),
            Err(error) => {
                warn!(file = FILE.name(), %error, "failed to read the replica's state; its log counts as unverified");
                ReplicaState { unverified: true, ..ReplicaState::default() }
            }
        };
        state.unverified |= end < state.confirmed;
        let is_same_log = epoch_before(epochs, state.confirmed) == state.confirmed_epoch;
        state.set_confirmed(epochs, if is_same_log { state.confirmed.min(end) } else { 0 });
        state.lacks_older_data |= end == 0;
        state.unverified |= end == 0 || !stopped_clean;
        state
    }

    /// Marks the log as verified and complete, because a master's copy is the reference for all replicas.
    pub(crate) fn of_master(self) -> Self {
        ReplicaState { unverified: false, lacks_older_data: false, ..self }
    }

    pub(super) fn set_confirmed(&mut self, epochs: &Epochs, to: u64) {
        (self.confirmed, self.confirmed_epoch) = (to, epoch_before(epochs, to));
    }
}

fn epoch_before(epochs: &Epochs, end: u64) -> i32 {
    end.checked_sub(1).and_then(|last| epochs.of(last)).map_or(0, |(entry, _)| entry.epoch)
}

/// The current and the last saved replica state, kept on the replication shard.
#[derive(Default)]
pub(crate) struct ReplicaStateFile {
    current: Cell<ReplicaState>,
    saved: Cell<Option<ReplicaState>>,
    saving: AsyncLock,
}

impl ReplicaStateFile {
    pub(super) fn new(state: ReplicaState) -> Self {
        ReplicaStateFile { current: Cell::new(state), ..ReplicaStateFile::default() }
    }

    pub(crate) fn get(&self) -> ReplicaState {
        self.current.get()
    }

    pub(super) fn change(&self, edit: impl FnOnce(&mut ReplicaState)) {
        let mut state = self.get();
        edit(&mut state);
        self.current.set(state);
    }

    /// Saves the replica state if it has changed. Every earlier change is durable when this returns.
    pub(crate) async fn save(&self, shard: &Shard) -> Result<(), StoreError> {
        let _turn = self.saving.take().await;
        let state = self.get();
        if self.saved.get() != Some(state) {
            FILE.save(&shard.io, &shard.config().store_root, &state).await?;
            self.saved.set(Some(state));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::epochs::Epoch;

    #[test]
    fn no_flipped_bit_changes_the_state() {
        let state = ReplicaState { confirmed: 90, confirmed_epoch: 1, unverified: true, lacks_older_data: false };
        assert_eq!(FILE.decode::<ReplicaState>(&FILE.encode(&state).unwrap()).unwrap(), state);
        for bit in 0..8 * FILE.encode(&state).unwrap().len() {
            let mut text = FILE.encode(&state).unwrap();
            text[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(FILE.decode::<ReplicaState>(&text).unwrap_or(state), state, "bit {bit}");
        }
    }

    #[test]
    fn the_confirmed_offset_holds_only_for_the_log_that_it_was_saved_with() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("config")).unwrap();
        let text = r#"{"confirmed":90,"confirmedEpoch":1,"unverified":true,"lacksHistory":true}"#;
        std::fs::write(FILE.path(root.path()), text).unwrap();
        let read = |start, end| {
            let epochs = Epochs::new([Epoch { epoch: 1, start: 0 }, Epoch { epoch: 2, start }]).unwrap();
            ReplicaState::read(root.path(), &epochs, end, true)
        };
        assert_eq!(serde_json::to_string(&read(90, 200)).unwrap(), text);
        assert_eq!([read(90, 50).confirmed, read(89, 200).confirmed], [50, 0]);
    }
}
