//! Follows a node to which the cluster rig has given a flaw, such as a damaged file, and counts the outcomes.
//!
//! Such a *trial* has four outcomes. The node has *healed* by itself, has *reported* a problem, or has *exited* with an
//! error that names the cause. Anything else is a violation, and so is a long outage of the group. Unless the node has
//! healed, the rig then replaces its store, as an operator would; a wrong setting is only taken back. The group is
//! *whole* again when all nodes are full members without a problem, and the brokers' logs are equal.
use super::Flaw;
use super::audit::Audit;
use super::inject::{Injection, RETENTION_ACTS, copy_store};
use super::symptoms::{self, LogTail};
use crate::cluster::history::{Event, History, Impact};
use crate::cluster::layout::BROKERS;
use crate::cluster::nodes::{NodeId, Nodes, Role};
use crate::cluster::operation::time_of_day;
use crate::cluster::rng::SeededRng;
use crate::cluster::{elect, readback, replace, wait};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A node that still reports a problem after this long is replaced.
const REPORT_STANDS: Duration = Duration::from_secs(20);
/// The longest time that one flaw may leave the group without an acknowledged send.
const OUTAGE_MAX_MS: i64 = 30_000;

/// Why a node did not heal by itself.
enum Unhealed {
    Reported(String),
    Exited(String),
    Violation(String),
    /// The rig has failed, or was interrupted.
    Error(BenchError),
}

impl From<BenchError> for Unhealed {
    fn from(error: BenchError) -> Unhealed {
        match error {
            BenchError::Wrong(why) => Unhealed::Violation(why),
            other => Unhealed::Error(other),
        }
    }
}

#[derive(Default)]
pub(in crate::cluster) struct Trials {
    /// How often each flaw had each outcome.
    counts: BTreeMap<&'static str, BTreeMap<&'static str, u32>>,
    pub(in crate::cluster) violations: Vec<String>,
}

impl Trials {
    /// Injects one flaw. Fails if the group is not whole afterwards, even with the node replaced.
    pub(in crate::cluster) fn run(
        &mut self,
        flaw: Flaw,
        nodes: &mut Nodes,
        history: &History,
        rng: SeededRng,
    ) -> Result<(), BenchError> {
        let injection = Injection::choose(flaw, nodes, master(history), rng);
        let target = injection.target;
        let what = injection.what.clone();
        let at_ms = now_ms();
        let broker = (target.role == Role::Broker).then_some(target.index);
        history.add(Event::Fault { at_ms, kind: flaw.word(), what, broker, of_master: false, impact: Impact::Crash });
        if flaw.is_damage() {
            nodes.starts.verdicts().damaged = broker;
        }
        let mut trial = Trial { log: LogTail::of(nodes, target), injection, nodes, history };
        let mut result = trial.observe();
        if matches!(result, Err(Unhealed::Reported(_) | Unhealed::Exited(_))) {
            result = wait::served(history).map_err(Unhealed::from).and(result);
        }
        let outage_ms = history.longest_outage_ms(at_ms);
        if outage_ms > OUTAGE_MAX_MS && !matches!(result, Err(Unhealed::Violation(_) | Unhealed::Error(_))) {
            result = Err(Unhealed::Violation(format!("the group did not serve for {outage_ms} ms")));
        }
        let what = format!("{} {}", time_of_day(at_ms), trial.injection.what);
        let keeps_store = result.is_ok() || flaw == Flaw::ChangeSetting;
        let (outcome, why) = match result {
            Ok(()) => ("healed", String::new()),
            Err(Unhealed::Reported(why)) => ("reported", format!(": {why}")),
            Err(Unhealed::Exited(why)) => ("exited", format!(": {why}")),
            Err(Unhealed::Violation(why)) => {
                self.violations.push(format!("{what}: {why}"));
                let evidence = trial.nodes.dir(target).with_extension("faulty");
                copy_store(trial.nodes, target, &evidence)?;
                ("violated", format!(": {why}"))
            }
            Err(Unhealed::Error(error)) => return Err(error),
        };
        *self.counts.entry(flaw.word()).or_default().entry(outcome).or_default() += 1;
        let number = self.counts.values().flat_map(BTreeMap::values).sum::<u32>();
        let ended_ms = now_ms();
        println!("{number:>4} {what}: {outcome} after {} ms, outage {outage_ms} ms{why}", ended_ms - at_ms);
        let restored = trial.restore(keeps_store);
        history.add(Event::Healed { at_ms: now_ms(), took_ms: restored.is_ok().then(|| now_ms() - ended_ms) });
        restored.map_err(|unhealed| match unhealed {
            Unhealed::Error(error) => error,
            Unhealed::Reported(why) | Unhealed::Exited(why) | Unhealed::Violation(why) => {
                BenchError::Wrong(format!("{what}: after the operator's remedy: {why}"))
            }
        })
    }

