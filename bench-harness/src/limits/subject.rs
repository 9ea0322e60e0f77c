//! The server under test in `bench limits`, and the well-behaved client that runs during each case.
use super::LimitsArgs;
use crate::runner::lone::{Lone, Parts};
use crate::support::error::BenchError;
use crate::support::pauses::PauseWatch;
use crate::support::peer::{Caller, Outgoing, PullRequest};
use crate::support::process::{shown, this_binary};
use crate::support::usage::{ResourceUsage, peak_resident_kb};
use futures_lite::future::zip;
use std::cell::Cell;
use std::time::{Duration, Instant};
use uringmq_bench_report::pauses::Pauses;
use uringmq_proto::codes::response;
use uringmq_runtime::sleep;

const HEALTHY_TOPIC: &str = "Healthy";
const HEALTHY_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Subject {
    pub(super) lone: Lone,
}

/// The well-behaved client's slowest request and its number of `SYSTEM_BUSY` responses.
#[derive(Default)]
pub(super) struct Health {
    slowest: Duration,
    busy: u32,
    pauses: Pauses,
}

impl Subject {
    /// `more` has the case's own lines of configuration.
    pub(super) fn start(args: &LimitsArgs, more: &str) -> Result<Self, BenchError> {
        let program = args.server.clone().unwrap_or(shown(&this_binary()?));
        let conf = Vec::from_iter(more.lines().map(str::to_owned).chain(args.set.iter().cloned()));
        Ok(Subject { lone: Lone::start(&program, Parts::WithNameServer, &args.dir, &conf)? })
    }

    pub(super) fn cpu_secs(&self) -> f64 {
        ResourceUsage::of(self.lone.server.pid()).cpu_us / 1e6
    }

    /// Formats the server's peak memory and the well-behaved client's results, for the end of a case's output line.
    pub(super) fn summary(&self, health: &Health) -> Result<String, BenchError> {
        let peak_mb = peak_resident_kb(self.lone.server.pid()).map_err(|_| self.lone.server.failure("ended"))? / 1024.0;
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
        let caller = Caller::dial(self.lone.broker).await?;
        let body = vec![b'h'; bytes];
        let message =
            Outgoing { topic: HEALTHY_TOPIC, half: false, queue: 0, properties: "", body: &body, batch: false };
        caller.create_topic(HEALTHY_TOPIC, 1).await?;
        let first = caller.send_for_offset(&message).await?;
        let mut last = first.ok_or_else(|| self.lone.server.failure("refused the healthy client's first message"))?;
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
            Err(_) if self.lone.server.has_ended() => Err(self.lone.server.failure("ended")),
            outcome => Ok((outcome?, health)),
        }
    }
}
