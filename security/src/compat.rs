//! Deprecated items from earlier releases, kept for programs outside this workspace.
use crate::acl::{AclStore, Caller, Table};
use crate::config::{AclConfig, SecurityConfig};
use crate::signature::Credentials;
use crate::tls::Purpose;
use crate::tls::blocking::Stream;
use crate::transport::Transport;
use std::io;
use std::net::IpAddr;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::command::Command;

impl Credentials {
    #[doc(hidden)]
    #[deprecated(note = "use Credentials::from_file")]
    pub fn read(path: &Path) -> Result<Self, String> {
        Self::from_file(path).map_err(|error| error.to_string())
    }
}

impl AclStore {
    #[doc(hidden)]
    #[deprecated(note = "use Keeper::load")]
    pub fn open(
        security: &SecurityConfig,
        config: &AclConfig,
        dir: &Path,
        home: Option<&Path>,
    ) -> Result<Self, String> {
        Self::load(security, config, dir, home).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use Keeper::copy_from_master")]
    pub fn copy(&self, users: &[u8], acls: &[u8]) -> Result<(), String> {
        self.copy_from_master(users, acls).map_err(|error| error.to_string())
    }
}

impl Table {
    #[doc(hidden)]
    #[deprecated(note = "use Table::identify")]
    pub fn authenticate(&self, cmd: &Command<'_>, peer: IpAddr) -> Result<Caller<'_>, String> {
        self.identify(cmd, peer).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use Table::identify_by")]
    pub fn authenticate_by(
        &self,
        name: Option<&str>,
        peer: IpAddr,
        signed: impl Fn(&Credentials) -> bool,
    ) -> Result<Caller<'_>, String> {
        self.identify_by(name, peer, signed).map_err(|error| error.to_string())
    }
}

impl Transport {
    #[doc(hidden)]
    #[deprecated(note = "use Transport::load")]
    pub fn open(config: &SecurityConfig) -> Result<Arc<Self>, String> {
        Self::load(config).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use Transport::load_for")]
    pub fn open_for(server: &str, config: &SecurityConfig, bound: IpAddr, risk: &str) -> Result<Arc<Self>, String> {
        Self::load_for(server, config, bound, risk).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use Transport::for_client")]
    pub fn client(credentials: Option<Credentials>, tls: bool) -> Result<Arc<Self>, String> {
        Self::for_client(credentials, tls).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use Transport::check_address")]
    pub fn admit_address(&self, peer: IpAddr) -> Result<(), String> {
        self.check_address(peer).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use Transport::check_node")]
    pub fn admit_node(&self, peer: IpAddr, cmd: &Command<'_>) -> Result<(), String> {
        self.check_node(peer, cmd).map_err(|error| error.to_string())
    }
}

pub(crate) mod in_acl {
    #[doc(hidden)]
    #[deprecated(note = "use `AclStore`")]
    pub type Keeper = crate::acl::AclStore;
}

pub(crate) mod in_certificates {
    use crate::tls::certificates::{Cluster, generate_cluster, generate_secret};

    #[doc(hidden)]
    #[deprecated(note = "use generate_cluster")]
    pub fn cluster(hosts: &[String], days: u16) -> Result<Cluster, String> {
        generate_cluster(hosts, days).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use generate_secret")]
    pub fn random_secret() -> Result<String, String> {
        generate_secret().map_err(|error| error.to_string())
    }
}

impl Stream {
    #[doc(hidden)]
    #[deprecated(note = "use Stream::handshake")]
    pub fn open(socket: TcpStream, transport: &Transport, purpose: Purpose, timeout: Duration) -> io::Result<Self> {
        socket.set_read_timeout(Some(timeout))?;
        Self::handshake(socket, transport.client_tls(purpose))
    }
}

#[cfg(test)]
#[expect(deprecated, reason = "the shims are under test")]
mod tests {
    use super::*;
    use std::error::Error;
    use std::io::{self, ErrorKind};
    use uringmq_proto::settings::listed::Listed;

    #[test]
    fn invalid_user_files_keep_their_messages_and_hide_passwords() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("accessControl.json");
        let (security, acl) = (SecurityConfig::default(), AclConfig::default());
        for (text, message) in [
            (r#"{"format":"topsecret"}"#, "it is damaged at line 1 column 21"),
            (r#"{"format":2,"users":[],"acls":[]}"#, "it has format 2, and this release reads format 1"),
            (
                r#"{"format":1,"users":[{"username":"u","password":"topsecret","userType":"x"}],"acls":[]}"#,
                "user 'u': userType is 'x', not Super or Normal",
            ),
        ] {
            std::fs::write(&path, text).unwrap();
            let expected = format!("{}: {message}", path.display());
            assert_eq!(AclStore::open(&security, &acl, dir.path(), None).err(), Some(expected));
            let error = AclStore::load(&security, &acl, dir.path(), None).err().unwrap();
            assert!(!format!("{error:?}").contains("topsecret"), "{error:?}");
        }
    }

    #[test]
    fn a_missing_certificate_keeps_its_message_and_its_cause() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing.pem").display().to_string();
        let mut config = SecurityConfig::default();
        for (key, value) in [("tls.config.file", ""), ("tls.server.mode", "enforcing"), ("tls.server.certPath", &path)]
        {
            assert_eq!(config.assign(key, value), Some(Ok(())));
        }
        let error = Transport::load(&config).unwrap_err();
        let cause: &io::Error = error.source().unwrap().downcast_ref().unwrap();
        assert_eq!(cause.kind(), ErrorKind::NotFound);
        let expected = format!("tls.server.certPath: cannot read '{path}': {cause}");
        assert_eq!(Transport::open(&config).unwrap_err(), expected);
    }
}
