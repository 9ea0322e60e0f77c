//! Reads each replica's final state after all faults of the cluster rig are healed: its messages (by pulls), its epochs
//! and its commit log bytes.
use super::check::Replica;
use super::client::{LIGHT_QUEUE, TOPIC};
use super::history::History;
use super::layout::BROKERS;
use super::nodes::{NodeId, Nodes};
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_bench::on_executor;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::ledger::{Ledger, Queue};
use uringmq_bench::support::peer::Caller;
use uringmq_proto::body::controller::EpochCache;
use uringmq_proto::codes::request;
use uringmq_proto::record::Record;
use uringmq_runtime::Timer;

const CONVERGE_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of empty pulls tolerated before the end of a queue is reached.
const EMPTY_MAX: u32 = 50;

/// Waits until all brokers' commit logs end at the same offset, and returns that offset.
pub(super) fn settled(nodes: &Nodes) -> Result<u64, BenchError> {
    let brokers: Vec<SocketAddr> = NodeId::all(super::nodes::Role::Broker).map(|id| nodes.at(id)).collect();
    on_executor(None, move || async move {
        let deadline = Instant::now() + CONVERGE_TIMEOUT;
        loop {
            let mut ends = Vec::new();
            for broker in &brokers {
                ends.push(epochs(*broker).await.map(|cache| cache.max_offset).ok());
            }
            if let [Some(first), rest @ ..] = &ends[..]
                && rest.iter().all(|end| *end == Some(*first))
            {
                return Ok(*first as u64);
            }
            if Instant::now() > deadline {
                return Err(BenchError::Wrong(format!("the commit logs did not converge; they end at {ends:?}")));
            }
            Timer::new(RETRY_INTERVAL).await;
        }
    })
}

async fn epochs(broker: SocketAddr) -> Result<EpochCache, BenchError> {
    let what = "querying the epochs";
    let caller = Caller::dial_within(broker, Duration::from_secs(3)).await?;
    let answer = caller.succeed(what, request::GET_BROKER_EPOCH_CACHE, &[]).await;
    caller.close().await;
    uringmq_proto::body::parse(&answer?.body).map_err(|error| BenchError::Answer { what, why: error.to_string() })
}

/// Reads the epochs and all messages of the test topic from every broker.
pub(super) fn replicas(nodes: &Nodes, queues: u32, history: Arc<History>) -> Result<Vec<Replica>, BenchError> {
    let brokers: Vec<SocketAddr> = NodeId::all(super::nodes::Role::Broker).map(|id| nodes.at(id)).collect();
    on_executor(None, move || async move {
        let mut all = Vec::new();
        for broker in brokers {
            let cache = epochs(broker).await?;
            let epochs = cache.epoch_list.iter().map(|one| (one.epoch, one.start_offset, one.end_offset)).collect();
            let mut replica = Replica { epochs, queues: Vec::new() };
            // A master also writes records of its own, so the last epoch may grow between two of these reads.
            if let Some((_, _, end)) = replica.epochs.last_mut() {
                *end = i64::MAX;
            }
            for queue in 0..queues {
                replica.queues.push(read_queue(broker, TOPIC, queue, &history).await?);
            }
            all.push(replica);
        }
        Ok(all)
    })
}

/// Describes each broker whose light queue does not have exactly the messages of its queue 0. If the log
/// `turns_over`, it may lack the oldest.
pub(super) fn differing_light_queues(
    nodes: &Nodes,
    replicas: &[Replica],
    history: &Arc<History>,
    turns_over: bool,
) -> Result<Vec<String>, BenchError> {
    let mut faults = Vec::new();
    for (index, replica) in replicas.iter().enumerate() {
        let (broker, history) = (nodes.at(NodeId::broker(index)), history.clone());
        let light = on_executor(None, move || async move { read_queue(broker, LIGHT_QUEUE, 0, &history).await })?;
        let parent = &replica.queues[0];
        let is_rest = light.end() == parent.end() && parent.ids.ends_with(&light.ids) && !light.ids.is_empty();
        if light != *parent && !(turns_over && is_rest) {
            let [light, parent] = [&light, parent].map(|queue| queue.start..queue.end());
            faults.push(format!("the light queue of broker {index} ({light:?}) differs from its queue 0 ({parent:?})"));
        }
    }
    Ok(faults)
}

async fn read_queue(broker: SocketAddr, topic: &str, queue: u32, history: &History) -> Result<Queue, BenchError> {
    read_queue_with(broker, topic, queue, |record| history.originals.check(record)).await
}

/// Reads a queue from its first offset. `identify` returns a record's id, or says how it differs from what was sent.
pub(super) async fn read_queue_with(
    broker: SocketAddr,
    topic: &str,
    queue: u32,
    identify: impl Fn(&Record<'_>) -> Result<u64, String>,
) -> Result<Queue, BenchError> {
    let caller = Caller::dial(broker).await?;
    let unread = Queue::new(queue, caller.min_offset(topic, queue).await?);
    let mut ledger = Ledger { retries: EMPTY_MAX, ..Ledger::default() };
    let read = ledger.read(&caller, topic, unread, identify).await?;
    caller.close().await;
    ledger.conclude(&format!("in {topic} at {broker}"))?;
    Ok(read)
}

/// Compares each broker's commit log with broker 0's up to offset `end`, and describes the first difference in each
/// segment.
pub(super) fn differing_logs(nodes: &Nodes, end: u64) -> Result<Vec<String>, BenchError> {
    let mut faults = Vec::new();
    let segment_bytes = nodes.setting().segment_bytes;
    for start in (nodes.log_start..end).step_by(segment_bytes as usize) {
        let bytes = (end - start).min(segment_bytes) as usize;
        let name = format!("commitlog/{start:020}");
        let read = |broker: usize| {
            let path = nodes.store(broker).join(&name);
            read_start(&path, bytes).map_err(BenchError::io(path.display().to_string()))
        };
        let first = read(0)?;
        for broker in 1..BROKERS {
            let other = read(broker)?;
            if first != other
                && let Some(at) = first.iter().zip(&other).position(|(a, b)| a != b)
            {
                faults.push(format!("the logs of brokers 0 and {broker} differ at {}", start + at as u64));
            }
        }
    }
    Ok(faults)
}

fn read_start(path: &Path, bytes: usize) -> io::Result<Vec<u8>> {
    let mut read = vec![0; bytes];
    File::open(path)?.read_exact_at(&mut read, 0)?;
    Ok(read)
}
