//! `--loads manual`: the loads and the compact table that the documentation publishes.
//!
//! All servers run at once, each on its own ports, and are loaded in turn. So a JVM warms up only once, and the
//! servers are measured close together in time. UringMQ restarts on its store for a load that needs another setting.
use super::bench::{Bench, Comparison, run as run_job};
use super::server::{first_answer, stop, writer_core};
use super::sides::{Flush, Side};
use super::starts::Store;
use super::table::{self, Measured};
use crate::runner::calm;
use crate::runner::job::{Job, Target};
use crate::runner::load::{Load, Servers};
use crate::runner::metric::Metric::{self, BytesRead, Cpu, MsgPerS, P50, P99};
use crate::runner::table::{QUEUES, named};
use crate::support::error::BenchError;
use crate::support::process::Server;
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::time::Duration;
use uringmq_bench_report::markdown;
use uringmq_bench_report::numbers::{grouped, median_of};

/// The spacing between the servers' main ports. Each server uses ports from 2 below to 20 above its main port.
pub(super) const PORT_STEP: u16 = 30;
/// The extra warm-up for a JVM. One that shares two cores with the generator needs about 40 s of sends to
/// compile its hot path; `--warm-up` provides the rest.
const JVM_WARM_UP: Duration = Duration::from_secs(30);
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

struct Running {
    server: Server,
    target: Target,
    /// The line that the server has in its configuration for the current loads.
    setting: Option<&'static str>,
    _name_server: Option<Server>,
}

pub(super) fn run(comparison: &mut Comparison<'_>) -> Result<(), BenchError> {
    // Remove all old stores before starting any server, because a removal slows the disk for a while.
    let mut cleared = Vec::new();
    for side in comparison.sides_where(|_| true) {
        cleared.extend(comparison.once(side, |bench| bench.remove_store().map(|()| side))?);
    }
    calm::wait_for_memory();
    let mut running = BTreeMap::new();
    let mut core = None;
    for side in cleared {
        running.extend(comparison.once(side, |bench| Ok((side, bench.start_beside(&mut core)?)))?);
    }
    for load in comparison.shared.args.loads.names.iter().map(|name| named(name)) {
        for (side, old) in std::mem::take(&mut running) {
            running.extend(comparison.once(side, |bench| Ok((side, bench.adapt(old, &load, core)?)))?);
        }
        let mut sides = Vec::new();
        for (&side, Running { target, .. }) in &running {
            if suits(&comparison.shared.sides[side], &load) {
                sides.extend(comparison.once(side, |bench| bench.rehearse(target, &bench.job(load)).map(|()| side))?);
            }
        }
        comparison.alternate(&sides, &[load.name], |bench| {
            let Running { server, target, .. } = &running[&bench.turn.side];
            if server.has_ended() { Err(server.failure("exited")) } else { bench.round(target, &bench.job(load)) }
        })?;
    }
    for (side, Running { server, _name_server, .. }) in running {
        comparison.once(side, |bench| stop(server, Signal::SIGTERM).and_then(|()| bench.remove_store()))?;
    }
    Ok(())
}

/// A broker that is too slow to be filled has no backlog to drain. The null server can be drained without one.
fn suits(side: &Side, load: &Load) -> bool {
    side.can_run(load) && (load.backlog.is_none() || side.fills() || !side.stores())
}

/// Only UringMQ's sides need settings: without one, they would serve an evicted backlog from their own memory.
fn setting_for(side: &Side, load: &Load) -> Option<&'static str> {
    if side.is_uringmq() { load.servers.setting() } else { None }
}

impl Bench<'_, '_> {
    /// Starts this side and its NameServer, if it needs one, and warms it up. A UringMQ broker that finds another
    /// running would put its writer on a worse core, so the first one's core is kept in `core` and given to the second.
    fn start_beside(&self, core: &mut Option<usize>) -> Result<Running, BenchError> {
        eprintln!("starting and warming up: {}", self.side.name());
        let name_server = self.side.needs_name_server().then(|| self.name_server(&self.args.dir)).transpose()?;
        let server = Server::start(&self.side.command(&self.dir(), Flush::Default, &pinning(*core))?)?;
        first_answer(self.side.broker(), &server)?;
        if self.side.is_uringmq() && core.is_none() {
            *core = writer_core(&server);
            if core.is_none() {
                eprintln!("  the broker did not log its writer_core; a second UringMQ side may write on another core");
            }
        }
        let target = self.target(&server, Flush::Default);
        if self.side.is_jvm() && self.args.warm_up > 0 {
            self.warm_up_jvm(&target)?;
        }
        self.warm_up(&target)?;
        Ok(Running { server, target, setting: None, _name_server: name_server })
    }

    /// Restarts the server on its store, unless it has the setting that `load` needs.
    fn adapt(&self, running: Running, load: &Load, core: Option<usize>) -> Result<Running, BenchError> {
        let setting = setting_for(self.side, load);
        if setting == running.setting {
            return Ok(running);
        }
        eprintln!("restarting with {}: {}", setting.unwrap_or("its default settings"), self.side.name());
        stop(running.server, Signal::SIGTERM)?;
        let mut lines = pinning(core);
        lines.extend(setting.map(str::to_owned));
        let server = self.started(Flush::Default, Store::Kept, &lines)?;
        first_answer(self.side.broker(), &server)?;
        let target = self.target(&server, Flush::Default);
        self.warm_up(&target)?;
        Ok(Running { server, target, setting, ..running })
    }

