//! `--tls` and `--secure` of the presets that start their own servers: the files of `uringmq admin secure`, and the
//! user as whom the loads run.
use crate::support::error::BenchError;
use crate::support::login::{self, Identity};
use crate::support::process::{output, this_binary};
use clap::Args;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use uringmq_bench_report::result::Fact;
use uringmq_security::signature::Credentials;

const USER: &str = "bench";
/// The name in the nodes' certificate. Nodes and `admin` check it against a list, not against the address they dial.
const HOST: &str = "localhost";

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Access {
    /// Connect the clients by TLS, without logins
    #[arg(long)]
    pub tls: bool,
    /// Connect by TLS, and sign requests as a user that the servers check
    #[arg(long)]
    pub secure: bool,
}

impl Access {
    /// Makes all connections of this process follow the flags. The files for secured servers are written below `dir`.
    pub(crate) fn establish(self, dir: &Path) -> Result<Option<Security>, BenchError> {
        if self.secure {
            return Security::create(dir).map(Some);
        }
        Identity::unverified(None, self.tls)?.adopt();
        Ok(None)
    }

    pub(crate) fn is_plain(self) -> bool {
        !self.tls && !self.secure
    }

    /// Its line in a report's method. Plain connections have none.
    pub(crate) fn fact(self) -> Option<Fact> {
        let name = if self.secure { "TLS, with signed requests" } else { "TLS" };
        (!self.is_plain()).then(|| Fact::new("Security", name))
    }
}

pub(crate) struct Security {
    dir: PathBuf,
    password: String,
}

impl Security {
    /// Writes the files below `parent`, and makes all connections of this process use TLS and the user.
    fn create(parent: &Path) -> Result<Security, BenchError> {
        let dir = parent.join("security");
        output(Command::new(this_binary()?).args(["admin", "secure", "--hosts", HOST, "--dir"]).arg(&dir))?;
        let password = format!("p{:032x}", fastrand::u128(..));
        login::sign_over_tls_as(Credentials::new(USER, &password))?;
        Ok(Security { dir, password })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The lines that secure a server which is not a node.
    pub(super) fn settings(&self) -> Result<String, BenchError> {
        let file = self.dir.join("security.conf");
        std::fs::read_to_string(&file).map_err(BenchError::io(format!("reading {}", file.display())))
    }

    /// Adds the user to new servers. It is a normal one, because a super user's requests skip the check of policies.
    /// May be repeated after a failure.
    pub(super) fn add_user(&self, name_server: SocketAddr) -> Result<(), BenchError> {
        if self.admin(name_server, &format!("getUser -u {USER}")).is_err() {
            self.admin(name_server, &format!("createUser -u {USER} -p {} -t Normal", self.password))?;
        }
        self.admin(name_server, &format!("createAcl -s User:{USER} -r Topic:*,Group:*,Cluster:* -a All -d Allow"))
    }

    fn admin(&self, name_server: SocketAddr, words: &str) -> Result<(), BenchError> {
        let mut command = Command::new(this_binary()?);
        command.arg("admin").args(words.split(' ')).args(["-n", &name_server.to_string(), "--tls-hosts", HOST]);
        command.arg("--tls-ca").arg(self.dir.join("ca.pem"));
        command.arg("--credentials").arg(self.dir.join("tools.yml"));
        output(&mut command).map(drop)
    }
}
