//! `--loads manual`: the loads and the compact table that the documentation publishes.
//!
//! All servers run at once, each on its own ports, and are loaded in turn. So every broker starts and warms up only
//! once, and the servers are measured close together in time.
use super::generator::{Load, Span};
use super::loads::{self, Metric, Sends};
use super::outcome::Outcome;
use super::server::{ResourceUsage, await_startup, stop, writer_core};
use super::sides::Flush;
use super::table::{self, Measured};
use super::{Bench, CompareArgs, Comparison, ConfiguredSide, QUEUES, verify};
use crate::experiment::observe;
use crate::support::error::BenchError;
use crate::support::markdown;
use crate::support::process::Server;
use Metric::{BytesRead, Cpu, MsgPerS, P50, P99};
use nix::sys::signal::Signal;

/// The spacing between the servers' main ports. Each server uses ports from 2 below to 20 above its main port.
pub(super) const PORT_STEP: u16 = 30;
/// Seconds of load before the measured part of a round.
const WARM_SECS: f64 = 0.5;
/// Seconds of extra warm-up for a JVM. One that shares two cores with the generator needs about 40 s of sends to
/// compile its hot path; `--warm-up` provides the rest.
const JVM_SECS: f64 = 30.0;
const BACKLOG: &str = "backlog";
/// The percentage of rejected messages above which the table shows it. Smaller values would round to 0.
const REFUSED_SHOWN: f64 = 0.5;

/// The table's rows: load key, title and metrics.
const LINES: &[(&str, &str, &[Metric])] = &[
    ("closed", "8 x 32, msg/s", &[MsgPerS]),
    ("closed", "8 x 32, CPU time per message in µs", &[Cpu]),
    ("closed-100b", "8 x 32, 100 B, msg/s", &[MsgPerS]),
    ("batch", "8 x 8, batches of 32, msg/s", &[MsgPerS]),
    ("large", "8 x 2, 128 KiB, msg/s", &[MsgPerS]),
    ("one", "1 x 1, msg/s", &[MsgPerS]),
    ("open-10k", "10,000 msg/s, p50 / p99 in ms", &[P50, P99]),
    ("open-10k", "10,000 msg/s, CPU time per message in µs", &[Cpu]),
    ("open-30k", "30,000 msg/s, p50 / p99 in ms", &[P50, P99]),
    ("drain", "Drain by 8 connections, msg/s", &[MsgPerS]),
    ("drain-evicted", "Drain, evicted, msg/s", &[MsgPerS]),
    ("drain-evicted", "Drain, evicted, bytes read per byte delivered", &[BytesRead]),
    ("lone", "1 queue of 64, cached, msg/s", &[MsgPerS]),
    ("sparse", "8 queues of 64, cached, msg/s", &[MsgPerS]),
    ("lone-evicted", "1 queue of 64, evicted, msg/s", &[MsgPerS]),
    ("lone-evicted", "1 queue of 64, evicted, bytes read per byte delivered", &[BytesRead]),
    ("sparse-evicted", "8 queues of 64, evicted, msg/s", &[MsgPerS]),
    ("sparse-evicted", "8 queues of 64, evicted, bytes read per byte delivered", &[BytesRead]),
    ("beside-lag", "10,000 msg/s beside 8 evicted queues, p50 / p99 in ms", &[P50, P99]),
    ("fanout", "2,000 msg/s to 10 groups, send to receipt, p50 / p99 in ms", &[P50, P99]),
    ("mixed", "Mixed, send to receipt, p50 / p99 in ms", &[P50, P99]),
    ("pop", "Pop and acknowledge, msg/s", &[MsgPerS]),
    ("pop", "Pop and acknowledge, CPU time per message in µs", &[Cpu]),
];

fn sends() -> impl Iterator<Item = &'static Sends> {
    loads::SENDS.iter().filter(|sends| loads::MANUAL.contains(&sends.key))
}

/// Returns the rows of `load` for the given metrics.
fn rows(load: &str, metrics: &[Metric]) -> Vec<loads::Row> {
    loads::timed_rows(load).into_iter().filter(|row| metrics.contains(&row.metric)).collect()
}

struct Running<'a> {
    target: &'a ConfiguredSide,
    server: Server,
    _name_server: Option<Server>,
}

