//! Configures and starts each of the servers being compared.
use super::CompareArgs;
use super::dirs::RingDir;
use crate::load::Kind as MessageKind;
use crate::runner::load::{Load, Protocol, Servers};
use crate::support::error::BenchError;
use crate::support::process::{shown, this_binary};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use uringmq_bench_report::result::DiskWait;
use uringmq_security::signature::Credentials;

const APACHE_BROKER: &str = "org.apache.rocketmq.broker.BrokerStartup";
const UNSYNCED: &str = "flushDiskType=ASYNC_FLUSH";
/// The offsets of a side's other ports from its main one. The NameServer's is above those of a master and its slave.
const GRPC_PORT: u16 = 5;
const SECOND_BROKER_PORT: u16 = 10;
const NAME_SERVER_PORT: u16 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flush {
    /// What each server does unless told otherwise: UringMQ syncs, and the others do not.
    Default,
    Async,
    Sync,
}

impl Flush {
    pub(super) fn of(servers: Servers) -> Flush {
        if servers == Servers::Syncing { Flush::Sync } else { Flush::Default }
    }
}

/// The users of a broker with ACL. They share one random secret.
pub(super) struct Login {
    pub(super) secret: String,
}

impl Login {
    pub(super) const ADMINISTRATOR: &str = "bench-admin";

    pub(super) fn random() -> Login {
        Login { secret: format!("s{:x}", fastrand::u128(..)) }
    }

    pub(super) fn of_administrator(&self) -> Credentials {
        Credentials::new(Login::ADMINISTRATOR, &self.secret)
    }

