//! Opens connections to the broker port of other servers.
//!
//! A replica's address may by now belong to a broker of another group, from which nothing must be copied. So
//! [`Dialer::replica`] compares the names and the random ids of the two brokers' groups (`identity.rs`).
use super::identity::{self, IdentifyError, OwnGroup};
use super::registration::resolve::{SILENCE_MAX, look_up};
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_rules::config::HostPort;
use uringmq_broker_rules::findings::{Findings, Level};
use uringmq_remoting::connection::{CallError, Conn, Conns};
use uringmq_remoting::{Limits, Service, client};

#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("{0}")]
    Address(String),
    #[error(transparent)]
    Connect(#[from] CallError),
    #[error(transparent)]
    Identify(#[from] IdentifyError),
}

/// A connection to a broker that has passed the check of its group.
pub(crate) struct Checked {
    pub conn: Rc<Conn>,
    /// Whether both brokers have a group id.
    has_ids: bool,
}

impl Checked {
    /// Closes the connection if its check proves too little, and returns whether it did.
    ///
    /// If either broker has no id, the check has compared at most the names, which another group can have too. A slave
    /// can still notice that by comparing its log with its master's, and then sets the finding `groupIdentity` to a
    /// fault. While that fault lasts, only connections with two ids are trusted.
    pub(crate) fn close_if_in_doubt(&self, findings: &Findings) -> bool {
        let is_in_doubt = !self.has_ids && findings.level(identity::FINDING) == Some(Level::Fault);
        if is_in_doubt {
            self.conn.close("the peer may belong to another group");
        }
        is_in_doubt
    }
}

pub(crate) struct Dialer<'a, S> {
    pub conns: &'a Rc<Conns>,
    pub service: Rc<S>,
    /// The limit for each address of a name.
    pub timeout: Duration,
}

impl<S: Service> Dialer<'_, S> {
    /// Connects to the first address of `HOST:PORT` that accepts.
    pub(crate) async fn any_server(&self, address: &str) -> Result<Rc<Conn>, DialError> {
        let host_port = address.parse::<HostPort>().map_err(|error| DialError::Address(error.to_string()))?;
        let found = look_up(&host_port).await.map_err(|error| DialError::Address(error.to_string()))?;
        let connect = |peer| client::connect(peer, self.conns, self.service.clone(), Limits::default(), self.timeout);
        let conn = found.try_each(connect).await?;
        conn.end_after_silence(SILENCE_MAX);
        Ok(conn)
    }

    /// As [`Dialer::any_server`], but fails if the broker there may belong to another group, or does not name its group
    /// within `response_timeout`.
    pub(crate) async fn replica(
        &self,
        address: &str,
        group: &OwnGroup,
        findings: &Findings,
        response_timeout: Duration,
    ) -> Result<Checked, DialError> {
        let conn = self.any_server(address).await?;
        let id = group.check_peer(&conn, response_timeout).await?;
        let checked = Checked { conn, has_ids: id.is_some() && group.ids.in_store.get().is_some() };
        if checked.close_if_in_doubt(findings) {
            return Err(DialError::Address(format!("the broker at {address} is not known to belong to this group")));
        }
        Ok(checked)
    }
}
