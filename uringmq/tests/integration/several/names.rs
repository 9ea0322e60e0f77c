//! Host names private to a test: a hosts file that one process sees in place of the machine's.
use crate::common::needs;
use std::path::{Path, PathBuf};

/// Mounts the resolver's files over the machine's.
const SCRIPT: &str = r#"for file in hosts nsswitch.conf; do mount --bind "$HOSTS_DIR/$file" "/etc/$file"; done"#;

pub struct Hosts {
    dir: PathBuf,
    mounted: Vec<String>,
}

impl Hosts {
    /// Knows no name but localhost, and asks no DNS server. `None` if the test is skipped.
    pub fn new(dir: &Path) -> Option<Self> {
        let hosts = Hosts { dir: dir.to_owned(), mounted: needs::mounts(SCRIPT)? };
        std::fs::write(dir.join("nsswitch.conf"), "hosts: files\n").expect("the resolver's configuration");
        hosts.say("");
        Some(hosts)
    }

    /// From now on it has this line. It is written in place: a process that sees it mounted has this very file.
    pub fn say(&self, line: &str) {
        std::fs::write(self.dir.join("hosts"), format!("127.0.0.1 localhost\n{line}\n")).expect("the hosts file");
    }

    /// For [`crate::common::Process::through`]. Without root the process is root of a namespace of its own.
    pub fn seen_by(&self) -> Vec<String> {
        // A name may have several lines.
        let env = ["env", "RESOLV_MULTI=on", &format!("HOSTS_DIR={}", self.dir.display())].map(str::to_owned);
        [&env[..], &self.mounted].concat()
    }
}
