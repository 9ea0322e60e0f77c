//! The main loop of the model rig: runs many operation sequences in parallel, shrinks those that fail, and prints the
//! results.
//!
//! A *job* is a thread that runs one sequence after another, each on a new broker. A run of a sequence has two layers
//! of result. The outer error means that the rig cannot go on; the inner one is a [`Failure`] of that sequence.
use super::counts::Counts;
use super::ops::{RETENTION_SEEDS_FROM, SHARDS, Sequence, shard_count};
use super::reference::Symptom;
use super::run::{self, Failure, Options, Outcome, Passed};
use super::subject::Subject;
use super::{generate, shrink};
use crate::starts::Tally;
use clap::Args;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use uringmq_bench::support::error::BenchError;
use uringmq_config::typed::Unit;

/// A sequence is rerun after a timeout, and counts as a failure after this many runs.
const ATTEMPTS: usize = 3;
/// The shorter timeout used while shrinking, enough on a machine that is not overloaded. The result is confirmed with
/// the full `--patience`.
const SHRINKING_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct Plan {
    /// The seed of the first sequence; the others count up from it. Those from 2000000000 on also draw aged stores,
    /// light queues and replicateState, and those from 4000000000 on retentions, limits and purges too [default: a
    /// random one of the last]
    #[arg(long)]
    seed: Option<u32>,
    /// Start new sequences for this long
    #[arg(long, default_value_t = 60, value_parser = Unit::SECONDS.within(0..=u32::MAX))]
    seconds: u32,
    /// Run exactly this many sequences, however long they take
    #[arg(long, conflicts_with = "seconds", value_parser = clap::value_parser!(u32).range(1..))]
    sequences: Option<u32>,
    /// The numbers of shards from which each start draws one
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = shard_count)]
    #[arg(default_values_t = SHARDS.to_vec())]
    shards: Vec<u32>,
    /// Give the topics a dedup.window, and add resent messages and reused ids to each sequence
    #[arg(long, conflicts_with = "replay")]
    resends: bool,
    /// Run this sequence, as a failure printed it, and show every step
    #[arg(long, value_name = "SEQUENCE", conflicts_with_all = ["seed", "seconds", "sequences", "shards"])]
    replay: Option<Sequence>,
    /// Go on with other seeds after a failure
    #[arg(long)]
    keep_going: bool,
    /// Seconds for shortening each failed sequence
    #[arg(long, default_value_t = 180, value_name = "SECONDS", value_parser = Unit::SECONDS.within(0..=u32::MAX))]
    shrink: u32,
    /// Seconds that a responsive broker may take for something that is due
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = Unit::SECONDS.within(0..=u32::MAX))]
    patience: u32,
}

/// Creates a new, empty broker under test for one parallel job. The job must have dropped its previous one.
pub(crate) type SubjectFactory<'a> = Box<dyn Fn() -> Result<Box<dyn Subject>, BenchError> + Sync + 'a>;

pub(crate) struct Campaign<'a> {
    plan: Plan,
    jobs: Vec<SubjectFactory<'a>>,
    /// How many runs were repeated after a timeout.
    pub(super) retries: AtomicUsize,
    starts: Mutex<Tally>,
    counts: Mutex<Counts>,
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

impl<'a> Campaign<'a> {
    pub(crate) fn new(plan: Plan, jobs: Vec<SubjectFactory<'a>>) -> Self {
        Campaign { plan, jobs, retries: AtomicUsize::new(0), starts: Mutex::default(), counts: Mutex::default() }
    }

    /// Runs a sequence, and starts over if a request times out.
    pub(super) fn judge(&self, factory: &SubjectFactory<'_>, sequence: &Sequence) -> Result<Outcome, BenchError> {
        let attempt = || run::run(&mut *factory()?, sequence, self.options(), &self.starts);
        for _ in 1..ATTEMPTS {
            match attempt()? {
                Err(Failure { fault, .. }) if fault.symptom == Symptom::TimedOut => {
                    println!("starting over after {fault}");
                    self.retries.fetch_add(1, Relaxed);
                }
                outcome => return Ok(outcome),
            }
        }
        attempt()
    }

    fn options(&self) -> Options {
        Options { patience: seconds(self.plan.patience), traces: self.plan.replay.is_some() }
    }

