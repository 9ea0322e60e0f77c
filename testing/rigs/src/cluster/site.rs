//! What `--nodes` adds to a run of the cluster rig: the hosts' names, their DNS server, and the files of
//! `uringmq admin secure`.
use super::dns::Dns;
use super::layout::BROKERS;
use super::net::{HOST, Net};
use super::secrets;
use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::process::{output, shown};

pub(super) const SITE_DIR: &str = "nodes-site";
const DNS_PORT: u16 = 53;
/// The keys of `security.conf` whose random passwords are replaced by the run's own.
const SECRET_KEYS: [&str; 2] = ["initAuthenticationUser", "innerClientAuthenticationCredentials"];

pub(super) fn name(index: usize) -> String {
    format!("mq{index}.chaos.test")
}

/// All names, each followed by `suffix`.
pub(super) fn names(suffix: &str, separator: &str) -> String {
    Vec::from_iter((0..BROKERS).map(|index| name(index) + suffix)).join(separator)
}

pub(super) struct Site {
    dir: PathBuf,
    pub(super) dns: Dns,
}

impl Site {
    /// `hosts` are the last bytes of the nodes' addresses. The caller must be in a network namespace of its own.
    pub(super) fn make(dir: PathBuf, bin: &Path, net: &Net, hosts: &[u8]) -> Result<Site, BenchError> {
        let zone = hosts.iter().enumerate().map(|(index, host)| (name(index), net.address(*host))).collect();
        let dns = UdpSocket::bind(net.at(HOST, DNS_PORT)).and_then(|socket| Dns::start(socket, zone));
        let site = Site { dns: dns.map_err(BenchError::io("starting the DNS server"))?, dir };
        output(Command::new(bin).args(["admin", "secure", "--hosts", &names("", ","), "--dir"]).arg(&site.dir))?;
        site.write_files(net).map_err(BenchError::io(format!("writing to {}", site.dir.display())))?;
        Ok(site)
    }

    fn write_files(&self, net: &Net) -> std::io::Result<()> {
        let write = |file, text: &str| fs::write(self.dir.join(file), text);
        let generated = fs::read_to_string(self.dir.join("security.conf"))?;
        let kept = generated.split_inclusive('\n').filter(|line| !SECRET_KEYS.iter().any(|key| line.starts_with(key)));
        write("security.conf", &(String::from_iter(kept) + &secrets::node_setting() + &secrets::operator_setting()))?;
        let operator = secrets::operator();
        write("tools.yml", &format!("accessKey: {}\nsecretKey: {}\n", operator.name(), operator.secret()))?;
        write("resolv.conf", &format!("nameserver {}\n", net.address(HOST)))?;
        write("nsswitch.conf", "hosts: files dns\n")
    }

    /// A shell command's prefix, after which it resolves names at this site's server. Only that command sees the
    /// mounts.
    pub(super) fn with_resolver(&self) -> String {
        let script = r#"for f in resolv.conf nsswitch.conf; do mount --bind "$0/$f" /etc/$f || exit; done; exec "$@""#;
        format!("unshare --mount sh -c '{script}' {}", shown(&self.dir))
    }

    /// The flags of `uringmq node` that say where it is.
    pub(super) fn node_flags(&self, index: usize) -> String {
        format!("--peers {} --address {} --security {}", names("", ","), name(index), shown(&self.dir))
    }

    /// The flags with which `uringmq admin` logs in.
    pub(super) fn admin_flags(&self) -> String {
        let [ca, credentials] = ["ca.pem", "tools.yml"].map(|file| shown(&self.dir.join(file)));
        format!("--tls-ca {ca} --tls-hosts {} --credentials {credentials}", names("", ","))
    }
}
