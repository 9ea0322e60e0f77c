//! Keeps the running configuration, certificates and ACL files across the `exec` by which the broker restarts itself.
//! They hold secrets, so they travel in a memfd, and the environment has only its descriptor's number.
use crate::across_exec::{adopt, keep_across_exec};
use crate::replication::election::controller::HeartbeatSockets;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader, Seek, Write};
use std::os::fd::RawFd;
use std::process::{Child, Command};
use tracing::warn;
use uringmq_base::kept_files;
use uringmq_broker_rules::config::{BrokerConfig, ConfigError};
use uringmq_config::settings::reader::Loaded;
use uringmq_config::settings::update::{Pending, Update};

/// The prefix of the entry in [`HeartbeatSockets::VARIABLE`] that names the memfd.
const ENTRY: &str = "configuration=";

#[derive(Serialize, Deserialize)]
struct Kept {
    files: Vec<(OsString, Vec<u8>)>,
    updates: Pending,
}

/// Loads a broker's configuration with `read`. If the broker has restarted itself, `read` sees the file as it was at
/// the first start, and the changes made at run time are applied again.
pub fn load(
    read: impl FnOnce() -> Result<Loaded<BrokerConfig>, ConfigError>,
) -> Result<Loaded<BrokerConfig>, ConfigError> {
    let updates = take_over().unwrap_or_default();
    let mut loaded = kept_files::load(read)?;
    if !updates.is_empty() {
        let mut update = Update::new(&loaded.config, &Pending::new());
        for (key, value) in &updates {
            update.set(key, value).expect("the previous process accepted this value");
        }
        loaded.warnings.extend(update.check().err().map(|error| error.to_string()));
        loaded.config = BrokerConfig::after(update).0;
        loaded.config.updates.store(updates.into());
    }
    Ok(loaded)
}

/// Inherits the files of the previous process, and returns its run-time updates. A second call finds nothing.
pub(super) fn take_over() -> Option<Pending> {
    let variable = std::env::var(HeartbeatSockets::VARIABLE).ok()?;
    let number = variable.split(',').find_map(|entry| entry.strip_prefix(ENTRY))?;
    let file = File::from(adopt(number.parse().ok()?)?);
    let kept: Kept = serde_json::from_reader(BufReader::new(file)).ok()?;
    kept_files::inherit(kept.files);
    Some(kept.updates)
}

/// Returns the text to append to [`HeartbeatSockets::VARIABLE`].
pub(super) fn hand_on(updates: &Pending) -> String {
    match write(&Kept { files: kept_files::in_use(), updates: updates.clone() }) {
        Ok(fd) => format!(",{ENTRY}{fd}"),
        Err(error) => {
            warn!(%error, "failed to keep the configuration for the restart; its files will be read again");
            String::new()
        }
    }
}

/// Starts a child in which [`load`] returns the same configuration as in this process, whatever the files are by then.
pub fn spawn(command: &mut Command, config: &BrokerConfig) -> io::Result<Child> {
    let fd = write(&Kept { files: kept_files::in_use(), updates: Pending::clone(&config.updates.load()) })?;
    let child = command.env(HeartbeatSockets::VARIABLE, format!("{ENTRY}{fd}")).spawn();
    drop(adopt(fd));
    child
}

fn write(kept: &Kept) -> io::Result<RawFd> {
    let mut file = File::from(memfd_create(c"uringmq-configuration", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(&serde_json::to_vec(kept)?)?;
    file.rewind()?;
    keep_across_exec(file.into())
}
