//! The cluster rig: injects faults into a group of three brokers, three controllers and two NameServers. Each node runs
//! in its own network namespace on this machine. Nodes are killed, paused, partitioned, slowed down and replaced, their
//! power is cut and their clocks are stepped. Producers and consumers record a history, which [`check`] verifies.
//! [`workloads`] exercise all other state, which [`judge`] verifies. Requires root and iproute2; some faults also need
//! mkfs.ext4 and loop devices, or a C compiler.
//!
//! [`flaws`] give one node a wrong file, setting, address or disk, and verify that it heals.
//!
//! With `--nodes`, the servers are three secured `uringmq node` processes on a [`site`] with names, and [`host_faults`]
//! close their ports and trouble their resolvers.
//!
//! The main thread injects the faults one at a time. The seed determines the brokers' [`layout`] and which faults
//! occur, but not the timing of their effects.
mod ageing;
mod args;
mod check;
mod client;
mod clocks;
mod damage;
mod disk;
mod dns;
mod elect;
mod flaws;
mod history;
mod host_faults;
mod judge;
mod layout;
mod nemesis;
mod net;
mod nodes;
mod operation;
mod payload;
mod power;
mod readback;
mod replace;
mod report;
mod restart;
mod rng;
mod secrets;
mod setup;
mod site;
mod starts;
mod tier;
mod turnover;
mod upgrade;
mod wait;
mod workloads;

use crate::model::ops::RETENTION_SEEDS_FROM;
use crate::starts::TIMER_WHEEL_BYTES;
use crate::unlisted;
pub(crate) use args::ClusterArgs;
use args::Nemesis;
use check::{Replica, Rules, check};
use client::{Controls, Plan, TOPIC};
use flaws::Trials;
use history::{ClusterState, Event, History};
use host_faults::HostKind;
use host_faults::trial::{HostTrials, judge_pause};
use layout::BROKERS;
use nemesis::{Fault, Kind};
use nodes::{NodeId, Nodes, Role};
use operation::{Action, Workload};
use payload::Originals;
use rng::SeededRng;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use uringmq_bench::on_executor;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::{mix, now_ms, query};
use uringmq_bench::support::process::catch_interrupts;
use wait::RECOVERY_TIMEOUT;
use workloads::Workloads;

/// Longest wait for a new master after a fault that should cause a failover.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for new topics and groups to reach the slaves. Without a state log, they copy them every 5 s.
const TABLES_COPIED: Duration = Duration::from_secs(11);
/// The clients count as finished once no message has been sent or consumed for this long.
const SILENCE_MS: i64 = 4000;

pub(crate) fn main(mut args: ClusterArgs) -> Result<(), BenchError> {
    args.check().map_err(BenchError::Process)?;
    catch_interrupts();
    let seed = args.seed.unwrap_or_else(|| RETENTION_SEEDS_FROM + fastrand::u64(..1_000_000));
    let count = if args.nodes { BROKERS } else { NodeId::initial_nodes().len() };
    println!("seed {seed}, {count} nodes below {}", args.dir.display());
    let _claim = setup::claim(&args.dir)?;
    let nodes = setup::prepare(&args, seed)?;
    let history = Arc::new(History::create(&args.dir.join(setup::HISTORY), Originals::new(args.size as usize))?);
    if !nodes.setting().layout.has_state_log(&args.set) {
        args.lacks_state_log = true;
        history.add(Event::Polling { window_ms: i64::from(args.window_secs) * 1000 });
    }
    args.log_bytes_max = nodes.setting().layout.log_bytes_max(&args.set);
    let mut run = Run::start(args, nodes, history)?;
    let workloads = run.begin()?;
    run.attempt(|run| run.faults(SeededRng(mix(seed))))?;
    run.wrong.extend(workloads.drain()?);
    let replicas = run.attempt(Run::end)?;
    let violations = run.judge(replicas, seed)?;
    println!("{violations} violations");
    if violations == 0 {
        return Ok(());
    }
    let history = run.args.dir.join(setup::HISTORY);
    Err(BenchError::Wrong(format!("{violations} violations with seed {seed}; the history: {}", history.display())))
}