    /// Calls `work` with the indexes 0, 1, 2 and so on, on one thread per job. Each thread stops at its first `None`.
    /// Returns the results in index order.
    fn in_parallel<T: Send>(&self, work: impl Fn(&SubjectFactory<'_>, usize) -> Option<T> + Sync) -> Vec<T> {
        let next = AtomicUsize::new(0);
        let job = |factory| {
            let indexes = std::iter::repeat_with(|| next.fetch_add(1, Relaxed));
            Vec::from_iter(indexes.map_while(|index| Some((index, work(factory, index)?))))
        };
        let mut results = std::thread::scope(|scope| {
            let threads = Vec::from_iter(self.jobs.iter().map(|factory| scope.spawn(move || job(factory))));
            Vec::from_iter(threads.into_iter().flat_map(|thread| thread.join().expect("a job does not panic")))
        });
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    fn print_totals(&self) {
        println!("{}", self.starts.lock().expect("nobody panics holding it"));
        println!("{}", self.counts.lock().expect("nobody panics holding it"));
    }

    /// Adds a sequence that has passed to the totals, and returns the end of its line.
    fn tally(&self, passed: &Passed) -> String {
        self.counts.lock().expect("nobody panics holding it").absorb(&passed.counts);
        format!("passed, {} deliveries", passed.deliveries)
    }

    pub(crate) fn run(&self) -> Result<(), BenchError> {
        if let Some(sequence) = &self.plan.replay {
            let outcome = self.judge(&self.jobs[0], sequence)?.map(|passed| self.tally(&passed));
            self.print_totals();
            println!("{}", outcome.map_err(|failure| BenchError::Wrong(failure.fault.to_string()))?);
            return Ok(());
        }
        let (count, failures) = self.search()?;
        self.print_totals();
        let to_shorten = if self.plan.keep_going { failures.len() } else { 1 };
        for (seed, failure) in failures.iter().take(to_shorten) {
            let shortened = self.shorten(failure)?;
            let Failure { fault, sequence } = shortened.as_ref().unwrap_or(failure);
            println!("FAILED seed {seed}: {fault}\n  uringmq-rigs model --replay '{sequence}'");
        }
        println!("timeouts retried: {}", self.retries.load(Relaxed));
        println!("{} passed, {} failed", count - failures.len(), failures.len());
        if failures.is_empty() {
            Ok(())
        } else {
            Err(BenchError::Wrong("the broker differs from the model".to_owned()))
        }
    }

    /// Runs generated sequences. Returns how many ran, and the failures with their seeds.
    fn search(&self) -> Result<(usize, Vec<(u64, Failure)>), BenchError> {
        let plan = &self.plan;
        let begun = Instant::now();
        let is_over = AtomicBool::new(false);
        let first_seed = plan.seed.map_or_else(|| RETENTION_SEEDS_FROM + fastrand::u64(..1 << 28), u64::from);
        let sequence = if plan.resends { generate::sequence_with_resends } else { generate::sequence };
        let results = self.in_parallel(|factory, index| {
            let is_in_time = index == 0 || begun.elapsed() < seconds(plan.seconds);
            if is_over.load(Relaxed) || !plan.sequences.map_or(is_in_time, |count| index < count as usize) {
                return None;
            }
            let seed = first_seed + index as u64;
            let result = self.judge(factory, &sequence(seed, &plan.shards));
            match &result {
                Ok(Ok(passed)) => println!("seed {seed}: {}", self.tally(passed)),
                Ok(Err(failure)) => {
                    println!("seed {seed}: {}", failure.fault);
                    is_over.fetch_or(!plan.keep_going, Relaxed);
                }
                Err(_) => is_over.store(true, Relaxed),
            }
            Some(result.map(|outcome| outcome.err().map(|failure| (seed, failure))))
        });
        Ok((results.len(), results.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?))
    }

    /// A shorter sequence with the same symptom, if one is found in time.
    fn shorten(&self, failure: &Failure) -> Result<Option<Failure>, BenchError> {
        let begun = Instant::now();
        let options = self.options();
        let hasty = Options { patience: options.patience.min(SHRINKING_PATIENCE), ..options };
        let is_alike = |other: &Failure| other.fault.symptom == failure.fault.symptom;
        let trial = |factory: &SubjectFactory<'_>, sequence| {
            if begun.elapsed() >= seconds(self.plan.shrink) {
                return None;
            }
            match run::run(&mut *factory().ok()?, &sequence, hasty, &self.starts).ok()? {
                Err(other) if is_alike(&other) => Some(other.sequence),
                _ => None,
            }
        };
        let try_all =
            |all: &[Sequence]| self.in_parallel(|factory, index| Some(trial(factory, all.get(index)?.clone())));
        match shrink::shrink(failure.sequence.clone(), try_all) {
            same if same == failure.sequence => Ok(None),
            shorter => Ok(self.judge(&self.jobs[0], &shorter)?.err().filter(is_alike)),
        }
    }
}
