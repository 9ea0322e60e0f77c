//! Host names private to a test: a hosts file that one process sees in place of the machine's.
use super::needs;
use std::path::{Path, PathBuf};

/// Mounts the resolver's files over the machine's.
const SCRIPT: &str = r#"for file in hosts nsswitch.conf; do mount --bind "$HOSTS_DIR/$file" "/etc/$file"; done"#;

pub(crate) struct Hosts {
    dir: PathBuf,
    mounted: Vec<String>,
}

impl Hosts {
    /// Creates a resolver configuration that knows only `localhost` and uses no DNS. Returns `None` if the test is
    /// skipped.
    pub(crate) fn new(dir: &Path) -> Option<Self> {
        let hosts = Hosts { dir: dir.to_owned(), mounted: needs::mounts(SCRIPT)? };
        std::fs::write(dir.join("nsswitch.conf"), "hosts: files\n").expect("the resolver's configuration");
        hosts.set_entries("");
        Some(hosts)
    }

    /// Replaces all entries except `localhost` with `line`. The file is rewritten in place, because a bind mount would
    /// not follow a rename.
    pub(crate) fn set_entries(&self, line: &str) {
        std::fs::write(self.dir.join("hosts"), format!("127.0.0.1 localhost\n{line}\n")).expect("the hosts file");
    }

    /// A wrapper for [`crate::common::Process::through`] under which a process uses this hosts file. Without root, the
    /// process runs as root of its own user namespace.
    pub(crate) fn wrapper(&self) -> Vec<String> {
        // `RESOLV_MULTI` makes the resolver return all addresses of a name that has several lines.
        let env = ["env", "RESOLV_MULTI=on", &format!("HOSTS_DIR={}", self.dir.display())].map(str::to_owned);
        [&env[..], &self.mounted].concat()
    }
}