struct Run {
    args: ClusterArgs,
    nodes: Nodes,
    history: Arc<History>,
    controls: Arc<Controls>,
    clients: Option<JoinHandle<Result<(), BenchError>>>,
    /// Violations detected outside the history, such as a node that exited unexpectedly.
    wrong: Vec<String>,
    trials: Trials,
    host_trials: HostTrials,
    replays: Vec<turnover::Replay>,
}

impl Run {
    /// Starts the nodes and the client thread. The clients only poll controllers and routes until `begin` is called.
    fn start(args: ClusterArgs, mut nodes: Nodes, history: Arc<History>) -> Result<Run, BenchError> {
        for id in nodes.current() {
            nodes.start(id)?;
        }
        let controls = Arc::new(Controls::default());
        let plan = Plan {
            brokers: nodes.addresses(Role::Broker),
            advertised: NodeId::all(Role::Broker).map(|id| nodes.advertised(id)).collect(),
            controllers: nodes.addresses(Role::Controller),
            namesrvs: nodes.addresses(Role::Namesrv),
            queues: args.queues,
            producers: args.producers,
            has_light_queues: nodes.setting().layout.has_light_queues(&args.set),
            pause: Duration::from_millis(args.pause_ms),
        };
        let (of_clients, to_clients) = (history.clone(), controls.clone());
        let clients = thread::spawn(move || on_executor(None, move || client::run(plan, of_clients, to_clients)));
        Ok(Run {
            args,
            nodes,
            history,
            controls,
            clients: Some(clients),
            wrong: Vec::new(),
            trials: Trials::default(),
            host_trials: HostTrials::default(),
            replays: Vec::new(),
        })
    }

    /// Polls the cluster state until `good` holds. Returns `Ok(false)` on timeout, and an error if the run is
    /// interrupted.
    fn wait(&self, most: Duration, good: impl Fn(&ClusterState) -> bool) -> Result<bool, BenchError> {
        wait::until(most, || good(&self.history.live()))
    }