    /// The lines that make either product check requests.
    pub(super) fn conf(&self) -> [String; 6] {
        const AUTH: &str = "org.apache.rocketmq.auth";
        let (administrator, secret) = (Login::ADMINISTRATOR, &self.secret);
        [
            "authenticationEnabled=true".to_owned(),
            "authorizationEnabled=true".to_owned(),
            format!(r#"initAuthenticationUser={{"username":"{administrator}","password":"{secret}"}}"#),
            format!(r#"innerClientAuthenticationCredentials={{"accessKey":"bench-inner","secretKey":"{secret}"}}"#),
            format!(
                "authenticationMetadataProvider={AUTH}.authentication.provider.LocalAuthenticationMetadataProvider"
            ),
            format!("authorizationMetadataProvider={AUTH}.authorization.provider.LocalAuthorizationMetadataProvider"),
        ]
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// A server under comparison: its name, its command line without the configuration file, and its configuration lines.
pub(super) struct Side {
    name: &'static str,
    port: u16,
    command: Vec<String>,
    conf: Vec<String>,
    kind: Kind,
    /// The ring directory; set only for the server with `asyncFlushAck=MEMORY`.
    rings: Option<RingDir>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The Apache broker, which needs its home directory as a system property.
    Apache,
    Ours,
    /// rocketmq-rust, which needs its home directory in the environment.
    Rust,
    /// Stores nothing and reads no configuration.
    Null,
    /// Like `Null`, but responds to a send only after a direct write.
    Writing,
}

impl Side {
    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn broker(&self) -> SocketAddr {
        loopback(self.port)
    }

    /// The slave of a pair, or the broker with ACL in `--loads protocols`.
    pub(super) fn second_broker(&self) -> SocketAddr {
        loopback(self.port + SECOND_BROKER_PORT)
    }

    pub(super) fn gateway(&self) -> SocketAddr {
        loopback(self.port + GRPC_PORT)
    }

    pub(super) fn name_server(&self) -> SocketAddr {
        loopback(self.port + NAME_SERVER_PORT)
    }

    /// Makes all brokers of this side check their users.
    pub(super) fn require(&mut self, login: &Login) {
        self.conf.extend(login.conf());
    }

    pub(super) fn can_run(&self, load: &Load) -> bool {
        let needs_full_broker = load.protocol == Protocol::Grpc
            || load.kind == MessageKind::Transactional
            || load.servers == Servers::WithManyTopics
            || load.servers.have_backlogs();
        if needs_full_broker && !self.fills() {
            return false;
        }
        if load.ends_at_receipt() && !self.stores() {
            return false;
        }
        self.has_use_for(Flush::of(load.servers))
    }

    /// Under `SYNC_FLUSH`, the side that acknowledges from memory is the same as the plain one.
    pub(super) fn has_use_for(&self, flush: Flush) -> bool {
        flush != Flush::Sync || !self.acks_from_memory()
    }

    fn syncs(&self, flush: Flush) -> bool {
        match flush {
            Flush::Default => self.is_uringmq() && !self.conf.iter().any(|line| line == UNSYNCED),
            Flush::Async => false,
            Flush::Sync => true,
        }
    }

    pub(super) fn waits_for(&self, flush: Flush) -> DiskWait {
        match self.kind {
            Kind::Null => DiskWait::Nothing,
            _ if self.syncs(flush) => DiskWait::Sync,
            Kind::Ours | Kind::Writing if !self.acks_from_memory() => DiskWait::Write,
            _ => DiskWait::Nothing,
        }
    }

    pub(super) fn stores(&self) -> bool {
        !matches!(self.kind, Kind::Null | Kind::Writing)
    }

    /// Whether the server can store gigabytes within minutes, as loads with a backlog require.
    pub(super) fn fills(&self) -> bool {
        matches!(self.kind, Kind::Apache | Kind::Ours)
    }

    /// Whether the server exits if it cannot register with a NameServer.
    pub(super) fn needs_name_server(&self) -> bool {
        self.kind == Kind::Rust
    }

    pub(super) fn is_uringmq(&self) -> bool {
        self.kind == Kind::Ours
    }

    pub(super) fn is_jvm(&self) -> bool {
        self.kind == Kind::Apache
    }

    pub(super) fn uses_disk(&self) -> bool {
        self.kind != Kind::Null
    }

    /// Whether this is UringMQ with `asyncFlushAck=MEMORY`, which makes a difference only under `ASYNC_FLUSH`.
    pub(super) fn acks_from_memory(&self) -> bool {
        self.rings.is_some()
    }

    /// Removes the ring files left by killed brokers, whose stores are being removed too.
    pub(super) fn clear_rings(&self) -> Result<(), BenchError> {
        self.rings.as_ref().map_or(Ok(()), RingDir::clear)
    }

    /// Fails if a running broker that should acknowledge from memory has no ring. It then acknowledges after the
    /// write, and would be measured under the wrong title.
    pub(super) fn check_ring(&self) -> Result<(), BenchError> {
        match self.rings.as_ref().map(RingDir::path) {
            Some(dir) if !std::fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some()) => {
                let dir = dir.display();
                Err(BenchError::Process(format!("the broker has no ring in {dir}: it ignores asyncFlushAck=MEMORY")))
            }
            _ => Ok(()),
        }
    }

    /// Writes the configuration into `dir` and returns the command line. The lines in `ours_more` are added only for
    /// UringMQ.
    pub(super) fn command(&self, dir: &Path, flush: Flush, ours_more: &[String]) -> Result<String, BenchError> {
        self.command_with(dir, flush, if self.is_uringmq() { ours_more } else { &[] })
    }

    /// Like [`Side::command`], for a broker that also serves gRPC. For Apache this runs the proxy in local mode, which
    /// also binds the port after that of gRPC.
    pub(super) fn gateway_command(&self, dir: &Path, flush: Flush, ours_more: &[String]) -> Result<String, BenchError> {
        let (port, names) = (self.gateway().port(), self.name_server());
        let mut lines =
            vec![format!("namesrvAddr={names}"), format!("grpcPort={port}"), format!("haListenPort={}", self.port + 1)];
        if self.is_uringmq() {
            lines.extend_from_slice(ours_more);
        }
        let command = self.command_with(dir, flush, &lines)?;
        if !self.is_jvm() {
            return Ok(command);
        }
        let file = dir.join("proxy.json");
        let proxy = serde_json::json!({
            "rocketMQClusterName": "DefaultCluster",
            "localServeAddr": "127.0.0.1",
            "grpcServerPort": port,
            "remotingListenPort": port + 1,
        });
        std::fs::write(&file, proxy.to_string()).map_err(BenchError::io(format!("writing {}", file.display())))?;
        let start = format!("org.apache.rocketmq.proxy.ProxyStartup -pm local -n {names} -pc {} -bc", shown(&file));
        Ok(format!("env ROCKETMQ_HOME={} {}", shown(dir), command.replace(&format!("{APACHE_BROKER} -c"), &start)))
    }

    /// Like [`Side::command`], but adds the lines in `more` for any broker. They replace existing lines with the same
    /// key.
    pub(super) fn command_with(&self, dir: &Path, flush: Flush, more: &[String]) -> Result<String, BenchError> {
        if self.kind == Kind::Null {
            return Ok(self.command.join(" "));
        }
        std::fs::create_dir_all(dir).map_err(BenchError::io(format!("creating {}", dir.display())))?;
        let dir = dir.canonicalize().map_err(BenchError::io(format!("finding {}", dir.display())))?;
        if self.kind == Kind::Writing {
            let sync = if self.syncs(flush) { " --sync" } else { "" };
            return Ok(format!("{} --write {}{sync}", self.command.join(" "), shown(&dir.join("log"))));
        }
        let flush = if self.syncs(flush) { "flushDiskType=SYNC_FLUSH" } else { UNSYNCED }.to_owned();
        let store = dir.join("store");
        let mut conf = self.conf.clone();
        conf.push(format!("storePathRootDir={}", store.display()));
        conf.push(format!("storePathCommitLog={}", store.join("commitlog").display()));
        for line in [&flush].into_iter().chain(more) {
            let key = line.split_once('=').map_or(line.as_str(), |(key, _)| key);
            conf.retain(|other| other.split_once('=').is_none_or(|(other, _)| other != key));
            conf.push(line.clone());
        }
        let file = dir.join("broker.conf");
        std::fs::write(&file, conf.join("\n") + "\n").map_err(BenchError::io(format!("writing {}", file.display())))?;
        let mut command = self.command.join(" ");
        let home = shown(&dir);
        match self.kind {
            Kind::Apache => {
                command = command.replacen("java ", &format!("java -Drocketmq.home.dir={home} -Duser.home={home} "), 1);
            }
            Kind::Rust => command = format!("env ROCKETMQ_HOME={home} HOME={home} {command}"),
            Kind::Ours | Kind::Null | Kind::Writing => {}
        }
        Ok(format!("{command} -c {}", shown(&file)))
    }
}

fn conf(args: &CompareArgs) -> Vec<String> {
    let port = args.port;
    [
        "brokerClusterName=DefaultCluster",
        "brokerName=broker-a",
        "brokerId=0",
        "brokerIP1=127.0.0.1",
        "brokerRole=ASYNC_MASTER",
        "autoCreateTopicEnable=true",
    ]
    .iter()
    .map(ToString::to_string)
    .chain([format!("listenPort={port}")])
    .collect()
}

fn pinned(args: &CompareArgs, rest: impl IntoIterator<Item = String>) -> Vec<String> {
    let pin = args.server_cpus.iter().flat_map(|cpus| ["taskset".to_owned(), "-c".to_owned(), cpus.clone()]);
    pin.chain(rest).collect()
}

/// Returns the path of the UringMQ binary under test.
pub(super) fn binary(args: &CompareArgs) -> Result<PathBuf, BenchError> {
    match &args.ours {
        Some(binary) => Ok(binary.clone()),
        None => this_binary(),
    }
}

/// The side for a value of `--sides`.
pub(super) fn named(args: &CompareArgs, name: &str) -> Result<Side, BenchError> {
    match name {
        "apache" => apache(args),
        "uringmq" => ours(args),
        "memory" => memory(args, Path::new("/dev/shm")),
        "rust" => rust(args),
        "writing" => writing(args),
        _ => null(args),
    }
}

fn null(args: &CompareArgs) -> Result<Side, BenchError> {
    let words = [shown(&binary(args)?), "bench null --listen".to_owned(), loopback(args.port).to_string()];
    Ok(Side {
        name: "null",
        port: args.port,
        command: pinned(args, words),
        conf: Vec::new(),
        kind: Kind::Null,
        rings: None,
    })
}

fn writing(args: &CompareArgs) -> Result<Side, BenchError> {
    let mut side = Side { name: "writing", kind: Kind::Writing, ..null(args)? };
    side.command.extend(args.writing_cpu.map(|cpu| format!("--cpu {cpu}")));
    Ok(side)
}

fn ours(args: &CompareArgs) -> Result<Side, BenchError> {
    let binary = binary(args)?;
    let mut conf = conf(args);
    conf.extend(args.our_conf.iter().cloned());
    let command = pinned(args, [shown(&binary), "broker".to_owned()]);
    Ok(Side { name: "uringmq", port: args.port, command, conf, kind: Kind::Ours, rings: None })
}

/// UringMQ with `asyncFlushAck=MEMORY`, and its rings in a new directory below `shared_memory`.
fn memory(args: &CompareArgs, shared_memory: &Path) -> Result<Side, BenchError> {
    let mut side = ours(args)?;
    let rings = RingDir::below(shared_memory)?;
    side.conf.extend([
        UNSYNCED.to_owned(),
        "asyncFlushAck=MEMORY".to_owned(),
        format!("asyncFlushRingDir={}", rings.path().display()),
    ]);
    Ok(Side { name: "memory", rings: Some(rings), ..side })
}

/// The broker of the crate `rocketmq-broker`.
fn rust(args: &CompareArgs) -> Result<Side, BenchError> {
    let Some(binary) = &args.rocketmq_rust else {
        let why = "the rocketmq-rust side needs its binary (cargo install rocketmq-broker): pass --rocketmq-rust";
        return Err(BenchError::Process(why.to_owned()));
    };
    let binary = binary.canonicalize().map_err(BenchError::io(format!("finding {}", binary.display())))?;
    let command = pinned(args, [shown(&binary), "--config-format properties".to_owned()]);
    let mut conf = conf(args);
    conf.push(format!("namesrvAddr={}", loopback(args.port + NAME_SERVER_PORT)));
    Ok(Side { name: "rust", port: args.port, command, conf, kind: Kind::Rust, rings: None })
}

fn apache(args: &CompareArgs) -> Result<Side, BenchError> {
    let lib = match (&args.apache_lib, &args.apache_cache) {
        (Some(lib), _) => lib.clone(),
        (None, Some(cache)) if args.needs_proxy() => {
            fetched(&cache.join("proxy"), "rocketmq-proxy", &args.apache_version)?
        }
        (None, Some(cache)) => fetched(cache, "rocketmq-broker", &args.apache_version)?,
        (None, None) => {
            let why = "the Apache side needs its jars: pass --apache-lib or --apache-cache, or leave it out of --sides";
            return Err(BenchError::Process(why.to_owned()));
        }
    };
    let lib = lib.canonicalize().map_err(BenchError::io(format!("finding {}", lib.display())))?;
    let heap = &args.heap;
    let mut java: Vec<String> = vec!["java".to_owned()];
    java.extend([format!("-Xms{heap}"), format!("-Xmx{heap}"), format!("-XX:MaxDirectMemorySize={heap}")]);
    java.push("-XX:+UseG1GC".to_owned());
    for package in ["java.lang", "java.util", "java.nio"] {
        java.push(format!("--add-opens=java.base/{package}=ALL-UNNAMED"));
    }
    java.push("--add-opens=java.base/sun.nio.ch=ALL-UNNAMED".to_owned());
    java.push("--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED".to_owned());
    java.push(format!("-cp {}", shown(&lib.join("*"))));
    java.push(APACHE_BROKER.to_owned());
    Ok(Side {
        name: "apache",
        port: args.port,
        command: pinned(args, java),
        conf: conf(args),
        kind: Kind::Apache,
        rings: None,
    })
}

/// Returns the directory of the artifact's jars under `cache`, downloading them with Maven if necessary.
fn fetched(cache: &Path, artifact: &str, version: &str) -> Result<PathBuf, BenchError> {
    let lib = cache.join(format!("lib-{version}"));
    if lib.join(format!("{artifact}-{version}.jar")).exists() {
        return Ok(lib);
    }
    std::fs::create_dir_all(cache).map_err(BenchError::io(format!("creating {}", cache.display())))?;
    let pom = cache.join(format!("pom-{version}.xml"));
    let text = format!(
        r#"<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>uringmq</groupId>
  <artifactId>apache-broker</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>{artifact}</artifactId>
      <version>{version}</version>
    </dependency>
  </dependencies>
</project>
"#
    );
    std::fs::write(&pom, text).map_err(BenchError::io(format!("writing {}", pom.display())))?;
    let lib_shown = std::path::absolute(&lib).map_err(BenchError::io("finding the cache"))?;
    let maven = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(&pom)
        .arg("dependency:copy-dependencies")
        .arg(format!("-DoutputDirectory={}", lib_shown.display()))
        .status()
        .map_err(BenchError::io("running mvn"))?;
    if maven.success() { Ok(lib) } else { Err(BenchError::Process("mvn could not fetch Apache's broker".to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::super::tests::args;
    use super::*;

    #[test]
    fn a_send_has_the_floor_of_what_its_side_waits_for() {
        let waits = |name, flags: &str| {
            let side = named(&args(&format!("--apache-lib . {flags}")), name).unwrap();
            [Flush::Default, Flush::Async, Flush::Sync].map(|flush| side.waits_for(flush))
        };
        let [nothing, write, sync] = [DiskWait::Nothing, DiskWait::Write, DiskWait::Sync];
        assert_eq!(waits("uringmq", ""), [sync, write, sync]);
        assert_eq!(waits("uringmq", "--our-conf flushDiskType=ASYNC_FLUSH"), [write, write, sync]);
        assert_eq!(waits("apache", ""), [nothing, nothing, sync]);
        assert_eq!(waits("null", ""), [nothing; 3]);
    }

    #[test]
    fn the_memory_side_keeps_its_rings_in_a_directory_that_it_removes() {
        let (shared, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let side = memory(&args(""), shared.path()).unwrap();
        side.command(dir.path(), Flush::Default, &[]).unwrap();
        let conf = std::fs::read_to_string(dir.path().join("broker.conf")).unwrap();
        assert!(conf.contains("\nasyncFlushAck=MEMORY\n") && conf.contains("=ASYNC_FLUSH\n"), "{conf}");
        let ring =
            Path::new(conf.lines().find_map(|line| line.strip_prefix("asyncFlushRingDir=")).unwrap()).join("ring");
        assert!(ring.starts_with(shared.path()) && side.check_ring().is_err());
        std::fs::write(&ring, "").unwrap();
        side.check_ring().unwrap();
        side.clear_rings().unwrap();
        assert!(!ring.exists());
        std::fs::write(&ring, "").unwrap();
        drop(side);
        assert_eq!(std::fs::read_dir(shared.path()).unwrap().count(), 0);
    }
}
