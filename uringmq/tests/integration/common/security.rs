//! Servers with access control, their users, and clients that sign as those users.
//!
//! The users `root` and `inner` come from the settings in [`ACL`]. `root` is the broker's super user, and has nothing
//! to do with the Unix user. Servers sign their requests to each other as `inner`.
use super::Server;
use super::tool::{self, Run};
use serde_json::json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uringmq_kit::Client;
use uringmq_proto::codes::request;
use uringmq_security::signature::Credentials;
use uringmq_security::{SecurityConfig, Transport};
/// Every password is the user's name followed by this suffix.
pub(crate) const SECRET: &str = "-s3cret";
/// Settings that turn on authentication and authorization, and create the users `root` and `inner`.
pub(crate) const ACL: &str = "authenticationEnabled=true\nauthorizationEnabled=true\n\
                   initAuthenticationUser={\"username\":\"root\",\"password\":\"root-s3cret\"}\n\
                   innerClientAuthenticationCredentials={\"accessKey\":\"inner\",\"secretKey\":\"inner-s3cret\"}\n";

/// A client that signs with this password, which may be wrong.
pub(crate) fn signing(addr: SocketAddr, name: &str, secret: &str) -> Client {
    Client::connect_with(addr, &Transport::for_client(Some(Credentials::new(name, secret)), false).unwrap()).unwrap()
}

/// A client that signs as `root`, `inner` or a user of [`add_user`].
pub(crate) fn login(addr: SocketAddr, name: &str) -> Client {
    signing(addr, name, &format!("{name}{SECRET}"))
}

/// The request body for a user's ACL. Each entry is a space-separated resource, comma-separated actions, and optionally
/// `Deny` or source addresses.
pub(crate) fn acl(name: &str, entries: &[&str]) -> Vec<u8> {
    let entry = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        let sources: Vec<&str> = words[2..].iter().copied().filter(|word| *word != "Deny").collect();
        let decision = if words.contains(&"Deny") { "Deny" } else { "Allow" };
        json!({"resource": words[0], "actions": Vec::from_iter(words[1].split(',')), "sourceIps": sources, "decision": decision})
    };
    let entries = Vec::from_iter(entries.iter().map(entry));
    json!({"subject": format!("User:{name}"), "policies": [{"entries": entries}]}).to_string().into_bytes()
}

/// Creates a normal user with the policy that [`acl`] builds from `entries`.
pub(crate) fn add_user(root: &mut Client, name: &str, entries: &[&str]) {
    let user = json!({"username": name, "password": format!("{name}{SECRET}"), "userType": "Normal"});
    root.ok(request::AUTH_CREATE_USER, &[("username", name)], user.to_string().as_bytes());
    if !entries.is_empty() {
        root.ok(request::AUTH_CREATE_ACL, &[("subject", &format!("User:{name}"))], &acl(name, entries));
    }
}

/// Starts a server with access control, and returns it with a client that signs as the super user.
pub(crate) fn secured(name: &str, more: &str) -> (Server, Client) {
    let server = Server::start(name, &format!("shards=2\n{ACL}{more}"));
    let root = login(server.broker, "root");
    (server, root)
}

/// The output of `uringmq admin secure`: a directory of certificates and credentials, and the server settings that use
/// them.
pub(crate) struct SecuritySetup {
    pub dir: PathBuf,
    pub settings: String,
}

impl SecuritySetup {
    pub(crate) fn make(parent: &Path, name: &str) -> Self {
        let dir = parent.join(name);
        tool::command("admin secure --dir").arg(&dir).run().succeeds();
        SecuritySetup { settings: std::fs::read_to_string(dir.join("security.conf")).unwrap(), dir }
    }

    /// A TLS transport that signs as the administrator and verifies servers. `shows` is the path, without extension, of
    /// a client certificate and key to present.
    pub(crate) fn client(&self, shows: Option<PathBuf>) -> Arc<Transport> {
        use uringmq_config::settings::listed::Listed;
        let admin = Credentials::from_file(&self.dir.join("tools.yml")).unwrap();
        let mut config = SecurityConfig::default();
        let credentials = json!({"accessKey": admin.name(), "secretKey": admin.secret()}).to_string();
        config.assign("innerClientAuthenticationCredentials", &credentials).unwrap().unwrap();
        (config.outgoing, config.trusted_for_servers) = (true, self.dir.join("ca.pem"));
        if let Some(stem) = shows {
            (config.client_chain, config.client_key) = (stem.with_extension("pem"), stem.with_extension("key"));
        }
        Transport::load(&config).unwrap()
    }
}

/// This thread's clients sign as the super user while the value lives.
#[must_use]
pub(crate) fn as_acl_super_user() -> impl Sized {
    Client::log_in(Transport::for_client(Some(Credentials::new("root", "root-s3cret")), false).expect("no TLS"))
}