    /// Runs one phase. A violation ends the phase with `None` but does not abort the run, because the history may
    /// explain it.
    fn attempt<T>(&mut self, phase: impl FnOnce(&mut Run) -> Result<T, BenchError>) -> Result<Option<T>, BenchError> {
        match phase(self) {
            Err(error @ (BenchError::Wrong(_) | BenchError::Refused { .. } | BenchError::Call(_))) => {
                self.wrong.push(format!("{error}; {:?}; exited: {:?}", self.history.live(), self.nodes.exited()));
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// Waits until all brokers are in sync, creates the topic and the consumer group, and starts the load.
    fn begin(&mut self) -> Result<Workloads, BenchError> {
        let is_whole = |live: &ClusterState| live.in_sync == BROKERS && live.master.is_some();
        let is_in_time = self.wait(RECOVERY_TIMEOUT, |live| is_whole(live) || !self.nodes.exited().is_empty())?;
        if let Some(id) = self.nodes.exited().pop() {
            let log = fs::read_to_string(self.nodes.dir(id).with_extension("log")).unwrap_or_default();
            return Err(BenchError::Process(format!("{id} exited at its start:\n{}", log.trim_end())));
        }
        if !is_in_time {
            return Err(BenchError::Process(format!("brokers did not get in sync: {:?}", self.history.live())));
        }
        let queues = self.args.queues;
        let master = self.nodes.at(NodeId::broker(self.history.live().master.unwrap_or_default()));
        query(master, async move |caller| {
            caller.create_topic(TOPIC, queues).await?;
            caller.create_group().await
        })?;
        if self.args.log_bytes_max.is_some() {
            turnover::reserve_topic(master, queues)?;
        }
        self.age_stores(master)?;
        let brokers = NodeId::all(Role::Broker).map(|id| self.nodes.at(id)).collect();
        let selected = self.args.workloads();
        let pause = Duration::from_millis(self.args.state_pause_ms);
        println!("state that is checked besides messages: {selected:?}");
        let workloads = Workloads::start(&selected, brokers, self.history.clone(), pause);
        wait::sleep(TABLES_COPIED)?;
        // A timeout is ignored here, because `judge` reports any action that never succeeded.
        let is_covered = |of: &Workload| of.actions().iter().all(|action| self.history.has_succeeded(*of, *action, 0));
        wait::until(RECOVERY_TIMEOUT, || selected.iter().all(is_covered))?;
        self.controls.produce.store(true, Ordering::Relaxed);
        self.controls.consume.store(true, Ordering::Relaxed);
        if !self.wait(RECOVERY_TIMEOUT, |live| live.acknowledged.is_some())? {
            return Err(BenchError::Process("timed out waiting for the first acknowledged send".to_owned()));
        }
        Ok(workloads)
    }

    /// Gives the stores their past, if the run has one, and sets the bound for the starts that follow.
    fn age_stores(&mut self, master: SocketAddr) -> Result<(), BenchError> {
        let is_aged = self.nodes.setting().layout.is_aged();
        let mut aged_to = 0;
        if is_aged || self.args.has_flaws() {
            aged_to = ageing::age(&mut self.nodes, master, &self.history)?;
            println!("aged stores: the log has expired up to {}, and is settled up to {aged_to}", self.nodes.log_start);
        }
        let mut verdicts = self.nodes.starts.verdicts();
        if self.args.lacks_state_log {
            // Without a state log, a former master that is elected again reads its whole timer wheel.
            verdicts.bound.allowance_bytes += TIMER_WHEEL_BYTES;
        }
        verdicts.bound.dedup_from = self.args.workloads().contains(&Workload::Resends).then_some(aged_to);
        Ok(())
    }

    /// Lets the group serve for `time`, and until every workload has both changed and observed its state.
    fn serve(&self, time: Duration) -> Result<(), BenchError> {
        let since_ms = now_ms();
        wait::sleep(time)?;
        for workload in self.args.workloads() {
            let has = |observed: bool| {
                let is_wanted =
                    |action: &&Action| observed == matches!(action, Action::Read | Action::Receive | Action::Check);
                workload
                    .actions()
                    .iter()
                    .filter(is_wanted)
                    .any(|action| self.history.has_succeeded(workload, *action, since_ms))
            };
            wait::require(&format!("progress of {workload:?}"), || has(true) && has(false))?;
        }
        Ok(())
    }

    /// Injects one fault after another until the time limit or the wanted count is reached, or the group fails to
    /// recover.
    fn faults(&mut self, mut rng: SeededRng) -> Result<(), BenchError> {
        if self.nodes.setting().old.is_some() {
            let master = self.history.live().master.unwrap_or_default();
            self.inject(&Fault::choose(&mut rng, Kind::RollingUpgrade, master, true))?;
        }
        let end = Instant::now() + Duration::from_secs(self.args.seconds);
        let kinds = self.args.nemesis.clone();
        let mut round = 0;
        while match (self.args.faults, self.args.failovers) {
            (Some(wanted), _) => round < wanted,
            (None, Some(wanted)) => Instant::now() < end && self.history.live().failovers < wanted,
            (None, None) => Instant::now() < end || round < kinds.len(),
        } {
            let nemesis = kinds[round % kinds.len()];
            match nemesis {
                Nemesis::Passing(_) | Nemesis::Host(_) => self.serve(Duration::from_millis(1000 + rng.below(2000)))?,
                // The group has served throughout the last trial. Waiting for the slowest workload would double a run.
                Nemesis::Flaw(_) => wait::sleep(Duration::from_secs(1))?,
            }
            wait::require("a master", || self.history.live().master.is_some())?;
            let Some(master) = self.history.live().master else { continue };
            // The first round targets the master, so that even a short run hits the master with every kind of fault.
            let masters_only = self.args.failovers.is_some() || round < kinds.len();
            round += 1;
            self.nodes.starts.verdicts().damaged = None;
            match nemesis {
                Nemesis::Passing(kind) => {
                    let mut fault = Fault::choose(&mut rng, kind, master, masters_only);
                    fault.target = self.nodes.successor(fault.target);
                    self.inject(&fault)?;
                }
                Nemesis::Flaw(flaw) => self.trials.run(flaw, &mut self.nodes, &self.history, rng.fork())?,
                Nemesis::Host(kind) => self.try_host(kind, rng.fork())?,
            }
        }
        if round == 0 && self.nodes.setting().old.is_none() {
            return Err(BenchError::Process(
                "no fault was injected: raise --faults, --failovers or --seconds".to_owned(),
            ));
        }
        let failovers = self.history.live().failovers;
        if let Some(wanted) = self.args.failovers.filter(|wanted| failovers < *wanted) {
            println!("not tested, because the run ended first: {} of {wanted} failovers", wanted - failovers);
        }
        for kind in kinds.iter().skip(round).filter(|kind| !kinds[..round].contains(kind)) {
            println!("not tested, because the run ended first: {}", kind.word());
        }
        Ok(())
    }

    fn try_host(&mut self, kind: HostKind, rng: SeededRng) -> Result<(), BenchError> {
        if kind == HostKind::Busy {
            return self.host_trials.run_busy(&self.nodes, &self.history, Duration::from_secs(self.args.seconds));
        }
        let choices = host_faults::Choices { ports: &self.args.ports, victims: &self.args.victims };
        self.host_trials.run(kind, &choices, &mut self.nodes, &self.history, rng)
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), BenchError> {
        let before = self.history.live();
        let broker = (fault.target.role == Role::Broker).then_some(fault.target.index);
        let at_ms = now_ms();
        self.history.add(Event::Fault {
            at_ms,
            kind: fault.kind.word(),
            what: fault.to_string(),
            broker,
            of_master: fault.of_master,
            impact: fault.kind.impact(),
        });
        let named = |error| match error {
            BenchError::Wrong(why) => BenchError::Wrong(format!("{fault}: {why}")),
            other => other,
        };
        fault.begin(&mut self.nodes, &self.history).map_err(named)?;
        let other =
            |live: &ClusterState| live.acknowledged.is_some_and(|(at, by)| at >= at_ms && Some(by) != before.master);
        let outcome = if !fault.of_master {
            "no new master awaited".to_owned()
        } else if self.wait(FAILOVER_TIMEOUT, other)? {
            format!("a new master acknowledged after {} ms", now_ms() - at_ms)
        } else {
            self.wrong.push(format!("no new master acknowledged a send within {FAILOVER_TIMEOUT:?} of: {fault}"));
            "no new master".to_owned()
        };
        wait::sleep(fault.hold)?;
        fault.heal(&mut self.nodes)?;
        for id in self.nodes.exited() {
            self.wrong.push(format!("{id} exited unexpectedly during or after: {fault}"));
            self.nodes.start(id)?;
        }
        let healed_ms = now_ms();
        let most = wait::join_timeout(&self.history, fault.leaves_empty_replica());
        let recovered = wait::recovered_within(most, &self.history);
        let took_ms = now_ms() - healed_ms;
        self.history.add(Event::Healed { at_ms: now_ms(), took_ms: recovered.is_ok().then_some(took_ms) });
        if self.args.nodes {
            self.wrong.extend(judge_pause(self.history.longest_outage_ms(at_ms)).map(|why| format!("{fault}: {why}")));
        }
        recovered.map_err(named)?;
        let live = self.history.live();
        println!(
            "{:>4} failovers, {:>8} sends: {fault}: {outcome}; whole {took_ms} ms after the healing, epoch {}",
            live.failovers, live.sent, live.epoch
        );
        Ok(())
    }

    /// Stops the producers, waits for the consumers to drain their queues, and reads the final state of every replica.
    fn end(&mut self) -> Result<Vec<Replica>, BenchError> {
        self.wrong.extend(self.nodes.exited().iter().map(|id| format!("{id} exited unexpectedly")));
        wait::sleep(Duration::from_secs(2))?;
        self.controls.produce.store(false, Ordering::Relaxed);
        let silent = |live: &ClusterState| now_ms() - live.active_ms > SILENCE_MS;
        if !self.wait(RECOVERY_TIMEOUT, silent)? {
            return Err(BenchError::Wrong("the consumers did not reach the end of their queues".to_owned()));
        }
        self.end_clients()?;
        if let Some(bytes_max) = self.args.log_bytes_max {
            turnover::await_kept(&self.nodes, self.args.queues, wait::join_timeout(&self.history, true))?;
            self.nodes.log_start = turnover::check_logs(&self.nodes, readback::settled(&self.nodes)?, bytes_max)?;
            self.replays = turnover::replay(&self.nodes, &self.args.workloads())?;
        }
        for broker in 0..BROKERS {
            self.wrong.extend(secrets::leaks(&self.nodes.store(broker))?);
            self.wrong.extend(unlisted::files(&self.nodes.store(broker))?);
        }
        let end = readback::settled(&self.nodes)?;
        let replicas = readback::replicas(&self.nodes, self.args.queues, self.history.clone())?;
        if self.nodes.setting().layout.has_light_queues(&self.args.set) {
            let turns_over = self.args.log_bytes_max.is_some();
            self.wrong.extend(readback::differing_light_queues(&self.nodes, &replicas, &self.history, turns_over)?);
        }
        // The files are read last, because with `asyncFlushAck=MEMORY` they follow the end that a broker reports.
        self.wrong.extend(readback::differing_logs(&self.nodes, end)?);
        if self.nodes.setting().layout.has_tier(&self.args.set) {
            let live = self.history.live();
            let master = self.nodes.at(NodeId::broker(live.master.unwrap_or_default()));
            self.attempt(|_| tier::check(master, end))?;
        }
        Ok(replicas)
    }

    /// Prints the report and returns the number of violations. `replicas` is `None` if their state could not be read.
    fn judge(&mut self, replicas: Option<Vec<Replica>>, seed: u64) -> Result<u64, BenchError> {
        self.end_clients()?;
        let events = self.history.finish()?;
        let window_ms = i64::from(self.args.window_secs) * 1000;
        let rules = Rules { nothing_lost: !self.args.asynchronous, window_ms, log_start: self.nodes.log_start as i64 };
        report::print_failovers(&events, seed);
        self.trials.print();
        self.wrong.splice(..0, self.trials.violations.drain(..));
        self.host_trials.print();
        self.wrong.splice(..0, self.host_trials.violations.drain(..));
        if !self.args.nodes {
            println!("{}", self.nodes.starts.verdicts().tally);
        }
        self.wrong.append(&mut self.nodes.starts.verdicts().violations);
        self.wrong.extend(self.replays.iter().filter_map(|replay| replay.violation(&events)));
        let mut all = self.wrong.clone();
        for workload in self.args.workloads() {
            let findings = judge::judge(&events, workload);
            report::print_state(workload, &findings);
            all.extend(findings.violations);
        }
        let mut count = all.len() as u64;
        if let Some(replicas) = replicas {
            let verdict = check(&events, &replicas, self.history.live().master.unwrap_or_default(), &rules);
            report::print_messages(&events, &verdict);
            count += verdict.ledger.violations;
            all.extend(verdict.ledger.reports);
        }
        self.wrong.iter().for_each(|text| println!("VIOLATION: {text}"));
        let path = self.args.dir.join("violations.txt");
        fs::write(&path, all.join("\n")).map_err(BenchError::io(path.display().to_string()))?;
        Ok(count)
    }

    fn end_clients(&mut self) -> Result<(), BenchError> {
        self.controls.end.store(true, Ordering::Relaxed);
        match self.clients.take().map(JoinHandle::join) {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) => Err(BenchError::Process("the clients' thread panicked".to_owned())),
            None => Ok(()),
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.end_clients(); // Any client error was already reported, or the run is failing with another error.
    }
}