    fn warm_up_jvm(&self, target: &Target) -> Result<(), BenchError> {
        let small = Job { warmup: Duration::ZERO, measured: JVM_WARM_UP, ..self.warm_up_job() };
        run_job(target, &small)?;
        // Run each load once, because a request of a new kind makes the JVM discard compiled code.
        for load in self.args.loads.loads().filter(|load| load.sends() && load.servers == Servers::Plain) {
            let brief = Job { warmup: Duration::ZERO, measured: Duration::from_secs(1), ..self.job(load) };
            run_job(target, &Job { topic: small.topic.clone(), ..brief })?;
        }
        Ok(())
    }
}

/// The lines that put UringMQ's writer on `core`, if that is known.
pub(super) fn pinning(core: Option<usize>) -> Vec<String> {
    Vec::from_iter(core.map(|core| format!("writerCpu={core}")))
}

/// Renders the table of medians. UringMQ's throughput is also shown as a multiple of Apache's.
pub(super) fn markdown(measured: &Measured<'_>) -> String {
    let mut lines = Vec::new();
    for (load, title, metrics) in LINES {
        let cells = measured.sides().map(|side| cell(measured, load, metrics, side).unwrap_or_else(|| "-".to_owned()));
        lines.push(std::iter::once((*title).to_owned()).chain(cells).collect());
    }
    let (secs, rounds, notes) = (measured.args.secs, measured.args.rounds, measured.notes());
    let table = markdown::table(&measured.heads("Load", measured.sides()), lines);
    format!(
        "{table}\nMessages have 1 KiB unless stated, and topics have {QUEUES} queues. Each figure is the median of {rounds} alternating rounds of \
         {secs} s; a drain reads its whole backlog.{notes}\n"
    )
}

fn cell(measured: &Measured<'_>, load: &str, metrics: &[Metric], side: &str) -> Option<String> {
    let title = named(load).title;
    let series = measured.series(title, side)?;
    let medians: Vec<f64> = metrics.iter().map(|metric| series.median(*metric)).collect::<Option<_>>()?;
    let mut cell = medians.iter().map(|value| number(*value)).collect::<Vec<_>>().join(" / ");
    if metrics == [MsgPerS]
        && ["uringmq", "memory"].contains(&side)
        && let Some(apache) = measured.median(title, MsgPerS, "apache").filter(|apache| *apache > 0.0)
    {
        cell += &format!(" ({:.1}x)", medians[0] / apache);
    }
    let refused = median_of(&Vec::from_iter(series.counted().iter().map(|sample| sample.refused_percent())))?;
    if refused > REFUSED_SHOWN {
        cell += &format!("; {refused:.0} % refused");
    }
    Some(cell + &table::disturbance(series))
}

pub(super) fn number(value: f64) -> String {
    match value {
        ..1.0 => format!("{value:.2}"),
        ..100.0 => format!("{value:.1}"),
        _ => grouped(value),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{args, records};
    use super::super::{loads, sides};
    use super::*;
    use crate::runner::rounds::Noise;
    use crate::runner::sample::Sample;

    #[test]
    fn every_line_has_its_load_and_its_rows() {
        for (load, title, metrics) in LINES {
            assert!(metrics.iter().all(|metric| named(load).has_goal_for(*metric)), "{title}");
        }
        let mut shown: Vec<&str> = LINES.iter().map(|(load, ..)| *load).collect();
        shown.dedup();
        assert_eq!(shown, loads::chosen("manual").unwrap().names);
    }

    #[test]
    fn only_uringmq_leaves_its_defaults_and_only_for_evicted_backlogs() {
        let args = args("--loads manual --apache-lib .");
        let with_setting = |name| {
            let side = sides::named(&args, name).unwrap();
            let loads = args.loads.loads().filter(|load| setting_for(&side, load).is_some());
            Vec::from_iter(loads.map(|load| load.name))
        };
        assert_eq!(with_setting("uringmq"), ["drain-evicted", "lone-evicted", "sparse-evicted", "beside-lag"]);
        assert_eq!(with_setting("apache"), [""; 0]);
    }

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let shown = [0.214, 7.46, 126.4, 999.6, 39_284.0, 164_587.2, 1_695_189.0].map(number);
        assert_eq!(shown, ["0.21", "7.5", "126", "1,000", "39,284", "164,587", "1,695,189"]);
    }

    #[test]
    fn the_table_shows_both_levels_refusals_and_disturbed_rounds() {
        let args = args("--loads manual --rounds 1 --secs 2");
        let mut records = records(&args, ["apache", "uringmq", "memory"]);
        let sample = |metric, value, steal| Sample::of_figure(metric, value, Some(Noise::of_steal(steal)));
        for (side, value, steal) in [(0, 40e3, 0.0), (1, 90e3, 9.0), (1, 172e3, 1.0), (2, 240e3, 5.0)] {
            records[side].add(&Job::example("closed"), sample(MsgPerS, value, steal));
        }
        let mut overloaded = Sample { messages: 88, refused: 12, ..sample(P50, 0.79, 0.0) };
        overloaded.set(P99, 11.3);
        records[0].add(&Job::example("open-30k"), overloaded);
        let table = markdown::unpadded(&markdown(&Measured { args: &args, records: &records }));
        for wanted in [
            "| Load (generator: uringmq bench) | Apache 5.5.0 | UringMQ | UringMQ, ack from memory |\n",
            "| 8 x 32, msg/s | 40,000 | 172,000 (4.3x) | 240,000 (6.0x) [0 of 1 quiet] |\n",
            "| 30,000 msg/s, p50 / p99 in ms | 0.79 / 11.3; 12 % refused | - | - |\n",
            "3 of the 4 counted rounds were quiet (at most 3 % steal time); 5 ran in all.",
            "asyncFlushAck=MEMORY",
        ] {
            assert!(table.contains(wanted), "{wanted}\n{table}");
        }
    }
}
