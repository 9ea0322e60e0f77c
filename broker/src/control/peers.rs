//! Sends requests to other brokers in the cluster. This is part of the control role because broker addresses come from
//! the NameServers. It is used to:
//!
//! - access the parts of a static topic's logical queue that other brokers hold;
//! - request queue locks from other brokers in strict lock mode;
//! - forward the messages that a slave delivers while acting as master;
//! - pass on a reply whose requester is connected elsewhere.
//!
//! Checked against the Apache broker 5.5.0 (`RpcClientImpl`, `ClientMetadata`).
use crate::control::Control;
use crate::control::dial::{Checked, DialError, Dialer};
use crate::control::identity::OwnGroup;
use crate::control::registration::resolve::follow_name;
use hashbrown::{HashMap, HashSet};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use uringmq_broker_rules::config::{BrokerConfig, HostPort};
use uringmq_broker_rules::findings::Findings;
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::{CallError, Conn, Conns};
use uringmq_security::Transport;

/// The most addresses whose failure is remembered.
const FAILED_MAX: usize = 1024;

#[derive(Debug, Error)]
pub(crate) enum PeerError {
    /// No address is known for the broker name. The text matches the Apache broker's.
    #[error("cannot find addr for broker {0}")]
    Unknown(String),
    #[error("broker {broker}, {at}: {why}")]
    Address { broker: String, at: String, why: String },
    #[error("broker {broker}: {source}")]
    Call {
        broker: String,
        #[source]
        source: CallError,
    },
}

/// Connections to other brokers.
#[derive(Default)]
pub(crate) struct Peers {
    conns: Rc<Conns>,
    /// By address, the connections to the replicas of this group.
    replicas: RefCell<HashMap<String, Checked>>,
    others: RefCell<HashMap<String, Rc<Conn>>>,
    /// The addresses whose last call got no response.
    failed: RefCell<HashSet<String>>,
    group: OwnGroup,
    findings: Arc<Findings>,
}

impl Peers {
    pub(super) fn of(config: &BrokerConfig) -> Self {
        Peers { group: OwnGroup::of(config), ..Peers::secured(&config.transport) }
    }

    pub(super) fn secured(transport: &Arc<Transport>) -> Self {
        let peers = Peers::default();
        peers.conns.secure(transport);
        peers
    }

    /// Gives access to the broker's findings, which say whether the identity of its group is in doubt.
    pub(crate) fn use_findings(&mut self, findings: Arc<Findings>) {
        self.findings = findings;
    }

    /// Sends a request to the master of the broker name `broker`, and returns the response whatever its code.
    ///
    /// # Errors
    /// Fails if the master is unknown to the NameServers, is unreachable, or does not respond within `timeout`.
    pub(crate) async fn ask(
        &self,
        control: &Control,
        broker: &str,
        code: i32,
        ext: Vec<(String, String)>,
        timeout: Duration,
    ) -> Result<OwnedCommand, PeerError> {
        let ext: Vec<(&str, Value<'_>)> = ext.iter().map(|(name, value)| (&**name, Value::from(&**value))).collect();
        self.ask_with_body(control, broker, (code, &ext, &[]), timeout).await
    }

    /// As [`Peers::ask`], for a request's code, fields and body.
    pub(crate) async fn ask_with_body(
        &self,
        control: &Control,
        broker: &str,
        request: (i32, &[(&str, Value<'_>)], &[u8]),
        timeout: Duration,
    ) -> Result<OwnedCommand, PeerError> {
        let addr = control.registration.master_of(broker).await;
        let addr = addr.ok_or_else(|| PeerError::Unknown(broker.to_owned()))?;
        self.call(broker, &addr, request, timeout).await
    }

    /// Sends a request to the broker at `addr`. If `broker` is this broker's own name, that must be a replica.
    ///
    /// # Errors
    /// Fails if connecting or the call fails, or if either takes longer than `timeout`.
    pub(crate) async fn call(
        &self,
        broker: &str,
        addr: &str,
        (code, ext, body): (i32, &[(&str, Value<'_>)], &[u8]),
        timeout: Duration,
    ) -> Result<OwnedCommand, PeerError> {
        let call = async {
            let conn = self.connect(broker, addr, timeout).await?;
            let failed = |source| PeerError::Call { broker: broker.to_owned(), source };
            conn.call(code, ext, body, timeout).await.map_err(failed)
        };
        let outcome = call.await;
        let mut failed = self.failed.borrow_mut();
        if outcome.is_ok() {
            failed.remove(addr);
        } else if failed.len() < FAILED_MAX {
            failed.insert(addr.to_owned());
        }
        outcome
    }

    /// Whether the last call to `addr` got no response.
    pub(crate) fn has_failed(&self, addr: &str) -> bool {
        self.failed.borrow().contains(addr)
    }

    /// Returns the open connection to `addr`, connecting if necessary.
    ///
    /// # Errors
    /// Fails if `addr` does not resolve, or none of its addresses is reachable. Each address gets the whole `timeout`.
    /// If `broker` is this broker's own name, also fails if the peer may belong to another group.
    pub(crate) async fn connect(&self, broker: &str, addr: &str, timeout: Duration) -> Result<Rc<Conn>, PeerError> {
        let is_replica = broker == self.group.name;
        if let Some(conn) = self.kept(addr, is_replica) {
            return Ok(conn);
        }
        let wrong = |why| PeerError::Address { broker: broker.to_owned(), at: addr.to_owned(), why };
        let at = addr.parse::<HostPort>().map_err(|error| wrong(error.to_string()))?;
        let dialer = Dialer { conns: &self.conns, service: Rc::new(NoService), timeout };
        let dialed = if is_replica {
            dialer.replica(addr, &self.group, &self.findings, timeout).await.map(|checked| {
                let conn = checked.conn.clone();
                self.replicas.borrow_mut().insert(addr.to_owned(), checked);
                conn
            })
        } else {
            dialer.any_server(addr).await.inspect(|conn| {
                self.others.borrow_mut().insert(addr.to_owned(), conn.clone());
            })
        };
        let conn = dialed.map_err(|error| match error {
            DialError::Connect(source) => PeerError::Call { broker: broker.to_owned(), source },
            error => wrong(error.to_string()),
        })?;
        follow_name(conn.clone(), at);
        Ok(conn)
    }

    fn kept(&self, addr: &str, is_replica: bool) -> Option<Rc<Conn>> {
        let (mut replicas, mut others) = (self.replicas.borrow_mut(), self.others.borrow_mut());
        replicas.retain(|_, checked| checked.conn.is_open() && !checked.close_if_in_doubt(&self.findings));
        others.retain(|_, conn| conn.is_open());
        if is_replica { replicas.get(addr).map(|checked| checked.conn.clone()) } else { others.get(addr).cloned() }
    }

    pub(crate) fn close(&self) {
        self.conns.close_all("the broker is shutting down");
    }
}
