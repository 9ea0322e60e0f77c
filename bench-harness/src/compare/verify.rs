//! Verifies after a timed send load that every acknowledged message is stored.
use crate::load::pull::{Drain, drain_all};
use crate::on_executor;
use crate::runner::job::Job;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, PullRequest, mix};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_proto::message::{prop, property};
use uringmq_runtime::Timer;

/// Number of keys queried after each timed send load. `LAG_MAX` is how long the consume queues and the index may lag
/// behind the log.
const KEYS_QUERIED: u64 = 100;
const LAG_MAX: Duration = Duration::from_secs(120);

/// Verifies that the topic has at least as many new records as were acknowledged, that their CRCs and offsets are
/// correct, and that a sample can be found by key. `earlier` holds the ends of its queues before the job.
pub(super) fn check(broker: SocketAddr, job: &Job, acknowledged: u64, earlier: &[i64]) -> Result<(), BenchError> {
    let (topic, queues) = (job.topic.clone(), job.load.queues);
    // All queues are read from one offset, so the drain also returns some earlier messages.
    let from = earlier.iter().copied().min();
    let read_again = earlier.iter().map(|end| end - from.unwrap_or(0)).sum::<i64>() as u64;
    let in_all = earlier.iter().sum::<i64>() as u64 + acknowledged;
    let drain =
        Drain { topic: topic.clone(), queues: 0..queues, conns: 8, max_msgs: 32, from, follow: None, check: true };
    on_executor(None, move || async move {
        wait_for_queues(broker, &topic, queues, in_all).await?;
        let (tally, _) = drain_all(broker, &drain, |_, _| ()).await?;
        let found = tally.msgs.saturating_sub(read_again);
        if found < acknowledged {
            return Err(BenchError::Wrong(format!("{topic}: {acknowledged} acknowledged, {found} found")));
        }
        let caller = Caller::dial(broker).await?;
        let deadline = Instant::now() + LAG_MAX;
        for n in 0..KEYS_QUERIED {
            let key = some_key(&caller, &topic, queues, n).await?;
            while !caller.knows_key(&topic, &key).await? {
                if Instant::now() > deadline {
                    return Err(BenchError::Wrong(format!("{topic}: message {key} is not found by its key")));
                }
                Timer::new(Duration::from_millis(100)).await;
            }
        }
        caller.close().await;
        Ok(())
    })
}

/// Waits until the queues hold `messages` in total. A timeout is no error, because the following drain reports missing
/// messages.
async fn wait_for_queues(broker: SocketAddr, topic: &str, queues: u32, messages: u64) -> Result<(), BenchError> {
    let caller = Caller::dial(broker).await?;
    let deadline = Instant::now() + LAG_MAX;
    loop {
        let mut there = 0;
        for queue in 0..queues {
            there += caller.max_offset(topic, queue).await? - caller.min_offset(topic, queue).await?;
        }
        if there as u64 >= messages || Instant::now() > deadline {
            caller.close().await;
            return Ok(());
        }
        Timer::new(Duration::from_millis(100)).await;
    }
}

/// Returns the `UNIQ_KEY` of a pseudo-random message, selected by `n`.
async fn some_key(caller: &Caller, topic: &str, queues: u32, n: u64) -> Result<String, BenchError> {
    let queue = (n % u64::from(queues)) as u32;
    let max = caller.max_offset(topic, queue).await?;
    let offset = (mix(n) % max.max(1) as u64) as i64;
    let pulled = caller.pull(topic, &PullRequest { queue, offset, max_msgs: 1, hold: false }).await?;
    let record = pulled.records(true).next().and_then(Result::ok);
    let key = record.and_then(|record| property(record.properties, prop::UNIQ_KEY).map(str::to_owned));
    key.ok_or_else(|| BenchError::Wrong(format!("{topic}: no message with a key at offset {offset} of queue {queue}")))
}
