//! Injects the faults of one host in `uringmq-rigs cluster --nodes`, and judges each: the group serves, `doctor` names
//! a closed port, and the node returns by itself. Lost messages are found by the checks at the end of the run.
use super::{Choices, Harm, HostKind, Victim, busy, choose, doctor, roles};
use crate::cluster::dns::Trouble;
use crate::cluster::history::{Event, History, Impact};
use crate::cluster::layout::BROKERS;
use crate::cluster::net::{Cut, HOST};
use crate::cluster::nodes::{NodeId, Nodes};
use crate::cluster::operation::time_of_day;
use crate::cluster::report::quantile;
use crate::cluster::rng::SeededRng;
use crate::cluster::{elect, site, wait};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;

/// With two sound nodes, a pause of sends this long is a violation.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// How long a port or a resolver stays faulty, at least. Harm can begin late, after one timeout has led to another.
const HOLD: Duration = Duration::from_secs(25);
/// The time that the group has to settle before `doctor` is asked, and the time in which that must then name the fault.
const DOCTOR_AFTER: Duration = Duration::from_secs(15);
const DOCTOR_WITHIN: Duration = Duration::from_secs(20);
/// How long the group serves before each fault, and without a host that is gone.
const CALM: Duration = Duration::from_secs(2);

/// Returns a violation if sends have paused for too long.
pub(in crate::cluster) fn judge_pause(pause_ms: i64) -> Option<String> {
    (pause_ms >= PAUSE_MAX.as_millis() as i64)
        .then(|| format!("no send was acknowledged for {pause_ms} ms, though two nodes were sound"))
}

#[derive(Default)]
pub(in crate::cluster) struct HostTrials {
    /// The longest pause of sends during each fault, by its kind and victim.
    pauses_ms: BTreeMap<(&'static str, Victim), Vec<i64>>,
    pub(in crate::cluster) violations: Vec<String>,
}

impl HostTrials {
    /// Runs one turn of `kind`. Fails if the group is not whole after a fault.
    pub(in crate::cluster) fn run(
        &mut self,
        kind: HostKind,
        choices: &Choices<'_>,
        nodes: &mut Nodes,
        history: &History,
        rng: SeededRng,
    ) -> Result<(), BenchError> {
        // A failure that is there without a fault could pass for the name of one.
        if self.pauses_ms.is_empty() {
            await_whole(nodes, history)?;
        }
        for (victim, harm) in choose(kind, self.pauses_of(kind.word()).len(), choices, rng) {
            wait::sleep(CALM)?;
            let host = roles::arrange(victim, nodes, history)?;
            self.inject(kind, victim, Trial { harm, host, nodes, history })?;
        }
        Ok(())
    }

    pub(in crate::cluster) fn run_busy(
        &mut self,
        nodes: &Nodes,
        history: &History,
        time: Duration,
    ) -> Result<(), BenchError> {
        let at_ms = now_ms();
        self.violations.extend(busy::run(nodes, history, time)?);
        let pause_ms = history.longest_outage_ms(at_ms);
        self.violations.extend(judge_pause(pause_ms));
        println!("{time:?} beside busy loops: sends paused for at most {pause_ms} ms");
        Ok(())
    }

    fn inject(&mut self, kind: HostKind, victim: Victim, mut trial: Trial<'_>) -> Result<(), BenchError> {
        let Trial { harm, host, history, .. } = trial;
        let (at_ms, before) = (now_ms(), history.live());
        let what = format!("mq{host}, the {victim}: {}", harm.describe(host));
        history.add(Event::Fault {
            at_ms,
            kind: kind.word(),
            what: what.clone(),
            broker: Some(host),
            of_master: harm == Harm::Silence && before.master == Some(host),
            impact: Impact::Crash,
        });
        trial.begin()?;
        let mut wrong = Vec::from_iter(trial.hold()?);
        trial.heal()?;
        for id in trial.nodes.exited() {
            wrong.push(format!("{id} exited"));
            trial.nodes.start(id)?;
        }

        let healed_ms = now_ms();
        let whole = await_whole(trial.nodes, history);
        let took_ms = now_ms() - healed_ms;
        history.add(Event::Healed { at_ms: now_ms(), took_ms: whole.is_ok().then_some(took_ms) });
        let pause_ms = history.longest_outage_ms(at_ms);
        self.pauses_ms.entry((kind.word(), victim)).or_default().push(pause_ms);
        wrong.extend(judge_pause(pause_ms));

        let what = format!("{} {what}", time_of_day(at_ms));
        let outcome = if wrong.is_empty() && whole.is_ok() { "passed" } else { "violated" };
        let elections = history.live().epoch - before.epoch;
        println!("{what}: {outcome}; sends paused {pause_ms} ms, {elections} elections, healing took {took_ms} ms");
        self.violations.extend(wrong.iter().map(|why| format!("{what}: {why}")));
        whole.map_err(|error| match error {
            BenchError::Wrong(why) => BenchError::Wrong(format!("{what}: afterwards, {why}")),
            other => other,
        })
    }

