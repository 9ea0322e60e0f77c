//! The usual schedule of a comparison, in which one server runs at a time. A *session* is one start of a server on a
//! fresh store, with the loads that can share it.
//!
//! All rounds of one session come before the next, so that the servers are measured close together in time, and the
//! backlogs of several gigabytes come last.
use super::bench::{Bench, Comparison, RECORD_BYTES};
use super::fio::Log;
use super::loads::BESIDE_PLAIN_LOADS;
use super::rows::{self, PAIRINGS, Row};
use super::server::{first_answer, stop};
use super::sides::{Flush, Side};
use super::starts::Store;
use crate::load::idle;
use crate::runner::evict::evict;
use crate::runner::job::{Job, Target};
use crate::runner::load::{Load, Protocol, Servers};
use crate::runner::measure::{generate, measure, prepare};
use crate::runner::metric::Metric;
use crate::runner::table::BATCHES;
use crate::support::error::BenchError;
use crate::support::usage::{peak_resident_kb, resident_kb};
use nix::sys::signal::Signal;
use std::time::Duration;

/// Duration of the `first` load, which runs right after startup without a warm-up.
const FIRST_LENGTH: Duration = Duration::from_secs(8);
const IDLE_CONNECTIONS: usize = 5000;
const KINDS: [Servers; 6] = [
    Servers::Plain,
    Servers::Syncing,
    Servers::Spinning,
    Servers::WithManyTopics,
    Servers::WithColdBacklogs,
    Servers::WithBacklogs,
];

struct Session {
    servers: Servers,
    protocol: Protocol,
    loads: Vec<Load>,
    scenarios: Vec<&'static str>,
}

impl Session {
    /// Distributes the loads, and those of the scenarios in `names` that need no server of their own.
    fn all(loads: &[Load], names: &[&str]) -> Vec<Session> {
        let mut sessions = Vec::new();
        for servers in KINDS {
            for protocol in [Protocol::Remoting, Protocol::Grpc] {
                let is_own = |load: &Load| load.servers == servers && load.protocol == protocol;
                let loads = loads.iter().copied().filter(is_own).collect();
                sessions.push(Session { servers, protocol, loads, scenarios: Vec::new() });
            }
        }
        sessions[0].scenarios.extend(BESIDE_PLAIN_LOADS.into_iter().filter(|name| names.contains(name)));
        sessions.retain(|session| !session.keys().is_empty());
        sessions
    }

    fn keys(&self) -> Vec<&'static str> {
        self.loads.iter().map(|load| load.name).chain(self.scenarios.iter().copied()).collect()
    }

    fn suits(&self, side: &Side) -> bool {
        !self.scenarios.is_empty() || self.loads.iter().any(|load| side.can_run(load))
    }

    /// The loads of a turn in which the jobs with these keys are `due`. By remoting, `drain` is a part of `closed`,
    /// whose messages it reads, so repeating it also repeats that.
    fn loads_for(&self, side: &Side, due: &[&str]) -> Vec<Load> {
        let is_due = |load: &Load| match (load.name, self.protocol) {
            ("drain", Protocol::Remoting) => false,
            ("closed", Protocol::Remoting) => due.contains(&"closed") || due.contains(&"drain"),
            _ => due.contains(&load.name),
        };
        self.loads.iter().copied().filter(|load| is_due(load) && side.can_run(load)).collect()
    }
}

pub(super) fn run(comparison: &mut Comparison<'_>) -> Result<(), BenchError> {
    let args = comparison.shared.args;
    let names = &args.loads.names;
    for session in Session::all(&args.table_loads()?, names) {
        let sides = comparison.sides_where(|side| session.suits(side));
        comparison.alternate(&sides, &session.keys(), |bench| bench.session(&session))?;
    }
    let brokers = comparison.sides_where(Side::fills);
    if names.contains(&rows::BESIDE_COLD.name) {
        comparison.alternate(&brokers, &[rows::BESIDE_COLD.name], |bench| bench.cold())?;
    }
    for pairing in PAIRINGS.iter().filter(|pairing| names.contains(&pairing.key)) {
        let sides = comparison.sides_where(|side| side.fills() && side.has_use_for(pairing.flush));
        comparison.alternate(&sides, &[pairing.key], |bench| bench.pair(pairing))?;
    }
    if names.contains(&rows::IN_SYNC.name) {
        comparison.alternate(&brokers, &[rows::IN_SYNC.name], |bench| bench.catch_up())?;
    }
    for side in brokers {
        comparison.once(side, |bench| bench.all_starts())?;
    }
    Ok(())
}

