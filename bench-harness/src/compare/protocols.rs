//! `--loads protocols`: sends with TLS and with ACL, and gRPC. As in [`super::manual`], the servers run side by side
//! and take turns under load. Each side has a broker with a gateway, and a second broker with ACL.
use super::bench::{Bench, Comparison};
use super::dirs::remove_earlier_run;
use super::manual::{number, pinning};
use super::rows::{ACL, GRPC_RECEIVE, GRPC_SEND, PLAIN, PROTOCOLS, TLS};
use super::server::writer_core;
use super::sides::{Flush, Login, Side};
use super::starts::READY_MAX;
use super::table::{self, Measured};
use crate::runner::job::{Generator, Job, Target};
use crate::runner::load::Load;
use crate::runner::measure::{measure, prepare};
use crate::runner::metric::Metric;
use crate::runner::sample::Sample;
use crate::support::error::BenchError;
use crate::support::login::Identity;
use crate::support::process::{Server, output, this_binary};
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;
use uringmq_bench_report::markdown;
use uringmq_security::signature::Credentials;

/// Warm-up per load. For a JVM on two cores, it is long enough to compile its hot paths.
const WARM_UP: Duration = Duration::from_secs(1);
const JVM_WARM_UP: Duration = Duration::from_secs(60);
const TOPIC: &str = "protocols";
const USER: &str = "bench-user";

struct Running {
    open: Server,
    secured: Server,
    over_tls: Identity,
    as_user: Identity,
    _name_server: Server,
}

pub(super) fn run(comparison: &mut Comparison<'_>) -> Result<(), BenchError> {
    let mut running = BTreeMap::new();
    let mut core = None;
    for side in comparison.sides_where(Side::fills) {
        running.extend(comparison.once(side, |bench| Ok((side, bench.start_servers(&mut core)?)))?);
    }
    let args = comparison.shared.args;
    let sides = Vec::from_iter(running.keys().copied());
    for name in &args.loads.names {
        comparison.alternate(&sides, &[name], |bench| {
            bench.record_server();
            bench.await_idle();
            for (job, sample) in
                bench.run_protocol(name, &running[&bench.turn.side], Duration::from_secs_f64(args.secs))?
            {
                bench.turn.record().add(&job, sample);
            }
            Ok(())
        })?;
    }
    for (side, servers) in running {
        drop(servers);
        comparison.once(side, |bench| remove_earlier_run(&bench.dir()))?;
    }
    Ok(())
}

impl Bench<'_, '_> {
    /// Starts and warms up a NameServer, a broker with gRPC and a broker with ACL. `core` keeps the writer core that
    /// the first UringMQ broker chose, so that all use the same one.
    fn start_servers(&self, core: &mut Option<usize>) -> Result<Running, BenchError> {
        eprintln!("starting and warming up: {}", self.side.name());
        self.clear(&[&self.dir()])?;
        let name_server = self.name_server(&self.dir())?;
        let open = self.start_with_gateway(Flush::Default, &pinning(*core))?;
        self.side.check_ring()?;
        *core = core.or(writer_core(&open));
        let login = Login::random();
        let running = Running {
            open,
            secured: self.start_secured(&login, pinning(*core))?,
            over_tls: Identity::unverified(None, true)?,
            as_user: Identity::unverified(Some(Credentials::new(USER, &login.secret)), false)?,
            _name_server: name_server,
        };
        if self.args.warm_up > 0 {
            for name in &self.args.loads.names {
                self.run_protocol(name, &running, if self.side.is_jvm() { JVM_WARM_UP } else { WARM_UP })?;
            }
        }
        Ok(running)
    }

    fn start_secured(&self, login: &Login, mut lines: Vec<String>) -> Result<Server, BenchError> {
        let (address, secret) = (self.side.second_broker(), &login.secret);
        lines.extend([format!("listenPort={}", address.port()), format!("haListenPort={}", address.port() + 1)]);
        lines.extend(login.conf());
        let server = Server::start(&self.side.command_with(&self.dir().join("secured"), Flush::Default, &lines)?)?;
        let server = server.await_line(if self.side.is_jvm() { "boot success" } else { "uringmq ready" }, READY_MAX)?;
        let credentials = self.dir().join("administrator.yml");
        let text = format!("accessKey: {}\nsecretKey: {secret}\n", Login::ADMINISTRATOR);
        std::fs::write(&credentials, text).map_err(BenchError::io("writing credentials"))?;
        for words in [
            format!("createUser -b {address} -u {USER} -p {secret} -t Normal"),
            format!("createAcl -b {address} -s User:{USER} -r Topic:{TOPIC} -a All -d Allow"),
        ] {
            let mut admin = Command::new(this_binary()?);
            admin.args(["admin", "-n", &self.side.name_server().to_string()]);
            output(admin.arg("--credentials").arg(&credentials).args(words.split(' ')))?;
        }
        Ok(server)
    }

