//! An exchange before the HA protocol, by which a slave learns whose HA port it has reached (UringMQ only).
//!
//! The slave sends the offset -1. The master responds with a [`Greeting`] as a line of JSON. A slave goes on only with
//! its own master, so the master knows that the reports on such a connection come from its group.
//!
//! A master with users insists on the greeting, unless TLS or an address list protects the port. It adds a *challenge*,
//! which the slave signs as a super user in a [`Proof`], and then sends a line that admits the slave.
use crate::control::identity::OwnGroup;
use crate::replication::log_copy::LogCopy;
use crate::replication::peers::connected_slave::ConnectedSlave;
use crate::replication::peers::link::Link;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::identity::{GroupIdentity, RandomId};
use uringmq_runtime::timeout;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::Purpose;

const QUERY: [u8; 8] = (-1i64).to_be_bytes();
const GREETING_BYTES_MAX: usize = 16 << 10;
pub(super) const HA_ADDRESS_FINDING: &str = "haAddress";
const NOT_ADMITTED: &str = "a slave's innerClientAuthenticationCredentials must be those of a super user of its master";
const FINDING: &str = "slaveIdentity";

#[derive(Serialize, Deserialize)]
pub(super) struct Greeting {
    pub group: GroupIdentity,
    /// The address of the master's broker port.
    pub address: String,
    /// A number, because a slave that signed any text could be made to sign a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    challenge: Option<RandomId>,
}

/// Both fields are empty if the slave has no credentials. ACL 1.0 may admit its address.
#[derive(Default, Serialize, Deserialize)]
struct Proof {
    user: String,
    signature: Vec<u8>,
}

fn signed_text(challenge: RandomId) -> Vec<u8> {
    format!("replica:{challenge}").into_bytes()
}

fn own_greeting(shard: &Shard, challenge: Option<RandomId>) -> Greeting {
    Greeting { group: OwnGroup::of(&shard.config()).identity(), address: shard.address(), challenge }
}

async fn write_line(link: &Link, value: &impl Serialize) -> io::Result<()> {
    link.write_all((serde_json::to_string(value)? + "\n").as_bytes()).await
}

/// On a master: whether the slave at `peer` must log in.
pub(super) fn needs_login(log_copy: &LogCopy, peer: IpAddr) -> bool {
    let users = &log_copy.access.keeper;
    users.needs_login()
        && log_copy.shard.config().transport.is_open_to_nodes(Purpose::Replication)
        && !users.table().caller(None, peer).is_super()
}

/// On a master: greets a new connection, and fails unless it comes from a super user.
pub(super) async fn log_in(log_copy: &LogCopy, link: &Link) -> io::Result<()> {
    let mut query = [0; QUERY.len()];
    let mut got = 0;
    while got < query.len() {
        got += link.read(&mut query[got..]).await?;
    }
    if query != QUERY {
        return Err(io::Error::other(
            "it did not log in; list a slave that cannot, such as Apache's, in nodeAddresses",
        ));
    }
    let challenge = RandomId::generate();
    write_line(link, &own_greeting(&log_copy.shard, Some(challenge))).await?;
    let proof: Proof = read_line(&log_copy.shard, link).await?;
    let is_signed = |user: &Credentials| user.signed_text(&signed_text(challenge), &proof.signature);
    let table = Arc::clone(&log_copy.access.keeper.table());
    if !table.identify_by(Some(&proof.user), link.peer.ip(), is_signed).is_ok_and(|caller| caller.is_super()) {
        return Err(io::Error::other(NOT_ADMITTED));
    }
    write_line(link, &true).await
}

/// On a slave: responds to a master's challenge.
async fn prove(shard: &Shard, link: &Link, challenge: RandomId) -> io::Result<()> {
    let sign = |user: &Credentials| Proof {
        user: user.name().to_owned(),
        signature: user.sign_text(&signed_text(challenge)).into(),
    };
    write_line(link, &shard.config().transport.credentials().map(sign).unwrap_or_default()).await?;
    let admitted: io::Result<bool> = read_line(shard, link).await;
    admitted.map(drop).map_err(|error| io::Error::other(format!("the master's HA port: {error}; {NOT_ADMITTED}")))
}

