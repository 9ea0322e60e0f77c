//! The *workloads* of the cluster rig: clients that change and read every kind of broker state, each on its own thread.
//! They only record their observations, which `judge` checks afterwards.
mod groups;
mod inbox;
mod keys;
mod locks;
mod offsets;
mod pops;
mod requests;
mod resends;
mod retained;
mod session;
mod timers;
mod topics;
mod transactions;
mod users;

use super::history::History;
use super::operation::Workload;
use super::wait;
use crate::model::subject::DELAY_LEVEL_MS;
use keys::Keys;
use session::Session;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use uringmq_bench::support::error::BenchError;

/// Minimum duration of the final drain: long enough to see a wrong delivery of the last recalled timer or acknowledged
/// pop.
const DRAIN_MIN: Duration = Duration::from_secs(10);
const DRAIN_MAX: Duration = Duration::from_secs(60);

/// The lines of a broker's configuration that the workloads need. Automatic creation would hide a lost topic or group.
pub(super) fn settings() -> String {
    format!(
        "autoCreateTopicEnable=false\nautoCreateSubscriptionGroup=false\nrecallMessageEnable=true\n\
         messageDelayLevel={}s\ntransactionTimeOut=1000\ntransactionCheckInterval=1000\ntransactionCheckMax=100000\n\
         mappedFileSizeConsumeQueue=204800\nmappedFileSizeTimerLog=1048576\n",
        DELAY_LEVEL_MS / 1000
    )
}

/// The client of one workload. Each method uses one connection, and returns `None` as soon as a request fails.
trait Client {
    /// Creates the workload's topics and groups. Retried until it succeeds.
    fn prepare(&mut self, session: &mut Session) -> Option<()>;
    /// Starts new work.
    fn produce(&mut self, session: &mut Session) -> Option<()>;
    /// Completes and observes earlier work, and returns whether nothing is outstanding. Also called during the drain,
    /// after the last `produce`.
    fn collect(&mut self, session: &mut Session) -> Option<bool>;
}

fn client(workload: Workload) -> Box<dyn Client> {
    match workload {
        Workload::Topics => Box::new(Keys::new(topics::Topics)),
        Workload::Groups => Box::new(Keys::new(groups::Groups)),
        Workload::Users => Box::new(Keys::new(users::Users::default())),
        Workload::Offsets => Box::new(Keys::new(offsets::Offsets)),
        Workload::Modes => Box::new(Keys::new(groups::Modes)),
        Workload::Locks => Box::<locks::Locks>::default(),
        Workload::Timers => Box::<timers::Timers>::default(),
        Workload::NewTopicTimers => Box::<timers::NewTopicTimers>::default(),
        Workload::Delays => Box::<timers::Delays>::default(),
        Workload::Transactions => Box::<transactions::Transactions>::default(),
        Workload::Pops => Box::new(pops::Pops::new(false)),
        Workload::OrderedPops => Box::new(pops::Pops::new(true)),
        Workload::Resends => Box::<resends::Resends>::default(),
        Workload::Backlog => Box::new(retained::Backlog),
        Workload::Purges => Box::<retained::Purges>::default(),
    }
}

struct Shared {
    brokers: Vec<SocketAddr>,
    history: Arc<History>,
    /// Pause between two steps of a client.
    pause: Duration,
    /// Whether the log turns over, so that topics need `reserve.time` to keep the messages that the clients read.
    turns_over: bool,
    is_draining: AtomicBool,
    has_ended: AtomicBool,
}

/// The running clients. They end when this is dropped.
pub(super) struct Workloads {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<(), String>>>,
}

impl Workloads {
    pub(super) fn start(all: &[Workload], brokers: Vec<SocketAddr>, history: Arc<History>, pause: Duration) -> Self {
        let turns_over = all.contains(&Workload::Backlog);
        let shared = Arc::new(Shared {
            brokers,
            history,
            pause,
            turns_over,
            is_draining: false.into(),
            has_ended: false.into(),
        });
        let spawn = |&workload| {
            let shared = shared.clone();
            thread::spawn(move || run(workload, &shared))
        };
        Workloads { threads: all.iter().map(spawn).collect(), shared }
    }

    /// Stops new work, and lets the clients read all keys and receive all outstanding messages. Returns a violation for
    /// each client that did not finish.
    pub(super) fn drain(mut self) -> Result<Vec<String>, BenchError> {
        self.shared.is_draining.store(true, Ordering::Relaxed);
        wait::until(DRAIN_MAX, || self.threads.iter().all(JoinHandle::is_finished))?;
        Ok(self.end())
    }

    fn end(&mut self) -> Vec<String> {
        self.shared.has_ended.store(true, Ordering::Relaxed);
        let outcomes = self.threads.drain(..).map(|thread| thread.join());
        outcomes.filter_map(|outcome| outcome.unwrap_or_else(|_| Err("a workload panicked".to_owned())).err()).collect()
    }
}

impl Drop for Workloads {
    fn drop(&mut self) {
        self.end();
    }
}

fn run(workload: Workload, shared: &Arc<Shared>) -> Result<(), String> {
    let mut client = client(workload);
    let mut session = Session::new(workload, shared.clone());
    let mut is_prepared = false;
    let mut produced = Instant::now();
    while !shared.has_ended.load(Ordering::Relaxed) {
        thread::sleep(shared.pause);
        if session.connect().is_none() {
            continue;
        }
        if !is_prepared {
            is_prepared = session
                .put_topic_with(requests::SCRATCH, 1, None)
                .and_then(|()| client.prepare(&mut session))
                .is_some();
            continue;
        }
        let is_complete = client.collect(&mut session) == Some(true);
        if !shared.is_draining.load(Ordering::Relaxed) {
            client.produce(&mut session);
            produced = Instant::now();
        } else if is_complete && produced.elapsed() > DRAIN_MIN {
            return Ok(());
        }
    }
    Err(format!("{workload:?} did not complete within {DRAIN_MAX:?}; its last failure: {}", session.last_failure))
}
