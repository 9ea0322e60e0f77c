//! Runs a job with the gRPC clients.
use super::job::Job;
use super::load::Action;
use super::sample::Sample;
use crate::grpc::paced::{self, Schedule};
use crate::grpc::push::PushConsumer;
use crate::grpc::session::{Role, await_route};
use crate::grpc::{block_on, loads};
use crate::load::Pace;
use crate::support::error::BenchError;
use crate::support::pauses::PauseWatch;
use crate::support::report::{Tally, Totals};
use std::cell::RefCell;
use std::future::ready;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_gateway::api::Message;
use uringmq_proto::codes::response;

/// Waits for the topic's route. For a consumer, also removes the messages that earlier runs have left.
pub(super) fn prepare(gateway: SocketAddr, job: &Job) -> Result<(), BenchError> {
    block_on(async {
        await_route(gateway, &job.topic).await?;
        if job.load.action == Action::Send { Ok(()) } else { loads::drain(gateway, &job.topic).await }
    })
}

pub(super) fn run(gateway: SocketAddr, job: &Job) -> Result<Sample, BenchError> {
    block_on(async {
        match job.load.action {
            Action::Send | Action::Receipt { .. } => send(gateway, job).await,
            Action::Pull => receive(gateway, job).await,
            Action::Pop => push(gateway, job).await,
            Action::Mixed | Action::SendBesideLag => unreachable!("`Load::by` refuses them"),
        }
    })
}

async fn send(gateway: SocketAddr, job: &Job) -> Result<Sample, BenchError> {
    let producers = loads::connect(gateway, &job.topic, job.load.conns, Role::Producer).await?;
    let consumer = if job.load.ends_at_receipt() { Some(PushConsumer::open(gateway, &job.topic).await?) } else { None };
    let pause_watch = PauseWatch::after(job.warmup);
    let schedule = Schedule { start: Instant::now(), pace: job.load.pace, length: job.warmup + job.measured };
    let tally = RefCell::new(Tally { totals: Some(Totals { acknowledged: 0, refused: 0 }), ..Tally::default() });
    // As by remoting, a message belongs to the measured period by its intended send time in an open loop, and by its
    // end in a closed one.
    let is_measured = |intended: Duration| match job.load.pace {
        Pace::Open(_) => intended >= job.warmup,
        Pace::Closed(_) => schedule.start.elapsed() >= job.warmup,
    };
    let record_latency = |intended: Duration| {
        if is_measured(intended) {
            let mut tally = tally.borrow_mut();
            tally.took(schedule.start.elapsed().saturating_sub(intended).as_nanos() as u64);
            tally.msgs += 1;
        }
    };
    let sending = async {
        let on_response = |sent: paced::Sent| {
            if sent.outcome.is_ok() && consumer.is_none() {
                record_latency(sent.intended);
            }
            let mut tally = tally.borrow_mut();
            let code = count_in_totals(&mut tally, sent.outcome)?;
            if is_measured(sent.intended) {
                *tally.codes.entry(code).or_default() += 1;
                if let Some(late) = sent.late {
                    tally.was_late(late.as_nanos() as u64);
                }
            }
            Ok(())
        };
        paced::send(&producers, job.size as usize, schedule, on_response).await?;
        Ok(tally.borrow().totals.map_or(0, |totals| totals.acknowledged))
    };
    match &consumer {
        Some(consumer) => {
            consumer.consume(sending, &|message: &Message| paced::intended(message).map(record_latency)).await?
        }
        None => sending.await?,
    };
    // A server or a consumer that falls behind ends after the schedule, and so has a lower rate.
    let over = schedule.start.elapsed().saturating_sub(job.warmup).max(job.measured);
    let pauses = pause_watch.end().await;
    if let Some(consumer) = &consumer {
        consumer.end().await?;
    }
    loads::end(producers).await?;
    let sample = Sample::of(&job.load, &Tally { pauses, ..tally.take() }, over);
    Ok(Sample { assignments: consumer.as_ref().map(PushConsumer::assignments), ..sample })
}

/// Counts a send, and returns its code. A refusal is how an overloaded server responds, so only a failed call is an
/// error.
fn count_in_totals(tally: &mut Tally, outcome: Result<(), BenchError>) -> Result<i32, BenchError> {
    let totals = tally.totals.as_mut().expect("a load that sends has totals");
    let code = match outcome {
        Ok(()) => response::SUCCESS, // As for remoting, which a tally counts by the same rule.
        Err(BenchError::Refused { code, .. }) => code,
        Err(error) => return Err(error),
    };
    if code == response::SUCCESS {
        totals.acknowledged += 1;
    } else {
        totals.refused += 1;
    }
    Ok(code)
}

async fn receive(gateway: SocketAddr, job: &Job) -> Result<Sample, BenchError> {
    let Pace::Closed(inflight) = job.load.pace else { unreachable!("a consumer has no rate") };
    let sessions = loads::connect(gateway, &job.topic, job.load.conns, Role::Consumer).await?;
    let mut backlog = job.backlog as usize;
    let receiving = loads::receive(&sessions, inflight, Instant::now() + job.measured, &mut backlog);
    let sample = timed(job, async { Ok(receiving.await? as u64) }).await?;
    loads::end(sessions).await?;
    Ok(sample)
}

async fn push(gateway: SocketAddr, job: &Job) -> Result<Sample, BenchError> {
    let consumer = PushConsumer::open(gateway, &job.topic).await?;
    let sample = timed(job, consumer.consume(ready(Ok(job.backlog)), &|_| Ok(()))).await?;
    consumer.end().await?;
    Ok(Sample { assignments: Some(consumer.assignments()), ..sample })
}

/// Measures the rate of a consumer, which returns its number of messages.
async fn timed(job: &Job, consuming: impl Future<Output = Result<u64, BenchError>>) -> Result<Sample, BenchError> {
    let pause_watch = PauseWatch::start();
    let begun = Instant::now();
    let msgs = consuming.await?;
    let over = begun.elapsed();
    Ok(Sample::of(&job.load, &Tally { msgs, pauses: pause_watch.end().await, ..Tally::default() }, over))
}
