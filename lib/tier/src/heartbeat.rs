//! Shows in the bucket that the writer runs, even while it has nothing to commit. An observer only looks for a change,
//! so no clocks are compared. Fencing does not depend on it.
//!
//! A master that is about to claim the tier, or a restore, calls [`is_writer_running`] so as not to displace a running
//! master by mistake.
//!
//! Each beat is a new version in a bucket with versioning, so an idle writer beats at half the rate. It cannot go lower:
//! an observer that caps the stated interval at 5 s takes 15 s of silence for a stop.
use crate::bucket::Bucket;
use crate::error::{Result, TierError};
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
/// A writer is idle after this many beats without an upload.
const IDLE_BEATS: u32 = 2 * BEATS_PER_PERIOD;
/// An idle writer's interval is this many times longer. It must be less than `MISSED_MAX`, because an observer may still
/// go by the shorter interval.
const IDLE_FACTOR: u32 = 2;
const FINDING: &str = "tierHeartbeat";
/// The finding appears when this many beats in a row have failed.
const FAILURES_MIN: u32 = 2 * BEATS_PER_PERIOD;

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

/// Chooses the time until the next beat.
#[derive(Default)]
struct Pace {
    log_end: u64,
    /// The beats since the tier's `log_end` last moved.
    quiet_beats: u32,
}

impl Pace {
    fn next_interval(&mut self, period: Duration, log_end: u64) -> Duration {
        self.quiet_beats = if log_end == self.log_end { self.quiet_beats.saturating_add(1) } else { 0 };
        self.log_end = log_end;
        interval_of(period) * if self.quiet_beats >= IDLE_BEATS { IDLE_FACTOR } else { 1 }
    }
}

/// The number of beats in a row that have failed.
#[derive(Default)]
struct Failures(u32);

impl Failures {
    fn add(&mut self, host: &dyn Host, error: &TierError) {
        self.0 = self.0.saturating_add(1);
        if self.0 == FAILURES_MIN {
            let text = format!(
                "The master cannot write its heartbeat, so a restore or a clone may take it for stopped: {error}. If \
                 the bucket has versioning, expire the old versions of the object `{OBJECT}`."
            );
            host.report(FINDING, Some(text));
        }
    }

    fn clear(&mut self, host: &dyn Host) {
        if self.0 >= FAILURES_MIN {
            host.report(FINDING, None);
        }
        self.0 = 0;
    }
}

/// A master's task. It is apart from the uploads, because those can take long.
pub(crate) async fn send(replica: Arc<Replica>, host: Arc<dyn Host>) {
    let mut pace = Pace::default();
    let mut failures = Failures::default();
    for count in (1..=BEATS_PER_PERIOD).cycle() {
        while !replica.is_writer.load(Ordering::Relaxed) {
            failures.clear(&*host);
            sleep(INTERVAL_MIN).await;
        }
        let Ok(progress) = host.progress().await else { return };
        let interval = pace.next_interval(progress.period, replica.state().log_end);
        // The time of the requests does not add to the interval.
        let next_beat = sleep(interval);
        let beat = Beat { nonce: fastrand::u64(..), interval };
        match replica.bucket().replace(OBJECT, section::seal_value(&beat).into()).await {
            // A failure of the uploads too is an outage, which the tier's status shows.
            Err(error) if !replica.has_problem() => failures.add(&*host, &error),
            _ => failures.clear(&*host),
        }
        // An idle writer learns only from this that it has been fenced.
        if count == BEATS_PER_PERIOD
            && let Err(error) = replica.refresh().await
        {
            debug!(%error, "failed to check whether this master still has the tier's claim");
        }
        next_beat.await;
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
    let interval = first.beat.map_or(interval_of(period), |beat| beat.interval.min(INTERVAL_MAX * IDLE_FACTOR));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::rig::{Rig, until};
    use crate::tests::unreliable::Fault;

    const DEFAULT_PERIOD: Duration = Duration::from_secs(30);

    fn beating_master() -> Rig {
        let rig = Rig::master();
        rig.tier.threads.spawn(send(rig.tier.replica.clone(), rig.broker.clone()));
        rig
    }

    #[test]
    fn the_interval_doubles_after_a_minute_without_an_upload() {
        let mut pace = Pace::default();
        let seconds = Vec::from_iter((0..1000).map(|_| pace.next_interval(DEFAULT_PERIOD, 7).as_secs()));
        assert_eq!((&seconds[..12], &seconds[12..]), (&[5; 12][..], &[10; 988][..]));
        assert_eq!(pace.next_interval(DEFAULT_PERIOD, 8).as_secs(), 5);
    }

    #[test]
    fn an_observer_that_expects_the_busy_interval_sees_an_idle_writer() {
        for period in [0, 200, 18_000, 30_000, 3_600_000].map(Duration::from_millis) {
            let mut pace = Pace::default();
            let longest = (0..1000).map(|_| pace.next_interval(period, 0)).max().unwrap();
            assert!(longest < interval_of(period) * MISSED_MAX && longest < Duration::from_secs(15), "{period:?}");
        }
    }

    #[test]
    fn an_idle_writer_states_its_longer_interval_and_counts_as_running() {
        let rig = beating_master();
        let replica = &rig.tier.replica;
        let stated =
            || Some(rig.tier.threads.block_on(activity(replica.bucket(), &replica.state())).ok()?.beat?.interval);
        until("the idle interval", || stated() == Some(Duration::from_secs(1)));
        let state = replica.state();
        assert!(
            rig.tier.threads.block_on(is_writer_running(replica.bucket(), &state, Duration::ZERO, &mut None)).unwrap()
        );
    }

    #[test]
    fn a_lasting_failure_is_a_finding_until_a_beat_succeeds() {
        let rig = beating_master();
        rig.store.set(Fault::RefusesHeartbeats);
        until("the finding", || rig.broker.log().faults.get(FINDING).is_some_and(|text| text.contains("injected")));
        rig.store.set(Fault::None);
        until("its end", || !rig.broker.log().faults.contains_key(FINDING));
    }
}