pub(super) fn run(suite: &mut Comparison, targets: &[ConfiguredSide]) {
    // Remove all old stores before starting any server, because a removal slows the disk for a while.
    let cleared: Vec<&ConfiguredSide> =
        targets.iter().filter(|e| suite.with(e, &[], |b| b.remove_store()).is_some()).collect();
    super::calm::wait_for_memory();
    let (mut running, mut core) = (Vec::new(), None);
    for target in cleared {
        eprintln!("starting and warming up: {}", target.side.name());
        let started = suite.with(target, &[], |bench| bench.start_beside(&mut core));
        running.extend(started.map(|(server, _name_server)| Running { target, server, _name_server }));
    }
    for sends in sends() {
        rounds(suite, &running.iter().collect::<Vec<_>>(), sends.key, |bench, pid| bench.send_round(sends, pid));
    }
    // Skip brokers that are too slow to fill with a backlog. The null server can be drained without one.
    let drains = |one: &&Running<'_>| one.target.side.fills() || !one.target.side.stores();
    let filled = |one: &&Running<'_>| suite.with(one.target, &[], |bench| bench.fill_backlog()).is_some();
    let filled: Vec<&Running<'_>> = running.iter().filter(drains).filter(filled).collect();
    rounds(suite, &filled, "drain", |bench, _| {
        bench.await_idle();
        let drained = Load::new(bench.args, BACKLOG, 8).drain()?;
        bench.record_of(loads::DRAIN, &drained);
        Ok(())
    });
    let mut brokers = filled;
    let mut backlog = Some(loads::BATCHES);
    for load in loads::CONSUMING {
        brokers.retain(|one| {
            one.target.side.fills() && suite.with(one.target, &[], |bench| bench.prepare(load, backlog)).is_some()
        });
        backlog = load.backlog;
        rounds(suite, &brokers, load.key, |bench, pid| bench.consuming(load, pid));
    }
    for Running { target, server, _name_server } in running {
        suite.with(target, &[], |bench| stop(server, Signal::SIGTERM).and_then(|()| bench.remove_store()));
    }
}