    fn pauses_of(&self, kind: &str) -> Vec<i64> {
        self.pauses_ms.iter().filter(|((of, _), _)| *of == kind).flat_map(|(_, pauses)| pauses).copied().collect()
    }

    pub(in crate::cluster) fn print(&self) {
        let print = |what: &str, mut pauses_ms: Vec<i64>| {
            pauses_ms.sort_unstable();
            let [median, max] = [0.5, 1.0].map(|share| quantile(&pauses_ms, share));
            println!("{what}: {} faults, sends paused for a median of {median} ms, at most {max} ms", pauses_ms.len());
        };
        let mut last_kind = "";
        for ((kind, victim), pauses_ms) in &self.pauses_ms {
            if std::mem::replace(&mut last_kind, kind) != *kind {
                print(kind, self.pauses_of(kind));
            }
            print(&format!("  {victim}"), pauses_ms.clone());
        }
    }
}

/// Waits until all brokers are in sync, the group serves, and `doctor` passes.
fn await_whole(nodes: &Nodes, history: &History) -> Result<(), BenchError> {
    elect::await_leader(nodes)?;
    wait::recovered(history)?;
    match doctor::await_failures(nodes, wait::RECOVERY_TIMEOUT, <[String]>::is_empty)? {
        None => Ok(()),
        Some(failures) => Err(BenchError::Wrong(format!("doctor fails without a fault: {failures:#?}"))),
    }
}

struct Trial<'a> {
    harm: Harm,
    /// The victim's index.
    host: usize,
    nodes: &'a mut Nodes,
    history: &'a History,
}

impl Trial<'_> {
    fn is_host_gone(&self) -> bool {
        matches!(self.harm, Harm::Silence | Harm::ResolverFailover(_))
    }

    fn begin(&mut self) -> Result<(), BenchError> {
        match self.harm {
            Harm::Port(fault) => fault.on(self.host).close(&self.nodes.net)?,
            Harm::Resolver(trouble) => self.trouble_resolvers(self.host..=self.host, trouble),
            Harm::ResolverFailover(trouble) => {
                self.trouble_resolvers(0..BROKERS, trouble);
                wait::sleep(PAUSE_MAX)?; // An address that a node keeps for only a few seconds must not save it.
                self.nodes.kill(NodeId::broker(self.host));
            }
            Harm::Silence => self.nodes.net.cut(&isolation(self.host))?,
        }
        Ok(())
    }

    fn trouble_resolvers(&self, hosts: impl Iterator<Item = usize>, trouble: Trouble) {
        self.nodes.site().dns.set(hosts.map(|host| (self.nodes.at(NodeId::broker(host)).ip(), trouble)));
    }

    /// Keeps the fault until its effect is known. Returns a violation if `doctor` has not named it.
    fn hold(&self) -> Result<Option<String>, BenchError> {
        if self.is_host_gone() {
            self.await_send()?;
            return wait::sleep(CALM).map(|()| None);
        }
        let begun = Instant::now();
        let mut unnamed = None;
        if let Harm::Port(fault) = self.harm
            && doctor::WATCHED_PORTS.contains(&fault.port)
        {
            wait::sleep(DOCTOR_AFTER)?;
            let is_named = |failures: &[String]| doctor::names_fault(failures, &site::name(self.host), fault.port);
            unnamed = doctor::await_failures(self.nodes, DOCTOR_WITHIN, is_named)?;
        }
        wait::sleep(HOLD.saturating_sub(begun.elapsed()))?;
        self.await_send()?;
        Ok(unnamed.map(|failures| format!("doctor did not name this host and port, or blamed another: {failures:#?}")))
    }

    /// Waits for a new send, so that the healing cannot end a pause before that is a violation.
    fn await_send(&self) -> Result<(), BenchError> {
        let since_ms = now_ms();
        wait::until(PAUSE_MAX, || self.history.live().served_by(since_ms).is_some()).map(drop)
    }

    fn heal(&mut self) -> Result<(), BenchError> {
        match self.harm {
            Harm::Port(fault) => fault.on(self.host).open(&self.nodes.net),
            Harm::Resolver(_) | Harm::ResolverFailover(_) => {
                self.nodes.site().dns.set([]);
                self.nodes.start_stopped()
            }
            Harm::Silence => self.nodes.net.cut(&[]),
        }
    }
}

/// Both directions between one host and all others, including the clients.
fn isolation(index: usize) -> Vec<Cut> {
    let victim = NodeId::broker(index).host();
    let others = (0..BROKERS).map(|other| NodeId::broker(other).host()).chain([HOST]).filter(|host| *host != victim);
    others.flat_map(|other| [(victim, other), (other, victim)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_15_seconds_is_a_violation() {
        assert_eq!([14_999, 15_000].map(|pause_ms| judge_pause(pause_ms).is_some()), [false, true]);
    }

    #[test]
    fn a_silent_host_is_cut_off_from_nodes_and_clients() {
        assert_eq!(isolation(1), [(12, 11), (11, 12), (12, 13), (13, 12), (12, HOST), (HOST, 12)]);
    }
}
