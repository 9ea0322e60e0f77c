//! `--loads protocols`: sends with TLS and with ACL, and gRPC. As in [`super::manual`], the servers run side by side
//! and take turns under load. Each side has a broker with a gateway, and a second broker with ACL.
use super::dirs::remove_earlier_run;
use super::loads::{PROTOCOLS, Protocol, Row};
use super::manual::number;
use super::rounds::Noise;
use super::server::{ResourceUsage, broker, writer_core};
use super::sides::{self, Flush};
use super::table::{self, Measured};
use super::{Bench, CompareArgs, Comparison, ConfiguredSide, generator};
use crate::support::error::BenchError;
use crate::support::markdown;
use crate::support::process::{Server, output, this_binary};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The gRPC port's offset from a server's main port. `SECURED_PORT` is the offset for the broker with ACL.
const GRPC_PORT: u16 = 5;
const SECURED_PORT: u16 = 10;
const START_MAX: Duration = Duration::from_secs(300);
/// Warm-up per load, long enough for a JVM on two cores to compile its hot paths.
const JVM_WARM_SECS: f64 = 60.0;
const TOPIC: &str = "protocols";
const ADMIN: &str = "bench-admin";
const USER: &str = "bench-user";

struct Servers {
    open: Server,
    secured: Server,
    _name_server: Server,
}

pub(super) fn run(suite: &mut Comparison, targets: &[ConfiguredSide]) {
    let (mut running, mut core) = (Vec::new(), None);
    for target in targets.iter().filter(|target| target.side.fills()) {
        eprintln!("starting and warming up: {}", target.side.name());
        running
            .extend(suite.with(target, &[], |bench| bench.start_servers(&mut core)).map(|servers| (target, servers)));
    }
    for attempt in 0..suite.measured.rounds.attempts_max() {
        for &(key, protocol, rows) in PROTOCOLS {
            for (target, servers) in &running {
                if suite.measured.is_due(rows.as_flattened(), target.side.name(), attempt) {
                    eprintln!("{key}, {}: {}", target.args.round_name(attempt), target.side.name());
                    suite.with(target, &[], |bench| bench.protocol_round(protocol, rows, servers));
                }
            }
        }
    }
    for (target, servers) in running {
        drop(servers);
        suite.with(target, &[], |bench| remove_earlier_run(&bench.dir()));
    }
}

