//! Completes the given options of a connection from a profile and the environment.
use crate::error::{Error, Result};
use crate::options::Connection;
use crate::profiles;
use clap::Args;

/// The options that say how to reach a cluster. `uringmq bench ramp` takes them too.
#[derive(Args, Debug)]
#[group(skip)]
pub struct ClusterOptions {
    #[command(flatten)]
    pub(crate) connection: Connection,
    /// Use these saved options; see profile [default: $URINGMQ_PROFILE]
    #[arg(global = true, long, value_name = "NAME")]
    profile: Option<String>,
}

/// Whether a command's own flags name the server, so that it needs no NameServer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Server {
    Named,
    NotNamed,
}

impl ClusterOptions {
    /// Whether the command line itself names a cluster, by `-n` or `--profile`.
    pub fn names_cluster(&self) -> bool {
        self.connection.namesrv_addr.is_some() || self.profile.is_some()
    }

    /// Returns the given options, completed from the profile and the environment.
    pub fn completed(&self, server: Server) -> Result<Connection> {
        let variable = |name| std::env::var(name).ok().filter(|text| !text.trim().is_empty());
        let namesrv = variable("NAMESRV_ADDR");
        let names_cluster = self.connection.namesrv_addr.is_some() || namesrv.is_some() || server == Server::Named;
        let saved = match self.profile.clone().or_else(|| variable("URINGMQ_PROFILE")) {
            Some(name) => Some(profiles::load()?.remove(&name).ok_or(Error::UnknownProfile(name))?),
            // The default profile's credentials are never sent to another cluster.
            None if names_cluster => None,
            None => profiles::load()?.remove(profiles::DEFAULT),
        };
        let mut connection = self.connection.or(&saved.unwrap_or_default());
        connection.namesrv_addr = connection.namesrv_addr.or(namesrv);
        Ok(connection)
    }
}
