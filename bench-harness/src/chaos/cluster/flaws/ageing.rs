//! Gives a new group the store of an older one: its log no longer begins at 0, and it has compacted files.
use crate::chaos::body::write_body;
use crate::chaos::cluster::history::History;
use crate::chaos::cluster::nodes::{NodeId, Nodes, Role};
use crate::chaos::cluster::{payload, secrets, wait};
use crate::model::clients::{Fields, Link};
use crate::support::error::BenchError;
use crate::support::peer::{Outgoing, topic_header};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::message::parse_offset_id;

const CALL_MAX: Duration = Duration::from_secs(20);
const FILLER_TOPIC: &str = "Filler";
pub(super) const COMPACTED_TOPIC: &str = "Compacted";
/// The messages of that topic, beyond those of the producers. All keys differ, so every one must stay.
pub(super) const COMPACTED_IDS: Range<u64> = (1 << 40)..(1 << 40) + 50;

/// Writes the compaction topic, and lets the closed segments expire. Nothing else may write meanwhile.
pub(in crate::chaos::cluster) fn age(
    nodes: &mut Nodes,
    master: SocketAddr,
    history: &History,
) -> Result<(), BenchError> {
    let mut link = Link::connect_within(master, CALL_MAX)?;
    let mut body = Vec::new();
    let topic = CreateTopic { attributes: Some("+cleanup.policy=COMPACTION"), ..topic_header(COMPACTED_TOPIC, 1) };
    call(&mut link, request::UPDATE_AND_CREATE_TOPIC, &topic.ext(), b"")?;
    for id in COMPACTED_IDS {
        write_body(&mut body, id, history.originals.size);
        send(&mut link, COMPACTED_TOPIC, &payload::properties(id), &body)?;
    }
    let segment_bytes = nodes.setting().segment_bytes;
    let last = fill(master, segment_bytes, 3)?;
    nodes.log_start = last - last % segment_bytes;
    set_retention(nodes, master, 0)?;
    let has_expired = |broker: NodeId| !nodes.store(broker.index).join(format!("commitlog/{:020}", 0)).exists();
    wait::require("the first segment to expire", || NodeId::all(Role::Broker).all(has_expired))?;
    set_retention(nodes, master, 72)
}

/// Sends `count` messages of which no two fit into one segment. Returns the log offset of the last.
pub(super) fn fill(master: SocketAddr, segment_bytes: u64, count: u64) -> Result<u64, BenchError> {
    let mut link = Link::connect_within(master, CALL_MAX)?;
    let body = vec![b'x'; segment_bytes as usize / 2];
    call(&mut link, request::UPDATE_AND_CREATE_TOPIC, &topic_header(FILLER_TOPIC, 1).ext(), b"")?;
    (0..count).try_fold(0, |_, _| send(&mut link, FILLER_TOPIC, "", &body))
}

/// Each broker of the third release has a retention of its own, so the slaves get the request too.
fn set_retention(nodes: &Nodes, master: SocketAddr, hours: u32) -> Result<(), BenchError> {
    let line = format!("fileReservedTime={hours}\n");
    let set = |broker| {
        call(&mut Link::connect_within(broker, CALL_MAX)?, request::UPDATE_BROKER_CONFIG, &[], line.as_bytes())
    };
    set(master)?;
    for slave in NodeId::all(Role::Broker).map(|id| nodes.at(id)).filter(|address| *address != master) {
        let _ = set(slave); // A slave that takes the value from its master may refuse.
    }
    Ok(())
}

/// Returns the message's log offset.
fn send(link: &mut Link, topic: &str, properties: &str, body: &[u8]) -> Result<u64, BenchError> {
    let code = request::SEND_MESSAGE_V2;
    let message = Outgoing { topic, half: false, queue: 0, properties, body, batch: false };
    let place = call(link, code, &message.header().ext(code), body)?.get("msgId").and_then(parse_offset_id);
    place.map(|(_, phy)| phy).ok_or_else(|| BenchError::Answer { what: "a send", why: "no valid msgId".to_owned() })
}

fn call(link: &mut Link, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<OwnedCommand, BenchError> {
    link.succeed(code, &secrets::operator().sign(ext, body), body)
}
