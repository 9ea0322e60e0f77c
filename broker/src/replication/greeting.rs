//! An exchange before the HA protocol, by which a slave learns whose HA port it has reached (UringMQ only).
//!
//! The slave sends the offset -1. The master responds with a [`Greeting`] as a line of JSON. A slave goes on only with
//! its own master, so the master knows that the reports on such a connection come from its group.
use super::Replication;
use super::connected_slave::Slave;
use super::link::Link;
use crate::base::findings::Level;
use crate::control::identity::OwnGroup;
use crate::shard::Shard;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::time::Duration;
use uringmq_proto::body::identity::GroupIdentity;
use uringmq_runtime::timeout;

const QUERY: [u8; 8] = (-1i64).to_be_bytes();
const GREETING_BYTES_MAX: usize = 16 << 10;
pub(super) const HA_ADDRESS_FINDING: &str = "haAddress";
const FINDING: &str = "slaveIdentity";

#[derive(Serialize, Deserialize)]
pub(super) struct Greeting {
    pub group: GroupIdentity,
    /// The address of the master's broker port.
    pub address: String,
}

/// Greets a master that is known to respond, and fails if it belongs to another group.
pub(super) async fn check_master(shard: &Shard, link: &Link) -> io::Result<()> {
    link.write_all(&QUERY).await?;
    let greeting = read(shard, link).await?;
    if let Err(error) = OwnGroup::of(&shard.config()).check(&greeting.group) {
        let text = format!("HA address {}: {error}; correct brokerIP2 on the master, and restart it", link.peer);
        shard.findings.set(HA_ADDRESS_FINDING, Level::Fault, &text);
        return Err(io::Error::other(text));
    }
    Ok(())
}

/// Greets any master that has no controller. Returns `None` if it closes the connection instead. A UringMQ master
/// without the greeting does so at the negative offset. Apache's broker, for which -1 means no report, does so at the
/// end of the stream.
pub(super) async fn probe(shard: &Shard, link: Link) -> io::Result<Option<Greeting>> {
    link.write_all(&QUERY).await?;
    link.end_plain_writes();
    match read(shard, &link).await {
        Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => Ok(None),
        greeting => greeting.map(Some),
    }
}

async fn read(shard: &Shard, link: &Link) -> io::Result<Greeting> {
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
pub(super) async fn respond(shard: &Shard, slave: &Slave, received: &[u8]) -> io::Result<bool> {
    if slave.next.get().is_some() || received != QUERY || slave.has_greeted.get() {
        return Ok(false);
    }
    slave.has_greeted.set(true);
    let greeting = Greeting { group: OwnGroup::of(&shard.config()).identity(), address: shard.address() };
    let line = serde_json::to_string(&greeting)? + "\n";
    slave.link.write_all(line.as_bytes()).await.map(|()| true)
}

/// Refuses the report of a slave that has not greeted, if one that has is connected with the same broker id.
pub(super) fn check_report(shard: &Shard, slave: &Slave) -> io::Result<()> {
    if slave.has_greeted.get() {
        return Ok(());
    }
    let Some(id) = slave.replica.get() else { return Ok(()) };
    let slaves = shard.get::<Replication>().slaves.borrow();
    match slaves.iter().find(|other| other.has_greeted.get() && other.replica.get() == Some(id)) {
        Some(holder) => Err(io::Error::other(format!("broker id {id} belongs to the slave at {}", holder.link.peer))),
        None => Ok(()),
    }
}

/// Names the connected slaves that have not greeted.
pub(super) fn update_finding(shard: &Shard) {
    let slaves = shard.get::<Replication>().slaves.borrow();
    let unknown = slaves.iter().filter(|slave| slave.next.get().is_some() && !slave.has_greeted.get());
    let hosts = Vec::from_iter(unknown.map(|slave| slave.link.peer.ip().to_string())).join(", ");
    if hosts.is_empty() {
        shard.findings.clear(FINDING);
        return;
    }
    let text = format!(
        "the slaves at {hosts} do not check which group they follow, yet their acknowledgements count; run UringMQ there, \
         and give them the master's innerClientAuthenticationCredentials if it has any"
    );
    shard.findings.set(FINDING, Level::Warning, text);
}
