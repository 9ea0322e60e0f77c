//! The addresses of the controllers, from three sources:
//!
//! - `controllerAddr`;
//! - with `fetchControllerAddrByDnsLookup`, every address of its host names, which a thread looks up again and again;
//! - the members that the leader lists once they have changed. They are saved in `controllerMembers` in the store's
//!   root, because all configured controllers may be gone by the next start.
#![expect(clippy::disallowed_methods, reason = "runs on the main thread or the agent's threads")]
use arc_swap::ArcSwap;
use flume::TrySendError;
use futures_lite::future::block_on;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tracing::{info, warn};
use uringmq_base::atomic_file::AtomicFile;
use uringmq_base::store_reads;
use uringmq_broker_rules::config::{BrokerConfig, HostPort, HostPortError};
use uringmq_proto::headers::controller::CONTROLLERS_MAX;
use uringmq_proto::store_files;

/// The most addresses in a list. Replacing a controller briefly adds one to a full group.
const LISTED_MAX: usize = CONTROLLERS_MAX + 1;
/// The time between DNS lookups while some name has never resolved.
const LOOKUP_SOON: Duration = Duration::from_secs(1);

pub(crate) struct ControllerList {
    /// The value of `controllerAddr`. Saved members are used only if they were saved with the same value.
    setting: String,
    /// The entries of `controllerAddr`, or with DNS discovery their latest addresses.
    configured: Vec<HostPort>,
    lookups: Option<flume::Receiver<Vec<HostPort>>>,
    /// The leader's list. Empty until the members have changed.
    members: Vec<HostPort>,
    /// The members of a node's group replace `configured`, since a removed host may later serve another group.
    is_of_node: bool,
    path: PathBuf,
    is_saved: bool,
    /// The current value of [`ControllerList::all`], for the shards.
    pub published: Arc<ArcSwap<Vec<HostPort>>>,
}

impl ControllerList {
    /// Loads the saved members. If DNS discovery is enabled, blocks for the first lookup and starts the lookup thread.
    pub(crate) fn open(config: &BrokerConfig) -> io::Result<Self> {
        let mut list = ControllerList {
            setting: joined(&config.controller_addr.0),
            configured: config.controller_addr.0.clone(),
            lookups: None,
            members: Vec::new(),
            is_of_node: !config.node_keys.is_empty(),
            path: store_files::CONTROLLER_MEMBERS.path(&config.store_root),
            published: Arc::default(),
            is_saved: true,
        };
        match list.load() {
            // A node passes the present members as `controllerAddr`, so the file could only be older.
            _ if list.is_of_node => {}
            Ok(members) => list.members = members,
            Err(e) => warn!(path = %list.path.display(), error = %e, "ignoring the saved controllers"),
        }
        if config.controller_by_dns {
            let mut names = Vec::from_iter(list.configured.iter().cloned().map(Name::new));
            list.configured = look_up(&mut names);
            let (found, lookups) = flume::bounded(1);
            let period = Duration::from_millis(config.sync_controller_metadata_ms);
            std::thread::Builder::new().name("controller-dns".to_owned()).spawn(move || {
                loop {
                    let is_complete = names.iter().all(|name| !name.found.is_empty());
                    std::thread::sleep(if is_complete { period } else { period.min(LOOKUP_SOON) });
                    if let Err(TrySendError::Disconnected(_)) = found.try_send(look_up(&mut names)) {
                        return;
                    }
                }
            })?;
            list.lookups = Some(lookups);
        }
        list.publish();
        Ok(list)
    }

    fn publish(&self) {
        self.published.store(Arc::new(self.all()));
    }

    /// Returns all controller addresses without duplicates, the leader's member list first.
    pub(crate) fn all(&self) -> Vec<HostPort> {
        if self.is_of_node && !self.members.is_empty() {
            return self.members.clone();
        }
        let mut all = Vec::new();
        for at in self.members.iter().chain(&self.configured) {
            if !all.contains(at) {
                all.push(at.clone());
            }
        }
        all
    }

    /// Applies the result of a new DNS lookup, if there is one.
    pub(crate) fn take_lookup(&mut self) {
        if let Some(found) = self.lookups.as_ref().and_then(|lookups| lookups.try_recv().ok()) {
            self.configured = found;
            self.publish();
        }
    }

