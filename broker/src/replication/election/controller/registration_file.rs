//! `config/registration`: the store's serial, and its copy of the controllers' record of the group. The agent
//! reports both when it checks in (`agent/check_in.rs`).
#![expect(clippy::disallowed_methods, reason = "runs on the main thread or the agent's threads")]
use flume::RecvTimeoutError;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tracing::warn;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::sealed_file;
use uringmq_proto::body::identity::GroupRecord;
use uringmq_proto::store_files;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Registration {
    pub cluster: String,
    pub name: String,
    pub broker_id: i64,
    /// Raised from time to time, so that an old copy of this store has a lower one.
    pub serial: u64,
    /// The highest serial that the controllers had confirmed. If they know only a lower one, their files are old.
    pub confirmed_serial: u64,
    pub record: GroupRecord,
}

pub(super) struct RegistrationFile {
    pub path: PathBuf,
    /// What is durable in the file.
    pub saved: Option<Registration>,
    saving: Option<flume::Receiver<io::Result<Registration>>>,
}

impl RegistrationFile {
    pub(crate) fn open(config: &BrokerConfig) -> Self {
        let path = store_files::REGISTRATION.path(&config.store_root);
        let is_own = |saved: &Registration| saved.cluster == config.cluster_name && saved.name == config.broker_name;
        RegistrationFile { saved: sealed_file::read(&path).filter(is_own), path, saving: None }
    }

    pub(crate) fn serial(&self) -> u64 {
        self.saved.as_ref().map_or(0, |saved| saved.serial)
    }

    /// Starts a save, and returns false if one is running. It has a thread of its own, because the agent must be able
    /// to resign while the disk hangs.
    pub(crate) fn begin_save(&mut self, registration: Registration) -> bool {
        if self.saving.is_some() {
            return false;
        }
        let (done, outcome) = flume::bounded(1);
        let path = self.path.clone();
        let save = move || {
            let written = sealed_file::write(&path, &registration);
            drop(done.send(written.map(|()| registration)));
        };
        if std::thread::Builder::new().name("registration".to_owned()).spawn(save).is_ok() {
            self.saving = Some(outcome);
        }
        self.saving.is_some()
    }

    /// Waits up to `limit` for a running save. Returns true if that has now succeeded.
    pub(crate) fn finish_save(&mut self, limit: Duration) -> bool {
        let Some(saving) = self.saving.take() else { return false };
        match saving.recv_timeout(limit) {
            Ok(Ok(saved)) => {
                self.saved = Some(saved);
                return true;
            }
            Ok(Err(error)) => warn!(path = %self.path.display(), %error, "failed to save the registration"),
            Err(RecvTimeoutError::Timeout) => self.saving = Some(saving),
            Err(RecvTimeoutError::Disconnected) => {}
        }
        false
    }
}