/// Runs all rounds of one load, alternating between the servers. `round` gets the server's pid.
fn rounds(
    suite: &mut Comparison,
    running: &[&Running<'_>],
    load: &'static str,
    round: impl Fn(&mut Bench<'_>, u32) -> Result<(), BenchError>,
) {
    for attempt in 0..suite.measured.rounds.attempts_max() {
        for Running { target, server, .. } in running {
            if suite.measured.is_due(&loads::timed_rows(load), target.side.name(), attempt) {
                eprintln!("{load}, {}: {}", target.args.round_name(attempt), target.side.name());
                suite.with(target, &[], |bench| {
                    if server.has_ended() { Err(server.failure("exited")) } else { round(bench, server.pid()) }
                });
            }
        }
    }
}

impl Bench<'_> {
    /// Starts this side and its NameServer, if it needs one, and warms it up. A UringMQ broker that finds another
    /// running would put its writer on a worse core, so the first one's core is kept in `core` and given to the second.
    fn start_beside(&self, core: &mut Option<usize>) -> Result<(Server, Option<Server>), BenchError> {
        let names = self.side.needs_name_server().then(|| self.name_server(&self.args.dir)).transpose()?;
        let line = core.map(|core| format!("writerCpu={core}"));
        let server = Server::start(&self.side.command(&self.dir(), Flush::Async, line.as_deref().as_slice())?)?;
        await_startup(self.args, &server)?;
        if self.side.is_uringmq() && core.is_none() {
            *core = writer_core(&server);
            if core.is_none() {
                eprintln!("  the broker did not log its writer_core; a second UringMQ side may write on another core");
            }
        }
        if self.side.is_jvm() && self.args.warm_up > 0 {
            let load = Load::new(self.args, "warm-up", 8);
            load.create()?;
            load.send_for(Span::Timed { warm: 0.0, secs: JVM_SECS }, &["--size", "100", "--inflight", "32"])?;
            // Run each load once, because a request of a new kind makes the JVM discard compiled code.
            for sends in sends() {
                load.send_for(Span::Timed { warm: 0.0, secs: 1.0 }, sends.how)?;
            }
        }
        self.warm_up()?;
        Ok((server, names))
    }

    fn send_round(&mut self, sends: &Sends, pid: u32) -> Result<(), BenchError> {
        let load = Load::new(self.args, sends.key, sends.conns);
        load.create()?;
        let earlier = self.side.fills().then(|| verify::queue_ends(self.args, &load)).transpose()?;
        self.await_idle();
        self.record_server();
        self.reset_stages()?;
        let before = ResourceUsage::of(pid);
        let sent = load.send_for(Span::Timed { warm: WARM_SECS, secs: self.args.secs }, sends.how)?;
        let cpu_us = (ResourceUsage::of(pid).cpu_us - before.cpu_us) / sent.acknowledged.max(1) as f64;
        let sent = Outcome { stages: observe::stage_times(&self.take_stages()?), ..sent };
        self.side.check_ring()?;
        for (_, _, metrics) in LINES.iter().filter(|(load, ..)| *load == sends.key) {
            for row in rows(sends.key, metrics) {
                self.record(row, if row.metric == Cpu { cpu_us } else { row.metric.of(&sent) }, Some(sent.noise()));
            }
        }
        self.measured.keep(sends.key, self.side.name(), &sent);
        self.record_write_limit(sends)?;
        earlier.map_or(Ok(()), |earlier| verify::check(self.args, &load, &sent, &earlier))
    }

    fn fill_backlog(&self) -> Result<(), BenchError> {
        let load = Load::new(self.args, BACKLOG, 8);
        load.create()?;
        if !self.side.fills() {
            return Ok(());
        }
        eprintln!("filling the backlog: {}", self.side.name());
        self.await_idle();
        load.fill(self.args.backlog_gb)
    }
}

/// Renders the table of medians. UringMQ's throughput is also shown as a multiple of Apache's.
pub(super) fn markdown(args: &CompareArgs, measured: &Measured, sides: &[&'static str]) -> String {
    let mut lines = Vec::new();
    for (load, title, metrics) in LINES {
        let cells = sides.iter().map(|side| cell(measured, load, metrics, side).unwrap_or_else(|| "-".to_owned()));
        lines.push(std::iter::once((*title).to_owned()).chain(cells).collect());
    }
    let secs = args.secs;
    let rounds = args.rounds;
    let notes = table::notes(measured, sides);
    let table = markdown::table(&table::heads(args, sides, "Load", &[]), lines);
    format!(
        "{table}\nMessages have 1 KiB unless stated, and topics have {QUEUES} queues. Each figure is the median of {rounds} alternating rounds of \
         {secs} s; a drain reads its whole backlog.{notes}\n"
    )
}

fn cell(measured: &Measured, load: &'static str, metrics: &[Metric], side: &'static str) -> Option<String> {
    let rows = rows(load, metrics);
    let medians: Vec<f64> = rows.iter().map(|row| measured.median(*row, side)).collect::<Option<_>>()?;
    let mut cell = medians.iter().map(|value| number(*value)).collect::<Vec<_>>().join(" / ");
    if metrics == [MsgPerS]
        && ["uringmq", "memory"].contains(&side)
        && let Some(apache) = measured.median(rows[0], "apache").filter(|apache| *apache > 0.0)
    {
        cell += &format!(" ({:.1}x)", medians[0] / apache);
    }
    if let Some(refused) = measured.refused_percent(load, side).filter(|refused| *refused > REFUSED_SHOWN) {
        cell += &format!("; {refused:.0} % refused");
    }
    Some(cell + &table::disturbance(measured, rows[0], side))
}

pub(super) fn number(value: f64) -> String {
    if value < 100.0 {
        return if value < 1.0 { format!("{value:.2}") } else { format!("{value:.1}") };
    }
    let mut text = format!("{value:.0}");
    for at in (1..=text.len() - 3).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::rounds::Noise;
    use super::super::tests::args;
    use super::*;

    #[test]
    fn every_line_has_its_load_and_its_rows() {
        for (load, title, metrics) in LINES {
            assert_eq!(rows(load, metrics).iter().map(|row| row.metric).collect::<Vec<_>>(), *metrics, "{title}");
        }
        let mut shown: Vec<&str> = LINES.iter().map(|(load, ..)| *load).collect();
        shown.dedup();
        assert_eq!(shown, loads::chosen("manual").unwrap().names);
        assert_eq!(sends().map(|sends| sends.key).chain(["drain"]).collect::<Vec<_>>(), loads::MANUAL);
    }

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let shown = [0.214, 7.46, 126.4, 999.6, 39_284.0, 164_587.2, 1_695_189.0].map(number);
        assert_eq!(shown, ["0.21", "7.5", "126", "1,000", "39,284", "164,587", "1,695,189"]);
    }

    #[test]
    fn the_table_shows_both_levels_refusals_and_disturbed_rounds() {
        let args = args("--loads manual --rounds 1 --secs 2");
        let mut measured = Measured::new(args.rounds());
        let closed = rows("closed", &[MsgPerS])[0];
        for (side, value, steal) in
            [("apache", 40e3, 0.0), ("uringmq", 90e3, 9.0), ("uringmq", 172e3, 1.0), ("memory", 240e3, 5.0)]
        {
            measured.record(closed, side, value, Some(Noise::of_steal(steal)));
        }
        for (row, ms) in rows("open-30k", &[P50, P99]).into_iter().zip([0.79, 11.3]) {
            measured.record(row, "apache", ms, Some(Noise::of_steal(0.0)));
        }
        measured.keep("open-30k", "apache", &Outcome { acknowledged: 88, refused: 12, ..Outcome::default() });
        let table = markdown::unpadded(&markdown(&args, &measured, &["apache", "uringmq", "memory"]));
        for wanted in [
            "| Load (generator: uringmq bench) | Apache 5.5.0 | UringMQ, ack after write | UringMQ, ack from memory |\n",
            "| 8 x 32, msg/s | 40,000 | 172,000 (4.3x) | 240,000 (6.0x) [0 of 1 quiet] |\n",
            "| 30,000 msg/s, p50 / p99 in ms | 0.79 / 11.3; 12 % refused | - | - |\n",
            "3 of the 4 counted rounds were quiet (at most 3 % steal time); 5 ran in all.",
            "asyncFlushAck=MEMORY",
        ] {
            assert!(table.contains(wanted), "{wanted}\n{table}");
        }
    }
}
