//! Host names private to a test: a hosts file that one process sees in place of the machine's.
use std::path::{Path, PathBuf};

/// Put before a command line: mounts the resolver's files over the machine's, in a mount namespace of the process's own, and becomes the rest.
const SCRIPT: &str =
    "mount --bind \"$0/hosts\" /etc/hosts && mount --bind \"$0/nsswitch.conf\" /etc/nsswitch.conf && exec \"$@\"";

pub struct Hosts {
    dir: PathBuf,
}

impl Hosts {
    /// Knows no name but localhost, and asks no DNS server.
    pub fn new(dir: &Path) -> Self {
        let hosts = Hosts { dir: dir.to_owned() };
        std::fs::write(dir.join("nsswitch.conf"), "hosts: files\n").expect("the resolver's configuration");
        hosts.say("");
        hosts
    }

    /// From now on it has this line. It is written in place: a process that sees it mounted has this very file.
    pub fn say(&self, line: &str) {
        std::fs::write(self.dir.join("hosts"), format!("127.0.0.1 localhost\n{line}\n")).expect("the hosts file");
    }

    /// For [`crate::common::Process::through`]. Without root the process is root of a namespace of its own.
    pub fn seen_by(&self) -> Vec<String> {
        // SAFETY: a plain system call that cannot fail.
        let root = unsafe { libc::geteuid() } == 0;
        let namespaces = if root { "--mount" } else { "--map-root-user" };
        // A name may have several lines.
        let words = ["env", "RESOLV_MULTI=on", "unshare", namespaces, "--mount", "sh", "-c", SCRIPT];
        words.iter().map(ToString::to_string).chain([self.dir.display().to_string()]).collect()
    }
}
