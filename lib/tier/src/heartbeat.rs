//! Shows in the bucket that the writer runs, even while it has nothing to commit. An observer only looks for a change,
//! so no clocks are compared. Fencing does not depend on it.
//!
//! A master that is about to claim the tier, or a restore, calls [`is_writer_running`] so as not to displace a running
//! master by mistake.
use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::section;
use crate::host::Host;
use crate::manifest::commits;
use crate::manifest::state::State;
use crate::replica::Replica;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{debug, info};

const OBJECT: &str = "alive";
const BEATS_PER_PERIOD: u32 = 6;
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// A writer counts as stopped after it has missed this many heartbeats.
const MISSED_MAX: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Beat {
    nonce: u64,
    interval: Duration,
}

/// What a running writer changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Activity {
    commit: Option<u64>,
    beat: Option<Beat>,
}

fn interval_of(period: Duration) -> Duration {
    (period / BEATS_PER_PERIOD).clamp(INTERVAL_MIN, INTERVAL_MAX)
}

/// A master's task. It is apart from the uploads, because those can take long.
pub(crate) async fn send(replica: Arc<Replica>, host: Arc<dyn Host>) {
    for count in (1..=BEATS_PER_PERIOD).cycle() {
        while !replica.is_writer.load(Ordering::Relaxed) {
            sleep(INTERVAL_MIN).await;
        }
        let Ok(progress) = host.progress().await else { return };
        let beat = Beat { nonce: fastrand::u64(..), interval: interval_of(progress.period) };
        let mut outcome = replica.bucket().replace(OBJECT, section::seal_value(&beat).into()).await;
        if count == BEATS_PER_PERIOD {
            // An idle writer learns only from this that it has been fenced.
            outcome = outcome.and(replica.refresh().await);
        }
        if let Err(error) = outcome {
            debug!(%error, "failed to write the tier's heartbeat");
        }
        sleep(beat.interval).await;
    }
}

async fn activity(bucket: &Bucket, known: &State) -> Result<Activity> {
    let commit = commits::numbers(bucket, commits::COMMITS, known.number).await?.pop();
    let beat = match bucket.get(OBJECT).await {
        Err(error) if error.is_loss() => None,
        stored => section::open(&stored?).and_then(|raw| section::parse(&raw)).ok(),
    };
    Ok(Activity { commit, beat })
}

/// Watches the bucket, and returns whether its writer runs. `period` is the caller's time between two rounds.
/// `silence` keeps the last result, which holds until the bucket changes.
pub(crate) async fn is_writer_running(
    bucket: &Bucket,
    known: &State,
    period: Duration,
    silence: &mut Option<Activity>,
) -> Result<bool> {
    let first = activity(bucket, known).await?;
    let master = &known.claim.address;
    if master.is_empty() || *silence == Some(first) {
        return Ok(false);
    }
    let interval = first.beat.map_or(interval_of(period), |beat| beat.interval.min(INTERVAL_MAX));
    // A writer of format 1 has no heartbeat, so wait for its next round.
    let looks = if first.beat.is_some() { MISSED_MAX } else { BEATS_PER_PERIOD + 1 };
    info!(%master, wait = ?interval * (looks + 1), "checking that the tier's last master has stopped");
    // The last writes of a master that is stopping do not count.
    sleep(interval).await;
    let settled = activity(bucket, known).await?;
    for _ in 0..looks {
        sleep(interval).await;
        if activity(bucket, known).await? != settled {
            return Ok(true);
        }
    }
    *silence = Some(settled);
    Ok(false)
}
