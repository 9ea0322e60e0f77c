//! Starts a lone UringMQ server on free ports of loopback, with a new store, for `bench sweep`, `limits` and `costs`.
use crate::support::error::BenchError;
use crate::support::ports::free_port;
use crate::support::process::{Server, shown, unknown_key_warning};
use crate::support::scratch::Scratch;
use nix::sys::signal::Signal;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

const START_MAX: Duration = Duration::from_secs(120);
const STOP_MAX: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parts {
    /// `uringmq broker`
    Broker,
    /// `uringmq standalone`, without its console and gRPC
    WithNameServer,
    /// `uringmq standalone`, without its console
    WithGateway,
}

/// Dropping it kills the server, and then removes its files.
pub(crate) struct Lone {
    pub server: Server,
    pub broker: SocketAddr,
    /// It listens only if [`Parts`] says so, as does `gateway`.
    pub namesrv: SocketAddr,
    pub gateway: SocketAddr,
    pub store: PathBuf,
    /// The server's warnings about keys that it does not know.
    pub unknown_keys: Vec<String>,
    command: String,
    _dirs: Vec<Scratch>,
}

impl Lone {
    /// `program` is the shell's command for `uringmq`. The store is a new directory below `dir`, and `conf` has
    /// further lines of configuration.
    pub(crate) fn start(program: &str, parts: Parts, dir: &Path, conf: &[String]) -> Result<Lone, BenchError> {
        let address = || {
            let port = free_port().map_err(BenchError::io("looking for a free port"))?;
            Ok::<_, BenchError>(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        };
        let (broker, namesrv, gateway) = (address()?, address()?, address()?);
        let home = Scratch::within(dir)?;
        let file = home.path().join("broker.conf");
        let store = home.path().join("store");
        let mut lines = vec![
            "bindAddress=127.0.0.1".to_owned(),
            "brokerIP1=127.0.0.1".to_owned(),
            format!("listenPort={}", broker.port()),
            format!("storePathRootDir={}", store.display()),
        ];
        if parts != Parts::Broker {
            let grpc_port = if parts == Parts::WithGateway { i32::from(gateway.port()) } else { -1 };
            lines.extend([format!("namesrvAddr={namesrv}"), format!("grpcPort={grpc_port}")]);
            lines.push("metricsExporterType=DISABLE".to_owned());
        }
        let mut dirs = vec![home];
        for line in conf {
            lines.push(with_new_directories(line, &mut dirs)?);
        }
        std::fs::write(&file, lines.join("\n") + "\n")
            .map_err(BenchError::io(format!("writing {}", file.display())))?;
        let subcommand = if parts == Parts::Broker { "broker" } else { "standalone" };
        let command = format!("{program} {subcommand} -c {}", shown(&file));
        let server = Server::start(&command)?;
        let log = server.lines_until("uringmq ready", START_MAX)?;
        let unknown_keys = log.iter().filter_map(|line| unknown_key_warning(line)).collect();
        Ok(Lone { server, broker, namesrv, gateway, store, unknown_keys, command, _dirs: dirs })
    }

    pub(crate) fn kill_and_restart(&mut self) -> Result<(), BenchError> {
        self.server.signal(Signal::SIGKILL);
        self.server.wait(STOP_MAX);
        self.server = Server::start(&self.command)?;
        self.server.lines_until("uringmq ready", START_MAX).map(drop)
    }

    /// Shuts the server down, which makes it complete all deferred writes.
    pub(crate) fn stop(&self) -> Result<(), BenchError> {
        self.server.signal(Signal::SIGTERM);
        self.server.await_shutdown(STOP_MAX)
    }
}

/// The directory in a `storePath` key may hold a real store, so it only selects the disk. Other lines stay as they are.
fn with_new_directories(line: &str, dirs: &mut Vec<Scratch>) -> Result<String, BenchError> {
    let Some((key, parents)) = line.split_once('=') else { return Ok(line.to_owned()) };
    if !key.trim().starts_with("storePath") {
        return Ok(line.to_owned());
    }
    let mut paths = Vec::new();
    for parent in parents.split(',') {
        let dir = Scratch::within(Path::new(parent.trim()))?;
        paths.push(dir.path().join("data").display().to_string());
        dirs.push(dir);
    }
    Ok(format!("{key}={}", paths.join(",")))
}