impl Bench<'_> {
    /// Starts and warms up a NameServer, a broker with gRPC and a broker with ACL. `core` keeps the writer core that
    /// the first UringMQ broker chose, so that all use the same one.
    fn start_servers(&self, core: &mut Option<usize>) -> Result<Servers, BenchError> {
        self.clear(&[&self.dir()])?;
        let name_server = self.name_server(&self.dir())?;
        let is_jvm = self.side.is_jvm();
        let pinning = |core: Option<usize>| Vec::from_iter(core.map(|core| format!("writerCpu={core}")));
        let command = self.side.gateway_command(self.args, &self.dir(), self.args.port + GRPC_PORT, pinning(*core))?;
        let open = Server::start(&command)?
            .await_line(if is_jvm { "startup successfully" } else { "uringmq ready" }, START_MAX)?;
        self.side.check_ring()?;
        *core = core.or(writer_core(&open));
        let servers = Servers { open, secured: self.start_secured(pinning(*core))?, _name_server: name_server };
        if self.args.warm_up > 0 {
            for &(_, protocol, _) in PROTOCOLS.iter() {
                self.protocol_values(protocol, &servers, if is_jvm { JVM_WARM_SECS } else { 1.0 })?;
            }
        }
        Ok(servers)
    }

    fn secured_args(&self) -> CompareArgs {
        CompareArgs { port: self.args.port + SECURED_PORT, ..self.args.clone() }
    }

    fn credentials_of(&self, user: &str) -> PathBuf {
        self.dir().join(format!("{user}.yml"))
    }

    fn start_secured(&self, mut lines: Vec<String>) -> Result<Server, BenchError> {
        const AUTH: &str = "org.apache.rocketmq.auth";
        let address = broker(&self.secured_args());
        let secret = format!("s{:x}", fastrand::u128(..));
        lines.extend([
            format!("listenPort={}", address.port()),
            format!("haListenPort={}", address.port() + 1),
            "authenticationEnabled=true".to_owned(),
            "authorizationEnabled=true".to_owned(),
            format!(r#"initAuthenticationUser={{"username":"{ADMIN}","password":"{secret}"}}"#),
            format!(r#"innerClientAuthenticationCredentials={{"accessKey":"bench-inner","secretKey":"{secret}"}}"#),
            format!(
                "authenticationMetadataProvider={AUTH}.authentication.provider.LocalAuthenticationMetadataProvider"
            ),
            format!("authorizationMetadataProvider={AUTH}.authorization.provider.LocalAuthorizationMetadataProvider"),
        ]);
        let server = Server::start(&self.side.command_with(&self.dir().join("secured"), Flush::Async, &lines)?)?;
        let server = server.await_line(if self.side.is_jvm() { "boot success" } else { "uringmq ready" }, START_MAX)?;
        for user in [ADMIN, USER] {
            let text = format!("accessKey: {user}\nsecretKey: {secret}\n");
            std::fs::write(self.credentials_of(user), text).map_err(BenchError::io("writing credentials"))?;
        }
        for words in [
            format!("createUser -b {address} -u {USER} -p {secret} -t Normal"),
            format!("createAcl -b {address} -s User:{USER} -r Topic:{TOPIC} -a All -d Allow"),
        ] {
            let mut admin = Command::new(this_binary()?);
            admin.args(["admin", "-n", &format!("127.0.0.1:{}", sides::name_server_port(self.args))]);
            output(admin.arg("--credentials").arg(self.credentials_of(ADMIN)).args(words.split(' ')))?;
        }
        Ok(server)
    }

    fn protocol_round(&mut self, protocol: Protocol, rows: &[[Row; 2]], servers: &Servers) -> Result<(), BenchError> {
        self.record_server();
        self.await_idle();
        let (values, noise) = Noise::during(|| self.protocol_values(protocol, servers, self.args.secs))?;
        for (row, value) in rows.as_flattened().iter().zip(values.as_flattened()) {
            self.record(*row, *value, Some(noise));
        }
        Ok(())
    }

    /// Runs a load, and returns the values of its rows.
    fn protocol_values(&self, protocol: Protocol, servers: &Servers, secs: f64) -> Result<Vec<[f64; 2]>, BenchError> {
        let args = CompareArgs { secs, ..self.args.clone() };
        let credentials = self.credentials_of(USER);
        let (args, server, flags): (_, _, &[&str]) = match protocol {
            Protocol::Grpc => return generator::grpc(&args, args.port + GRPC_PORT, servers.open.pid()),
            Protocol::Plain => (args, &servers.open, &[]),
            Protocol::Tls => (args, &servers.open, &["--tls"]),
            Protocol::Acl => (CompareArgs { secs, ..self.secured_args() }, &servers.secured, &["--credentials"]),
        };
        let mut words = vec!["send", "--topic", TOPIC, "--conns", "8", "--inflight", "32", "--warmup", "0.5"];
        words.extend(flags);
        if protocol == Protocol::Acl {
            words.extend(credentials.to_str());
        }
        let before = ResourceUsage::of(server.pid());
        let sent = generator::bench(&args, &words)?;
        if sent.acknowledged == 0 {
            return Err(server.failure("acknowledged no send"));
        }
        Ok(vec![[sent.msg_per_s, (ResourceUsage::of(server.pid()).cpu_us - before.cpu_us) / sent.acknowledged as f64]])
    }
}

pub(super) fn markdown(args: &CompareArgs, measured: &Measured, sides: &[&'static str]) -> String {
    let lines = || PROTOCOLS.iter().flat_map(|load| load.2.iter().copied());
    let has_results = |side: &&'static str| lines().any(|[rate, _]| measured.median(rate, side).is_some());
    let sides = Vec::from_iter(sides.iter().copied().filter(has_results));
    let heads = table::heads(&CompareArgs { rmqload: None, ..args.clone() }, &sides, "Load", &[]);
    let mut rows = Vec::new();
    for [rate, cpu] in lines() {
        let cell = |side: &&'static str| match measured.median(rate, side).zip(measured.median(cpu, side)) {
            Some((per_s, us)) => {
                format!("{}; {}{}", number(per_s), number(us), table::disturbance(measured, rate, side))
            }
            None => "-".to_owned(),
        };
        rows.push(std::iter::once(rate.load.to_owned()).chain(sides.iter().map(cell)).collect());
    }
    let secs = args.secs;
    let rounds = args.rounds;
    let notes = table::notes(measured, &sides);
    let table = markdown::table(&heads, rows);
    format!(
        "{table}\nEach cell has messages of 1 KiB per second, and the server's CPU time per message in µs. Each figure is the median of \
         {rounds} alternating rounds of {secs} s.{notes}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::super::tests::args;
    use super::*;

    #[test]
    fn the_table_has_only_the_sides_that_were_measured() {
        let args = args("--loads protocols");
        let (mut measured, [rate, cpu]) = (Measured::new(args.rounds()), PROTOCOLS[1].2[0]);
        measured.record(rate, "uringmq", 90e3, Some(Noise::of_steal(0.0)));
        measured.record(cpu, "uringmq", 7.5, Some(Noise::of_steal(0.0)));
        let table = markdown::unpadded(&markdown(&args, &measured, &["uringmq", "null"]));
        assert!(table.contains("| Remoting, 8 x 32 | - |\n| Remoting with TLS | 90,000; 7.5 |\n"), "{table}");
    }
}