impl Bench<'_, '_> {
    fn session(&mut self, session: &Session) -> Result<(), BenchError> {
        let flush = Flush::of(session.servers);
        let has_gateway = session.protocol == Protocol::Grpc;
        let needs_name_server = has_gateway || self.side.needs_name_server();
        let _name_server = needs_name_server.then(|| self.name_server(&self.args.dir)).transpose()?;
        let setting = Vec::from_iter(session.servers.setting().map(str::to_owned));
        let server = if has_gateway {
            self.clear(&[&self.dir()])?;
            self.start_with_gateway(flush, &setting)?
        } else {
            self.started(flush, Store::Fresh, &setting)?
        };
        let target = self.target(&server, flush);
        let wants_memory = self.side.stores() && self.wants("memory");
        self.record_server();
        if wants_memory {
            self.record("memory", rows::MEMORY_IDLE, resident_kb(server.pid())? / 1024.0, None);
        }
        if self.wants("first") {
            self.first(&target)?;
        }
        if self.side.stores() && self.wants("idle") {
            self.idle_connections(server.pid())?;
        }
        self.warm_up(&target)?;
        for load in session.loads_for(self.side, &self.turn.due) {
            let job = self.job(load);
            self.rehearse(&target, &job)?;
            self.round(&target, &job)?;
        }
        if wants_memory {
            self.record("memory", rows::MEMORY, peak_resident_kb(server.pid())? / 1024.0, None);
        }
        stop(server, Signal::SIGTERM)
    }

    fn first(&mut self, target: &Target) -> Result<(), BenchError> {
        let job = Job { warmup: Duration::ZERO, measured: FIRST_LENGTH, ..self.job(rows::FIRST) };
        prepare(target, &job)?;
        let sample = measure(target, &job)?;
        self.turn.record().add(&job, sample);
        Ok(())
    }

    /// Measures the server's memory per idle connection, after one request on each. Runs before the heavy loads, which
    /// make memory use fluctuate.
    fn idle_connections(&mut self, pid: u32) -> Result<(), BenchError> {
        let before = resident_kb(pid)?;
        let sockets = idle::open(self.side.broker(), IDLE_CONNECTIONS)?;
        std::thread::sleep(Duration::from_secs(2)); // Let the server read all requests.
        self.record("idle", rows::IDLE_CONNECTION, (resident_kb(pid)? - before) / sockets.len() as f64, None);
        Ok(())
    }

    /// Measures a fixed-rate producer while another client drains a backlog that is in no cache.
    fn cold(&mut self) -> Result<(), BenchError> {
        let server = self.started(Flush::Default, Store::Fresh, &[])?;
        self.fill(&self.target(&server, Flush::Default), BATCHES.topic, self.args.cold_gb)?;
        stop(server, Signal::SIGTERM)?;
        evict(&[], &self.log_dir())?;
        let server = self.started(Flush::Default, Store::Kept, &[])?;
        first_answer(self.side.broker(), &server)?;
        let target = self.target(&server, Flush::Default);
        self.warm_up(&target)?;
        let producer = Job { warmup: Duration::from_secs(1), ..self.job(rows::BESIDE_COLD) };
        let consumer = Job { topic: BATCHES.topic.to_owned(), ..self.job(rows::COLD_DRAIN) };
        prepare(&target, &producer)?;
        self.await_idle();
        let (paced, drained) = std::thread::scope(|scope| {
            let drain = scope.spawn(|| generate(&target, &consumer));
            (generate(&target, &producer), drain.join().expect("the drain does not panic"))
        });
        self.turn.record().add(&producer, paced?);
        self.turn.record().add(&consumer, drained?);
        stop(server, Signal::SIGTERM)?;
        let log = Log { dir: self.dir(), gb: self.args.cold_gb };
        self.record_fio(Row::of(&rows::COLD_DRAIN, Metric::MsgPerS), |_| Ok(log.read_bytes_per_s()? / RECORD_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::super::sides;
    use super::super::tests::args;
    use super::*;
    use crate::runner::table::LOADS;

    /// The loads that a side runs in each session, if the jobs with these keys are `due`.
    fn turns(line: &str, side: &str, due: &[&str]) -> Vec<String> {
        let args = args(line);
        let side = sides::named(&args, side).unwrap();
        let sessions = Session::all(&args.table_loads().unwrap(), &args.loads.names);
        let names =
            |session: &Session| Vec::from_iter(session.loads_for(&side, due).iter().map(|load| load.name)).join(" ");
        sessions.iter().filter(|session| session.suits(&side)).map(names).collect()
    }

    #[test]
    fn each_load_belongs_to_one_session() {
        let mut keys = Vec::from_iter(Session::all(LOADS, &["memory", "start"]).iter().flat_map(Session::keys));
        keys.sort();
        let mut wanted = Vec::from_iter(LOADS.iter().map(|load| load.name).chain(["memory"]));
        wanted.sort();
        assert_eq!(keys, wanted);
    }

    #[test]
    fn a_disturbed_drain_repeats_the_load_that_it_reads() {
        assert_eq!(turns("--loads closed,batch,one,drain", "uringmq", &["one", "drain"]), ["closed one"]);
        assert_eq!(turns("--loads drain --grpc", "uringmq", &["drain"]), ["drain"]);
    }

    #[test]
    fn a_side_skips_the_loads_that_it_cannot_run() {
        let due = ["one", "e2e", "sync-1x1", "lone", "grpc-send"];
        let line = format!("--loads {}", due.join(","));
        assert_eq!(turns(&line, "uringmq", &due), ["one e2e", "grpc-send", "sync-1x1", "lone"]);
        assert_eq!(turns(&line, "memory", &due), ["one e2e", "grpc-send", "lone"]);
        assert_eq!(turns(&line, "null", &due), ["one", "sync-1x1"]);
    }
}