/// Greets a master that is known to respond, and fails if it belongs to another group.
pub(super) async fn check_master(shard: &Shard, link: &Link) -> io::Result<()> {
    link.write_all(&QUERY).await?;
    let greeting: Greeting = read_line(shard, link).await?;
    if let Err(error) = OwnGroup::of(&shard.config()).check(&greeting.group) {
        let text = format!("HA address {}: {error}; correct brokerIP2 on the master, and restart it", link.peer);
        shard.findings.set(HA_ADDRESS_FINDING, Level::Fault, &text);
        return Err(io::Error::other(text));
    }
    match greeting.challenge {
        Some(challenge) => prove(shard, link, challenge).await,
        None => Ok(()),
    }
}

/// Greets any master that has no controller. Returns `None` if it closes the connection instead. A UringMQ master
/// without the greeting does so at the negative offset. Apache's broker, for which -1 means no report, does so at the
/// end of the stream.
pub(super) async fn probe(shard: &Shard, link: Link) -> io::Result<Option<Greeting>> {
    link.write_all(&QUERY).await?;
    link.end_plain_writes();
    match read_line(shard, &link).await {
        Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => Ok(None),
        greeting => greeting.map(Some),
    }
}

/// The peer sends nothing behind the line before it has a response.
async fn read_line<T: DeserializeOwned>(shard: &Shard, link: &Link) -> io::Result<T> {
    let line = async {
        let (mut bytes, mut piece) = (Vec::new(), [0; 512]);
        while !bytes.ends_with(b"\n") && bytes.len() < GREETING_BYTES_MAX {
            let got = link.read(&mut piece).await?;
            bytes.extend_from_slice(&piece[..got]);
        }
        serde_json::from_slice(&bytes).map_err(io::Error::other)
    };
    timeout(Duration::from_millis(shard.config().ha_housekeeping_ms), line).await.ok_or(ErrorKind::TimedOut)?
}

/// On a master: responds if `received` is the query at the start of a connection, and returns whether it was.
pub(super) async fn respond(shard: &Shard, slave: &ConnectedSlave, received: &[u8]) -> io::Result<bool> {
    if slave.has_reported() || received != QUERY || slave.has_greeted() {
        return Ok(false);
    }
    slave.record_greeting();
    write_line(&slave.link, &own_greeting(shard, None)).await.map(|()| true)
}

/// Refuses the report of a slave that has not greeted, if one that has is connected with the same broker id.
pub(super) fn check_report(log_copy: &LogCopy, slave: &ConnectedSlave) -> io::Result<()> {
    if slave.has_greeted() {
        return Ok(());
    }
    let Some(id) = slave.id() else { return Ok(()) };
    let slaves = log_copy.replication.local().slaves.all();
    match slaves.iter().find(|other| other.has_greeted() && other.id() == Some(id)) {
        Some(holder) => Err(io::Error::other(format!("broker id {id} belongs to the slave at {}", holder.link.peer))),
        None => Ok(()),
    }
}

/// Names the connected slaves that have not greeted.
pub(super) fn update_finding(log_copy: &LogCopy) {
    let slaves = log_copy.replication.local().slaves.all();
    let unknown = slaves.iter().filter(|slave| slave.has_reported() && !slave.has_greeted());
    let hosts = Vec::from_iter(unknown.map(|slave| slave.link.peer.ip().to_string())).join(", ");
    if hosts.is_empty() {
        log_copy.shard.findings.clear(FINDING);
        return;
    }
    let text = format!(
        "the slaves at {hosts} do not check which group they follow, yet their acknowledgements count; run UringMQ there, \
         and give them the master's innerClientAuthenticationCredentials if it has any"
    );
    log_copy.shard.findings.set(FINDING, Level::Warning, text);
}
