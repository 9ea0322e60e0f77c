//! For runs of the cluster rig whose log turns over. The producers' topic gets `reserve.time`, so the usual checks read
//! most of it from kept files. After the faults, every broker also replays the topics that nobody has consumed.
use super::client::TOPIC;
use super::history::Event;
use super::layout::BROKERS;
use super::nodes::{NodeId, Nodes};
use super::operation::Workload;
use super::{ageing, judge, readback, wait};
use crate::model::clients::id_in;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::ledger::Queue;
use uringmq_bench::support::peer::{PullRequest, query, topic_header};
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::record::Record;

pub(super) const RESERVE_ATTRIBUTE: &str = "+reserve.time=365d";

/// What one broker has of a workload's retained topic.
pub(super) struct Replay {
    workload: Workload,
    broker: usize,
    queue: Queue,
}

impl Replay {
    pub(super) fn violation(&self, events: &[Event]) -> Option<String> {
        let objection = judge::judge_replay(events, self.workload, &self.queue)?;
        Some(format!("{:?} at broker {}: {objection}", self.workload, self.broker))
    }
}

pub(super) fn reserve_topic(master: SocketAddr, queues: u32) -> Result<(), BenchError> {
    let topic = CreateTopic { attributes: Some(RESERVE_ATTRIBUTE), ..topic_header(TOPIC, queues) };
    ageing::connect(master)?.call(request::UPDATE_AND_CREATE_TOPIC, &topic.ext(), b"").map(drop)
}

/// Whether the broker returns a message for this offset.
fn serves(broker: SocketAddr, topic: &'static str, queue: u32, offset: i64) -> Result<bool, BenchError> {
    let ask = PullRequest { queue, offset, max_msgs: 1, hold: false };
    query(broker, async move |caller| {
        let pulled = caller.pull(topic, &ask).await?;
        Ok(pulled.records(false).flatten().any(|record| record.queue_offset == offset))
    })
}

/// Gives a broker that was emptied time to fetch the kept messages. The checks report one that has not done so.
pub(super) fn await_kept(nodes: &Nodes, queues: u32, most: Duration) -> Result<(), BenchError> {
    let has_all =
        |broker| (0..queues).all(|queue| serves(nodes.at(NodeId::broker(broker)), TOPIC, queue, 0).unwrap_or(false));
    wait::until(most, || (0..BROKERS).all(has_all)).map(drop)
}

/// Requires that each broker's log, which ends at `end`, has shrunk to about its limit. Returns an offset from which
/// all of them must still have it.
pub(super) fn check_logs(nodes: &Nodes, end: u64, bytes_max: u64) -> Result<u64, BenchError> {
    let segment_bytes = nodes.setting().segment_bytes;
    let bytes_of = |broker| {
        let segments = fs::read_dir(nodes.store(broker).join("commitlog")).map_or(0, Iterator::count);
        segments as u64 * segment_bytes
    };
    wait::require("every log to shrink to twice its limit", || {
        (0..BROKERS).all(|broker| bytes_of(broker) <= 2 * bytes_max)
    })?;
    println!("the log has turned over {:.1} times", end as f64 / bytes_max as f64);
    Ok(end.saturating_sub(bytes_max / 2) / segment_bytes * segment_bytes)
}

pub(super) fn replay(nodes: &Nodes, workloads: &[Workload]) -> Result<Vec<Replay>, BenchError> {
    let mut replays = Vec::new();
    for &workload in workloads {
        let Some(topic) = workload.retained_topic() else { continue };
        for broker in 0..BROKERS {
            let address = nodes.at(NodeId::broker(broker));
            let identify = |record: &Record<'_>| id_in(record.body).map(|id| id as u64).map_err(|why| why.to_string());
            let queue =
                uringmq_bench::on_executor(None, move || readback::read_queue_with(address, topic, 0, identify))?;
            if queue.start > 0 && serves(address, topic, 0, queue.start - 1)? {
                return Err(BenchError::Wrong(format!(
                    "broker {broker} serves {topic} below its start {}",
                    queue.start
                )));
            }
            println!("broker {broker} replays the offsets {:?} of {topic}", queue.start..queue.end());
            replays.push(Replay { workload, broker, queue });
        }
    }
    Ok(replays)
}