    pub(in crate::cluster) fn print(&self) {
        for (flaw, outcomes) in &self.counts {
            let counts = Vec::from_iter(outcomes.iter().map(|(outcome, count)| format!("{count} {outcome}")));
            println!("{flaw}: {}", counts.join(", "));
        }
    }
}

fn master(history: &History) -> NodeId {
    NodeId::broker(history.live().master.unwrap_or_default())
}

/// An error after which [`Trial::retry`] tries again.
fn require(holds: bool, otherwise: &str) -> Result<(), BenchError> {
    if holds { Ok(()) } else { Err(BenchError::Process(otherwise.to_owned())) }
}

struct Trial<'a> {
    injection: Injection,
    log: LogTail,
    nodes: &'a mut Nodes,
    history: &'a History,
}

impl Trial<'_> {
    fn observe(&mut self) -> Result<(), Unhealed> {
        self.injection.apply(self.nodes, self.history)?;
        let target = self.injection.target;
        if target.role == Role::Controller {
            return self.rely_on_controller();
        }
        self.elect(target)?;
        if self.injection.flaw == Flaw::ChangeSetting {
            // The broker may report the line until `restore` removes it.
            wait::sleep(RETENTION_ACTS)?;
            return self.audit(target);
        }
        self.audit(target)?;
        if self.injection.flaw.harms_a_file() {
            // The audit reads no key index, so only the scrub can find damage there.
            self.retry(|| require(symptoms::has_scrubbed(self.nodes, target), "it has not scrubbed its files"))?;
        }
        self.await_whole()
    }

    /// Does what an operator would, and checks the group afterwards.
    fn restore(&mut self, keeps_store: bool) -> Result<(), Unhealed> {
        let target = self.injection.target;
        if keeps_store && self.injection.flaw != Flaw::ChangeSetting {
            return Ok(replace::forget_former_ids(self.nodes)?);
        }
        if self.nodes.is_running(target) {
            self.nodes.stop(&[target])?;
        }
        self.nodes.kill(target);
        match target.role {
            Role::Broker if keeps_store => self.nodes.configure(target).and_then(|()| self.nodes.start(target))?,
            Role::Broker => replace::broker(self.nodes, target)?,
            _ => replace::store(self.nodes, target)?,
        }
        self.log = LogTail::of(self.nodes, target);
        wait::served(self.history)?;
        self.await_whole()?;
        self.audit(master(self.history))
    }

    /// Asks for the election of `broker` until it acknowledges a send.
    fn elect(&self, broker: NodeId) -> Result<(), Unhealed> {
        let since_ms = now_ms();
        self.retry(|| {
            require(elect::request(self.nodes, broker), &format!("{broker} cannot be elected"))?;
            let serves = self.history.live().served_by(since_ms) == Some(broker.index);
            require(serves, &format!("{broker} is elected, but does not serve"))
        })
    }

    fn audit(&self, broker: NodeId) -> Result<(), Unhealed> {
        let mut audit = Audit::of(self.history);
        self.retry(|| audit.read(self.nodes.at(broker), self.history))
    }

    /// No request elects a controller. So once it has caught up, another one stops, the leader if possible, and the
    /// next election of a broker depends on it.
    fn rely_on_controller(&mut self) -> Result<(), Unhealed> {
        let slave = || NodeId::broker((master(self.history).index + 1) % BROKERS);
        // Without a new entry, the leader would report what the controller had before the fault.
        self.elect(slave())?;
        self.await_whole()?;
        let others = self.nodes.members.clone().map(NodeId::controller).filter(|id| *id != self.injection.target);
        let members = elect::controllers(self.nodes);
        let leads = |id: &NodeId| members.iter().any(|one| one.leader && one.address == self.nodes.at(*id).to_string());
        let other = others.max_by_key(leads).expect("a run has three controllers");
        self.nodes.stop(&[other])?;
        let elected = self.elect(slave());
        self.nodes.start(other)?;
        elected?;
        self.await_whole()
    }

    /// Waits until every node is a full member without a problem, and the brokers have identical logs.
    fn await_whole(&self) -> Result<(), Unhealed> {
        let since_ms = now_ms();
        let end = self.history.live().acknowledged_phy;
        self.retry(|| {
            require(self.history.live().served_by(since_ms).is_some(), "the group does not serve")?;
            let members = elect::controllers(self.nodes);
            let current = members.iter().filter(|one| one.votes && one.responds && one.entries_behind == 0);
            require(current.count() == self.nodes.members.len(), &format!("a controller is behind: {members:?}"))?;
            for broker in NodeId::all(Role::Broker) {
                require(elect::is_member(self.nodes, broker), &format!("{broker} is not in the SyncStateSet"))?;
                let problems = symptoms::problems(self.nodes, broker);
                require(problems.as_ref().is_some_and(Vec::is_empty), &format!("{broker} reports {problems:?}"))?;
            }
            let differences = readback::differing_logs(self.nodes, end)?;
            require(differences.is_empty(), &differences.join("; "))
        })
    }

    /// Repeats `step` until it succeeds or finds a violation, or the flawed node says why it cannot heal.
    fn retry(&self, mut step: impl FnMut() -> Result<(), BenchError>) -> Result<(), Unhealed> {
        let begun = Instant::now();
        loop {
            self.check_exits()?;
            let obstacle = match step() {
                Ok(()) => return Ok(()),
                Err(BenchError::Wrong(why)) => return Err(Unhealed::Violation(why)),
                Err(obstacle) => obstacle,
            };
            if self.history.live().served_by(now_ms() - OUTAGE_MAX_MS).is_none() {
                return Err(Unhealed::Violation(format!(
                    "the group has not served for {OUTAGE_MAX_MS} ms: {obstacle}"
                )));
            }
            if begun.elapsed() > REPORT_STANDS
                && let Some(report) = self.report()
            {
                return Err(Unhealed::Reported(report));
            }
            if begun.elapsed() > wait::RECOVERY_TIMEOUT {
                return Err(Unhealed::Violation(format!("it neither healed nor said why: {obstacle}")));
            }
            wait::sleep(POLL_INTERVAL)?;
        }
    }

    fn check_exits(&self) -> Result<(), Unhealed> {
        let exited = self.nodes.exited();
        if let Some(other) = exited.iter().find(|id| **id != self.injection.target) {
            return Err(Unhealed::Violation(format!("{other} has exited")));
        }
        if exited.is_empty() {
            return Ok(());
        }
        let cause = symptoms::cause_of_exit(&self.log.text(), &self.injection.clues);
        Err(cause.map_or_else(Unhealed::Violation, Unhealed::Exited))
    }

    fn report(&self) -> Option<String> {
        let broker = Some(self.injection.target).filter(|target| target.role == Role::Broker)?;
        match symptoms::problems(self.nodes, broker) {
            Some(problems) => (!problems.is_empty()).then(|| problems.join("; ")),
            None => self.log.finding(),
        }
    }
}
