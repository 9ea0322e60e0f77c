//! Before the load of the cluster rig begins, gives the new group the store of an older one: its log no longer begins
//! at 0, and it has compacted files. If the seed has drawn an aged store, it also gets the idle queues and the settled
//! log of [`crate::model::ageing`].
use super::history::History;
use super::layout::{AGED_QUEUE_FILE_BYTES, BROKERS};
use super::nodes::{NodeId, Nodes, Role};
use super::{payload, secrets, starts, wait};
use crate::model::ageing::{Filler, has_expired_queue_file};
use crate::model::subject::every_hour;
use std::net::SocketAddr;
use std::ops::Range;
use uringmq_bench::support::body::write_body;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::topic_header;
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::CreateTopic;

pub(super) const SEGMENT_BYTES: u64 = 2 << 20;
pub(super) const SETTLED_BYTES: u64 = 4 * starts::ALLOWANCE_BYTES;
pub(super) const COMPACTED_TOPIC: &str = "Compacted";
/// The messages of that topic, beyond those of the producers. All keys differ, so every one must stay.
pub(super) const COMPACTED_IDS: Range<u64> = (1 << 40)..(1 << 40) + 50;

/// The lines of a broker's configuration with which retention acts within seconds, at any hour.
pub(super) fn settings() -> String {
    format!("cleanResourceInterval=500\ndeleteWhen={}\n", every_hour())
}

pub(super) fn connect(broker: SocketAddr) -> Result<Filler, BenchError> {
    Filler::connect(broker, Some(secrets::operator()))
}

/// Writes the compaction topic, and lets the closed segments expire. Nothing else may write meanwhile. Returns the log
/// offset of the last record.
pub(super) fn age(nodes: &mut Nodes, master: SocketAddr, history: &History) -> Result<u64, BenchError> {
    let is_aged = nodes.setting().layout.is_aged();
    let mut filler = connect(master)?;
    let mut body = Vec::new();
    let topic = CreateTopic { attributes: Some("+cleanup.policy=COMPACTION"), ..topic_header(COMPACTED_TOPIC, 1) };
    filler.call(request::UPDATE_AND_CREATE_TOPIC, &topic.ext(), b"")?;
    for id in COMPACTED_IDS {
        write_body(&mut body, id, history.originals.size);
        filler.send(COMPACTED_TOPIC, 0, &payload::properties(id), &body)?;
    }
    if is_aged {
        filler.write_busy_queues(AGED_QUEUE_FILE_BYTES)?;
    }
    let segment_bytes = nodes.setting().segment_bytes;
    let last = fill(master, segment_bytes, 3)?;
    nodes.log_start = last - last % segment_bytes;
    set_retention(nodes, master, 0)?;
    let stores = || (0..BROKERS).map(|broker| nodes.store(broker));
    let first_segment = format!("commitlog/{:020}", 0);
    wait::require("the first segment to expire", || stores().all(|store| !store.join(&first_segment).exists()))?;
    if is_aged {
        wait::require("a queue file to expire", || stores().all(|store| has_expired_queue_file(&store)))?;
    }
    set_retention(nodes, master, 72)?;
    if is_aged { filler.write_settled_log(nodes.setting().settled_bytes) } else { Ok(last) }
}

/// Sends `count` messages of which no two fit into one segment. Returns the log offset of the last.
pub(super) fn fill(master: SocketAddr, segment_bytes: u64, count: u64) -> Result<u64, BenchError> {
    connect(master)?.fill(count, segment_bytes / 2)
}

/// A broker without group settings has a retention of its own, so the slaves get the request too.
fn set_retention(nodes: &Nodes, master: SocketAddr, hours: u32) -> Result<(), BenchError> {
    let line = format!("fileReservedTime={hours}\n");
    let set = |broker| connect(broker)?.call(request::UPDATE_BROKER_CONFIG, &[], line.as_bytes());
    set(master)?;
    for slave in NodeId::all(Role::Broker).map(|id| nodes.at(id)).filter(|address| *address != master) {
        let _ = set(slave); // A slave that takes the value from its master may refuse.
    }
    Ok(())
}
