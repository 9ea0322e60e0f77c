//! Starts a lone server of `bench compare`, and measures its startup times: the loads `start`, `start-large` and
//! `start-queues`. A startup lasts from the launch of the process to its first response.
use super::bench::{Bench, run};
use super::rows::{self, Row};
use super::server::{first_answer, stop};
use super::sides::Flush;
use crate::runner::job::{Job, Target};
use crate::runner::load::Load;
use crate::runner::measure::{generate, prepare};
use crate::runner::rounds::Noise;
use crate::runner::table::SEND;
use crate::support::error::BenchError;
use crate::support::process::Server;
use nix::sys::signal::Signal;
use std::time::Duration;

/// Queues per topic in the many-queue startup measurement.
const MANY_QUEUES: u32 = 1000;
const TOPIC: &str = "filled";
/// How long the load runs before a kill, and how long it would run without one.
const BEFORE_KILL: Duration = Duration::from_secs(2);
const KILLED_LOAD_MAX: Duration = Duration::from_secs(20);
/// The Apache proxy starts slowly.
pub(super) const READY_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Store {
    /// The side's directory is cleared first, and the start waits for the server's first response.
    Fresh,
    /// The server recovers the store that it has left. The caller waits for its first response, and can time that.
    Kept,
}

impl Bench<'_, '_> {
    /// Starts the server, with `more` as extra configuration lines for UringMQ.
    pub(super) fn started(&self, flush: Flush, store: Store, more: &[String]) -> Result<Server, BenchError> {
        if store == Store::Fresh {
            self.clear(&[&self.dir()])?;
        }
        let server = Server::start(&self.side.command(&self.dir(), flush, more)?)?;
        if store == Store::Fresh {
            first_answer(self.side.broker(), &server)?;
        }
        Ok(server)
    }

    /// Starts the server with gRPC, and waits until it is ready. The side's NameServer must be running.
    pub(super) fn start_with_gateway(&self, flush: Flush, more: &[String]) -> Result<Server, BenchError> {
        let server = Server::start(&self.side.gateway_command(&self.dir(), flush, more)?)?;
        server.await_line(if self.side.is_jvm() { "startup successfully" } else { "uringmq ready" }, READY_MAX)
    }

    pub(super) fn all_starts(&mut self) -> Result<(), BenchError> {
        let (small, large) = (self.args.store_gb, self.args.large_gb);
        for (name, rows, gb) in [("start", rows::START, small), ("start-large", rows::START_LARGE, large)] {
            if self.wants(name) {
                eprintln!("measuring startup with {gb} GB: {}", self.side.name());
                self.starts(rows, |bench, target| bench.fill(target, TOPIC, gb))?;
            }
        }
        if self.wants("start-queues") {
            eprintln!("measuring startup with {} queues: {}", self.args.many_thousand * MANY_QUEUES, self.side.name());
            self.starts(rows::START_QUEUES, Self::fill_queues)?;
        }
        Ok(())
    }

    /// Creates topics of many queues, and puts a message into each queue.
    fn fill_queues(&self, target: &Target) -> Result<(), BenchError> {
        // Each connection cycles through the queues. The busiest one sends at least as many messages as there are
        // queues, so every queue gets one.
        let load = Load { queues: MANY_QUEUES, size: Some(100), ..SEND };
        let job = self.job(load).counted(u64::from(MANY_QUEUES * load.conns));
        for number in 0..self.args.many_thousand {
            run(target, &Job { topic: format!("many-{number}"), ..job.clone() })?;
        }
        Ok(())
    }

    /// Fills a store, then measures the time from startup to the first response: after clean stops, and after kill -9
    /// under load.
    fn starts(
        &mut self,
        [clean, killed]: [Row; 2],
        fill: impl FnOnce(&Self, &Target) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let mut server = self.started(Flush::Default, Store::Fresh, &[])?;
        let sends = Job { measured: KILLED_LOAD_MAX, ..self.job(Load { name: TOPIC, ..SEND }) };
        let target = self.target(&server, Flush::Default);
        prepare(&target, &sends)?;
        fill(self, &target)?;
        self.await_idle();
        let mut attempt = 0;
        while self.turn.record().is_due(clean.load, attempt) {
            stop(server, Signal::SIGTERM)?;
            server = self.timed_start(clean)?;
            attempt += 1;
        }
        let mut attempt = 0;
        while self.turn.record().is_due(killed.load, attempt) {
            self.await_idle();
            std::thread::scope(|scope| {
                scope.spawn(|| _ = generate(&target, &sends)); // The kill makes it fail.
                std::thread::sleep(BEFORE_KILL);
                stop(server, Signal::SIGKILL)
            })?;
            server = self.timed_start(killed)?;
            attempt += 1;
        }
        stop(server, Signal::SIGTERM)
    }

    fn timed_start(&mut self, row: Row) -> Result<Server, BenchError> {
        let ((server, secs), noise) = Noise::during(|| {
            let server = self.started(Flush::Default, Store::Kept, &[])?;
            first_answer(self.side.broker(), &server).map(|secs| (server, secs))
        })?;
        self.record(row.load, row, secs, Some(noise));
        Ok(server)
    }
}