    /// Adopts and saves the leader's list of controller addresses, separated by `;`.
    pub(crate) fn take_members(&mut self, listed: &str) {
        let members = match read_list(listed) {
            Ok(members) => members,
            Err(why) => {
                warn!("ignoring the leader's list of controllers, which {why}");
                return;
            }
        };
        let is_new = members != self.members;
        if is_new {
            info!(controllers = listed, "the controllers have changed");
            self.members = members;
            self.publish();
        }
        if is_new || !self.is_saved {
            let saved = self.save();
            self.is_saved = saved.is_ok();
            if is_new && let Err(e) = saved {
                warn!(path = %self.path.display(), error = %e, "failed to save the controllers; retrying");
            }
        }
    }

    /// Reads the saved controller addresses. The file has two lines: the value of `controllerAddr` when it was saved,
    /// and the members that the leader listed.
    fn load(&self) -> io::Result<Vec<HostPort>> {
        let text = match fs::read_to_string(&self.path).inspect(|text| store_reads::count(text.len())) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            text => text?,
        };
        match Vec::from_iter(text.lines())[..] {
            [setting, members] if setting == self.setting => read_list(members).map_err(io::Error::other),
            [_, _] => Ok(Vec::new()),
            _ => Err(io::Error::other("expected two lines")),
        }
    }

    fn save(&self) -> io::Result<()> {
        let text = format!("{}\n{}\n", self.setting, joined(&self.members));
        AtomicFile::new(&self.path, self.path.with_extension("tmp")).write(text.as_bytes())?;
        Ok(())
    }
}

fn joined(all: &[HostPort]) -> String {
    Vec::from_iter(all.iter().map(HostPort::to_string)).join(";")
}

#[derive(Debug, Error)]
enum ListError {
    #[error(transparent)]
    Address(#[from] HostPortError),
    #[error("has {0} addresses, limit {LISTED_MAX}")]
    TooLong(usize),
}

fn read_list(text: &str) -> Result<Vec<HostPort>, ListError> {
    match text.split(';').count() {
        ..=LISTED_MAX => text.split(';').map(|entry| Ok(entry.parse()?)).collect(),
        count => Err(ListError::TooLong(count)),
    }
}

/// An entry of `controllerAddr` and its addresses.
struct Name {
    at: HostPort,
    found: Vec<HostPort>,
    is_failing: bool,
}

impl Name {
    fn new(at: HostPort) -> Self {
        Name { at, found: Vec::new(), is_failing: false }
    }

    /// Resolves the host name. That fails only until it has resolved once.
    fn look_up(&mut self) {
        match block_on(uringmq_resolve::look_up(&self.at.host, self.at.port)) {
            Ok(addresses) => {
                let mut addresses = addresses.to_vec();
                addresses.sort();
                addresses.dedup();
                let found = addresses.iter().map(|at| HostPort { host: at.ip().to_string(), port: at.port() });
                let found = Vec::from_iter(found.take(LISTED_MAX));
                if found != self.found {
                    info!(name = %self.at, controllers = joined(&found), "resolved controllerAddr");
                }
                (self.found, self.is_failing) = (found, false);
            }
            Err(e) if !self.is_failing => {
                self.is_failing = true;
                warn!(name = %self.at, error = %e, "failed to resolve controllerAddr");
            }
            Err(_) => {}
        }
    }
}

fn look_up(names: &mut [Name]) -> Vec<HostPort> {
    names.iter_mut().for_each(Name::look_up);
    names.iter().flat_map(|name| name.found.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn open(root: &Path, setting: &str) -> ControllerList {
        let mut list = ControllerList {
            setting: setting.to_owned(),
            configured: read_list(setting).unwrap(),
            lookups: None,
            members: Vec::new(),
            is_of_node: false,
            path: root.join("controllerMembers"),
            published: Arc::default(),
            is_saved: true,
        };
        list.members = list.load().unwrap();
        list
    }

    #[test]
    fn saved_members_count_until_controller_addr_is_edited() {
        let root = tempfile::tempdir().unwrap();
        open(root.path(), "a:1;b:1").take_members("b:1;[::1]:2");
        assert_eq!(fs::read_to_string(root.path().join("controllerMembers")).unwrap(), "a:1;b:1\nb:1;[::1]:2\n");
        assert_eq!(joined(&open(root.path(), "a:1;b:1").all()), "b:1;[::1]:2;a:1");
        assert_eq!(joined(&open(root.path(), "c:1").all()), "c:1");
    }

    #[test]
    fn a_bad_list_changes_nothing() {
        let root = tempfile::tempdir().unwrap();
        let mut list = open(root.path(), "a:1");
        list.take_members("b:1");
        for bad in ["", "c", "c:1;;d:1", &["c:1"; LISTED_MAX + 1].join(";")] {
            list.take_members(bad);
            assert_eq!(joined(&list.all()), "b:1;a:1", "{bad}");
        }
    }
}
