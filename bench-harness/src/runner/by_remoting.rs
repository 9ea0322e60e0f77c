//! Runs a job with the generators of `bench send`, `e2e`, `mixed`, `pull` and `pop`.
use super::job::{Job, Target};
use super::load::Action;
use super::sample::Sample;
use super::table::QUEUES;
use crate::load::pop::Pops;
use crate::load::pull::{Drain, drain_all};
use crate::load::{Load, e2e, mixed, pop};
use crate::on_executor;
use crate::support::error::BenchError;
use crate::support::peer::Caller;
use crate::support::report::Tally;
use std::net::SocketAddr;
use std::ops::Range;
use std::thread;
use std::time::Duration;

/// The messages that a pull or a pop asks for.
const BATCH: u32 = 32;

pub(super) fn run(target: &Target, job: &Job) -> Result<Sample, BenchError> {
    if job.load.action == Action::SendBesideLag {
        return thread::scope(|scope| {
            let producer = scope.spawn(|| on_own_executor(target, job));
            lag(target, job, || producer.is_finished())?;
            producer.join().expect("the producer does not panic")
        });
    }
    on_own_executor(target, job)
}

fn on_own_executor(target: &Target, job: &Job) -> Result<Sample, BenchError> {
    let (broker, job) = (target.broker, job.clone());
    on_executor(target.generator.cpu, move || async move {
        let (tally, over) = counts(broker, &job).await?;
        Ok(Sample::of(&job.load, &tally, over))
    })
}

/// Returns the counts, and the length of the measured period.
async fn counts(broker: SocketAddr, job: &Job) -> Result<(Tally, Duration), BenchError> {
    let conns = job.load.conns;
    match job.load.action {
        Action::Send | Action::SendBesideLag => {
            let load = Load::new(job.plan());
            load.run(broker, conns, |_, _| ()).await?;
            Ok((load.tally(), load.measured()))
        }
        Action::Receipt { groups } => {
            let caller = Caller::dial(broker).await?;
            let tally = e2e::round(&caller, job.plan(), conns, groups, |_, _, _| ()).await;
            caller.close().await;
            Ok((tally?, job.measured))
        }
        Action::Mixed => Ok((mixed::round(broker, &job.plan(), conns).await?, job.measured)),
        Action::Pull => drain_all(broker, &drain(job, 0..job.load.queues), |_, _| ()).await,
        Action::Pop => {
            let pops = Pops { topic: job.topic.clone(), conns, max_msgs: BATCH as i32, time_max: job.measured };
            pop::drain(broker, pops).await
        }
    }
}

fn drain(job: &Job, queues: Range<u32>) -> Drain {
    // Checks would limit the rate, and the null server's records do not pass them.
    let check = false;
    Drain { topic: job.topic.clone(), queues, conns: job.load.conns, max_msgs: BATCH, from: None, follow: None, check }
}

/// Reads the job's backlog, a few queues at a time and again and again, until `has_ended`.
fn lag(target: &Target, job: &Job, has_ended: impl Fn() -> bool) -> Result<(), BenchError> {
    let backlog = job.filling().expect("a load beside lagging consumers has a backlog");
    for first in (0..backlog.load.queues).step_by(QUEUES as usize).cycle() {
        if has_ended() {
            break;
        }
        let (broker, drain) = (target.broker, drain(&backlog, first..first + QUEUES));
        on_executor(None, move || async move { drain_all(broker, &drain, |_, _| ()).await })?;
    }
    Ok(())
}