    /// Runs the loads that have this name in [`PROTOCOLS`], each for `length`.
    fn run_protocol(&self, name: &str, running: &Running, length: Duration) -> Result<Vec<(Job, Sample)>, BenchError> {
        let target_of = |server: &Server| {
            let target = self.target(server, Flush::Default);
            Target { generator: Generator { rmqload: None, ..target.generator.clone() }, ..target }
        };
        let open = target_of(&running.open);
        let secured =
            Target { broker: self.side.second_broker(), may_have_stages: false, ..target_of(&running.secured) };
        let job = |load: Load| Job { topic: TOPIC.to_owned(), measured: length, ..self.job(load) };
        if name == GRPC_SEND.name {
            let job = |load| Job { topic: GRPC_SEND.name.to_owned(), warmup: Duration::ZERO, ..job(load) };
            prepare(&open, &job(GRPC_RECEIVE))?;
            let (sends, sent) = send(&open, job(GRPC_SEND))?;
            let receives = Job { backlog: sent.messages, ..job(GRPC_RECEIVE) };
            let received = measure(&open, &receives)?;
            return Ok(vec![(sends, sent), (receives, received)]);
        }
        let measured = if name == TLS.name {
            running.over_tls.during(|| send(&open, job(TLS)))
        } else if name == ACL.name {
            running.as_user.during(|| send(&secured, job(ACL)))
        } else {
            send(&open, job(PLAIN))
        };
        Ok(vec![measured?])
    }
}

fn send(target: &Target, job: Job) -> Result<(Job, Sample), BenchError> {
    prepare(target, &job)?;
    let sample = measure(target, &job)?;
    if sample.messages == 0 {
        return Err(BenchError::Process(format!("{}: no send was acknowledged; codes: {:?}", job.key, sample.codes)));
    }
    Ok((job, sample))
}

pub(super) fn markdown(measured: &Measured<'_>) -> String {
    let has_results = |side: &&str| PROTOCOLS.iter().any(|load| measured.series(load.title, side).is_some());
    let sides = Vec::from_iter(measured.sides().filter(has_results));
    let mut rows = Vec::new();
    for load in PROTOCOLS {
        let cell = |side: &str| {
            let series = measured.series(load.title, side)?;
            let (per_s, us) = (series.median(Metric::MsgPerS)?, series.median(Metric::Cpu)?);
            Some(format!("{}; {}{}", number(per_s), number(us), table::disturbance(series)))
        };
        let cells = sides.iter().map(|side| cell(side).unwrap_or_else(|| "-".to_owned()));
        rows.push(std::iter::once(load.title.to_owned()).chain(cells).collect());
    }
    let (secs, rounds, notes) = (measured.args.secs, measured.args.rounds, measured.notes());
    let table = markdown::table(&measured.heads("Load", sides.into_iter()), rows);
    format!(
        "{table}\nEach cell has messages of 1 KiB per second, and the server's CPU time per message in µs. Each figure is the median of \
         {rounds} alternating rounds of {secs} s.{notes}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::super::tests::{args, records};
    use super::*;

    #[test]
    fn the_table_has_only_the_sides_that_were_measured() {
        let args = args("--loads protocols");
        let mut records = records(&args, ["uringmq", "null"]);
        let mut sample = Sample::of_figure(Metric::MsgPerS, 90e3, None);
        sample.set(Metric::Cpu, 7.5);
        records[0].add_titled(TLS.name, TLS.title, sample);
        let table = markdown::unpadded(&markdown(&Measured { args: &args, records: &records }));
        assert!(table.contains("| Remoting, 8 x 32 | - |\n| Remoting with TLS | 90,000; 7.5 |\n"), "{table}");
    }
}
