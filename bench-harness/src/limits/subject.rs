//! The server under test in `bench limits`, and the well-behaved client that runs during each case.
use super::LimitsArgs;
use crate::support::error::BenchError;
use crate::support::pauses::{PauseWatch, Pauses};
use crate::support::peer::{Caller, Outgoing, PullRequest};
use crate::support::ports::free_port;
use crate::support::process::{Server, shown};
use crate::support::usage::{ResourceUsage, peak_resident_kb};
use futures_lite::future::zip;
use nix::sys::signal::Signal;
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use uringmq_proto::codes::response;
use uringmq_runtime::sleep;

const START_MAX: Duration = Duration::from_secs(120);
const HEALTHY_TOPIC: &str = "Healthy";
const HEALTHY_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Subject {
    server: Server,
    command: String,
    dir: PathBuf,
    pub(super) broker: SocketAddr,
    pub(super) namesrv: SocketAddr,
}

/// The well-behaved client's slowest request and its number of `SYSTEM_BUSY` responses.
#[derive(Default)]
pub(super) struct Health {
    slowest: Duration,
    busy: u32,
    pauses: Pauses,
}

impl Subject {
    pub(super) async fn start(args: &LimitsArgs, more: &str) -> Result<Self, BenchError> {
        let port = || {
            free_port().map(|port| SocketAddr::from(([127, 0, 0, 1], port))).map_err(BenchError::io("finding a port"))
        };
        let (broker, namesrv) = (port()?, port()?);
        let dir = args.dir.join(format!("uringmq-limits-{}", broker.port()));
        let conf = format!(
            "brokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort={}\nnamesrvAddr={namesrv}\nstorePathRootDir={}\nmetricsExporterType=DISABLE\ngrpcPort=-1\n{more}\n{}\n",
            broker.port(),
            dir.join("store").display(),
            args.set.join("\n")
        );
        let written = std::fs::create_dir(&dir).and_then(|()| std::fs::write(dir.join("broker.conf"), conf));
        written.map_err(BenchError::io(format!("creating {}", dir.display())))?;
        let own = shown(&std::env::current_exe().map_err(BenchError::io("finding this binary"))?);
        let command =
            format!("{} standalone -c {}", args.server.as_ref().unwrap_or(&own), shown(&dir.join("broker.conf")));
        let subject = Subject { server: Server::start(&command)?, command, dir, broker, namesrv };
        subject.server.ready("uringmq ready", START_MAX).await?;
        Ok(subject)
    }

    pub(super) async fn kill_and_restart(&mut self) -> Result<(), BenchError> {
        self.server.signal(Signal::SIGKILL);
        self.server.ended().await;
        self.server = Server::start(&self.command)?;
        self.server.ready("uringmq ready", START_MAX).await.map(drop)
    }

    /// Shuts the server down gracefully, which makes it complete all deferred writes.
    pub(super) async fn stop(&self) -> Result<(), BenchError> {
        self.server.signal(Signal::SIGTERM);
        self.server.ended().await;
        self.server.await_shutdown(START_MAX)
    }

    pub(super) fn cpu_secs(&self) -> f64 {
        ResourceUsage::of(self.server.pid()).cpu_us / 1e6
    }

    /// Formats the server's peak memory and the well-behaved client's results, for the end of a case's output line.
    pub(super) fn summary(&self, health: &Health) -> Result<String, BenchError> {
        let peak_mb = peak_resident_kb(self.server.pid()).map_err(|_| self.server.failure("ended"))? / 1024.0;
        let busy = if health.busy > 0 { format!(", {} sends refused", health.busy) } else { String::new() };
        let mark = health.pauses.mark();
        Ok(format!(
            "peak memory {peak_mb:.0} MiB; healthy client at most {} ms{busy}{mark}",
            health.slowest.as_millis()
        ))
    }

    /// Runs `work` while a healthy client sends a message of `bytes` and pulls the last one, again and again.
    pub(super) async fn beside<T>(
        &self,
        bytes: usize,
        work: impl Future<Output = Result<T, BenchError>>,
    ) -> Result<(T, Health), BenchError> {
        let caller = Caller::dial(self.broker).await?;
        let body = vec![b'h'; bytes];
        let message =
            Outgoing { topic: HEALTHY_TOPIC, half: false, queue: 0, properties: "", body: &body, batch: false };
        caller.create_topic(HEALTHY_TOPIC, 1).await?;
        let first = caller.send_for_offset(&message).await?;
        let mut last = first.ok_or_else(|| self.server.failure("refused the healthy client's first message"))?;
        let done = Cell::new(false);
        let mut health = Health::default();
        let healthy = async {
            while !done.get() {
                sleep(HEALTHY_PAUSE).await;
                let begun = Instant::now();
                caller.pull(HEALTHY_TOPIC, &PullRequest { queue: 0, offset: last, max_msgs: 1, hold: true }).await?;
                let pulled = Instant::now();
                let answer = caller.send(&message).await?;
                health.slowest = health.slowest.max(pulled - begun).max(pulled.elapsed());
                match answer.code {
                    response::SUCCESS => last += 1,
                    response::SYSTEM_BUSY => health.busy += 1,
                    _ => return Err(BenchError::refused("the healthy client's send", &answer)),
                }
            }
            Ok(())
        };
        let pause_watch = PauseWatch::start();
        let work = async {
            let outcome = work.await;
            done.set(true);
            outcome
        };
        let (outcome, healthy) = zip(work, healthy).await;
        health.pauses = pause_watch.end().await;
        match healthy.and(outcome) {
            Err(_) if self.server.has_ended() => Err(self.server.failure("ended")),
            outcome => Ok((outcome?, health)),
        }
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        self.server.signal(Signal::SIGKILL);
        self.server.wait(START_MAX);
        let _ = std::fs::remove_dir_all(&self.dir); // Best effort: a leftover directory is recognizable by its name.
    }
}
