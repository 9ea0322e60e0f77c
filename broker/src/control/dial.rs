//! Opens connections to the broker port of other servers.
use super::identity::{IdentifyError, OwnGroup};
use super::registration::resolve::look_up;
use crate::config::HostPort;
use std::rc::Rc;
use std::time::Duration;
use uringmq_proto::body::identity::RandomId;
use uringmq_remoting::connection::{CallError, Conn, Conns};
use uringmq_remoting::{Limits, Service, client};

/// A connection ends once the peer's host has acknowledged nothing for this long, even if it is idle. A firewall that
/// has forgotten it, or a host that has lost power, sends no reset.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("{0}")]
    Address(String),
    #[error(transparent)]
    Connect(#[from] CallError),
    #[error(transparent)]
    Identify(#[from] IdentifyError),
}

pub(crate) struct Dialer<'a, S> {
    pub conns: &'a Rc<Conns>,
    pub service: Rc<S>,
    /// The limit for each address of a name.
    pub timeout: Duration,
}

impl<S: Service> Dialer<'_, S> {
    /// Connects to the first address of `HOST:PORT` that accepts.
    pub async fn any_server(&self, address: &str) -> Result<Rc<Conn>, DialError> {
        let at = address.parse::<HostPort>().map_err(|error| DialError::Address(error.to_string()))?;
        let found = look_up(&at).await.map_err(|error| DialError::Address(error.to_string()))?;
        let connect = |peer| client::connect(peer, self.conns, self.service.clone(), Limits::default(), self.timeout);
        let conn = found.try_each(connect).await?;
        conn.end_after_silence(SILENCE_MAX);
        Ok(conn)
    }

    /// As [`Dialer::any_server`], but fails if the broker there belongs to another group, or does not name its group
    /// within `response_timeout`. Also returns its group id, if it has one.
    pub async fn replica(
        &self,
        address: &str,
        group: &OwnGroup,
        response_timeout: Duration,
    ) -> Result<(Rc<Conn>, Option<RandomId>), DialError> {
        let conn = self.any_server(address).await?;
        let id = group.check_peer(&conn, response_timeout).await?;
        Ok((conn, id))
    }
}
