//! The fault campaign: runs the store's production code on the simulated disk, crashes it at every I/O operation of
//! random scenarios, and checks the result against a model.
//!
//! Runs are numbered, and `seed_of` turns a run's number into its seed. `SEEDS=n` makes n runs instead of the fixed
//! ones, `MINUTES=n` as many as fit in that time, and `FROM=n` sets the first number. Every other seed acknowledges
//! from a ring, and one in four has several log directories.
//!
//! A failure prints the seed, not the number. For a number below 500,000, the number is the seed modulo 500,000. So
//! `FROM=21 SEEDS=1 ./test.sh campaign` replays the seed 1000021. `run::run(seed)` in a test replays any seed.
//!
//! [`kept`] is a second scenario, for kept files. Its seeds are the runs' numbers.
//!
//! Keep a seed that has found a bug as a new `replays_seed` test. Those tests and [`ONCE_FAILED`] all depend on the
//! order in which a scenario draws its random numbers. If that order changes, they run other scenarios, and may pass
//! without reaching their bugs.
mod judge;
mod kept;
mod machine;
mod model;
mod plan;
mod ring;
mod rot;
mod run;
mod seeded_bugs;

use crate::common::{number_in_env, seed_count};
use run::Totals;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

/// Number of seeds to run if `SEEDS` is not set. The regression seeds in [`ONCE_FAILED`] always run as well.
const FIXED: u64 = 20;
/// Regression seeds that run without extension files, light queues, interrupts and changes of settings. Do not add a
/// seed here: that would change its scenario.
const ONCE_FAILED: [u64; 7] = [1021, 1023, 1046, 1055, 1220, 1288, 3064];
/// Seeds from this value on acknowledge sends from the shared-memory ring.
const RING_SEEDS: u64 = 1_000_000;
/// Seeds that are at least this value, modulo [`RING_SEEDS`], spread the log over several directories.
const DIRS_SEEDS: u64 = 500_000;
/// Interval between progress lines during a long campaign.
const REPORT_EVERY: Duration = Duration::from_secs(60);

fn main_seeds() -> (u64, u64, Option<Duration>) {
    let from = number_in_env("FROM").unwrap_or(0);
    let time = number_in_env("MINUTES").map(|m| Duration::from_secs(m * 60));
    let count = seed_count(if time.is_some() { u64::MAX / 2 } else { FIXED });
    (from, from + count, time)
}

/// The seed of the run with this number, moved into the range of its kind of store. An odd number gets a ring. Of every
/// 16 numbers, the first 4 get several directories. The numbers below 16 are exempt, so the fixed runs have 16 seeds
/// with one directory and 4 with several.
fn seed_of(number: u64) -> u64 {
    let seed = if (16..DIRS_SEEDS).contains(&number) && number % 16 < 4 { DIRS_SEEDS + number } else { number };
    if seed.is_multiple_of(2) { seed } else { RING_SEEDS + seed }
}

/// Runs seeds on all cores until they, or the time, are used up.
fn campaign(seeds: impl Iterator<Item = u64> + Send, time: Option<Duration>, run: fn(u64) -> Totals) -> Totals {
    let seeds = Mutex::new(seeds);
    let began = Instant::now();
    let worker = |first: bool| {
        let mut totals = Totals::default();
        let mut reported = Instant::now();
        loop {
            if time.is_some_and(|time| began.elapsed() >= time) {
                return totals;
            }
            let Some(seed) = seeds.lock().unwrap().next() else { return totals };
            totals.add(run(seed));
            if first && reported.elapsed() >= REPORT_EVERY {
                reported = Instant::now();
                println!("after {} s, one core of several: {totals}", began.elapsed().as_secs());
            }
        }
    };
    let mut totals = Totals::default();
    thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..cores).map(|n| scope.spawn(move || worker(n == 0))).collect();
        for worker in workers {
            totals.add(worker.join().unwrap_or_else(|fault| std::panic::resume_unwind(fault)));
        }
    });
    println!("{totals}, in {} s", began.elapsed().as_secs());
    totals
}

#[test]
fn no_crash_loses_or_invents_anything() {
    campaign(ONCE_FAILED.into_iter(), None, run::run);
    let (from, to, time) = main_seeds();
    let totals = campaign((from..to).map(seed_of), time, run::run);
    assert!(totals.seeds > 0 && totals.crash_points > 100 * totals.seeds, "{totals}");
}

#[test]
fn no_crash_loses_a_kept_message_or_returns_a_released_one() {
    let (from, to, time) = main_seeds();
    let totals = campaign(from..to.min(DIRS_SEEDS), time, kept::run);
    assert!(totals.kept > 0 && totals.releases > 0 && totals.crash_points > 100 * totals.seeds, "{totals}");
    assert!(totals.merges > 0 || totals.seeds < FIXED, "{totals}");
}

/// Regression: a damaged queue file marks a message as expired although the log still has it.
#[test]
fn replays_seed_18_with_changed_settings() {
    run::run(18);
}

/// Regression: a recovery crashed between lowering the checkpoint and marking the store as running, and the next one
/// crashed too.
#[test]
fn replays_seed_60_with_changed_settings() {
    run::run(60);
}

/// Regression: index headers were written under a checkpoint that was not yet durable.
#[test]
fn replays_seed_61_with_changed_settings() {
    run::run(61);
}

/// Regression: a recovery crashed while it replaced the files of a queue whose records had all expired.
#[test]
fn replays_seed_2000001() {
    run::run(2_000_001);
}

/// Regression: recovery replaces the files of a fully expired queue and is killed before syncing them. The next
/// recovery must not assume that they are durable.
#[test]
fn replays_seed_1000113() {
    run::run(1_000_113);
}

/// Regression: the first block of the oldest segment was unreadable, in a log with several directories.
#[test]
fn replays_seed_500048() {
    run::run(500_048);
}

/// Regression: a recovery replaced the files of a queue whose only record was not synced, and then the power failed.
#[test]
fn replays_seed_500128() {
    run::run(500_128);
}

/// Regression: a power failure took all records of a queue. Recovery removed the queue's empty first file, and crashed
/// before it had removed the second.
#[test]
fn replays_seed_1500083() {
    run::run(1_500_083);
}
