//! Runs the loads of `bench send`, `pop` and `e2e` against a group's master, and checks their counts.
use super::sample::{Cost, Sample, Workload};
use crate::load::pop::Pops;
use crate::load::{Kind, Load, Pace, Plan, e2e, pop};
use crate::on_executor;
use crate::support::error::BenchError;
use crate::support::peer::query;
use crate::support::report::Tally;
use std::time::Duration;

const QUEUES: u32 = 8;
const CONNS: u32 = 8;
const INFLIGHT: u32 = 32;
const POP_BATCH: i32 = 32;
/// The time limit of a load that ends at a count. `Nodes::supervise` gives up long before it.
const UNLIMITED: Duration = Duration::from_secs(100_000_000);

fn plan(workload: &Workload, pace: Pace) -> Plan {
    Plan {
        topics: vec![workload.topic.clone()],
        kind: Kind::Plain,
        queues: QUEUES,
        size: workload.size,
        has_json_bodies: false,
        batch: 1,
        pace,
        stamp: None,
        warmup: workload.warmup,
        measured: workload.measured,
        count: None,
    }
}

/// Also gives the consumer group offsets of 0, because a gRPC consumer without offsets may skip the backlog.
pub(super) fn create_topic(workload: &Workload) -> Result<(), BenchError> {
    let topic = workload.topic.clone();
    query(workload.master, async move |caller| {
        caller.create_topic(&topic, QUEUES).await?;
        caller.create_group().await?;
        for queue in 0..QUEUES {
            caller.commit_offset(&topic, queue, 0).await?;
        }
        Ok(())
    })
}

pub(super) fn store_backlog(workload: &Workload) -> Result<(), BenchError> {
    let timed = plan(workload, Pace::Closed(INFLIGHT));
    let counted = Plan { warmup: Duration::ZERO, measured: UNLIMITED, count: Some(workload.backlog), ..timed };
    let tally = run_sends(workload, counted, CONNS)?;
    check_stored(workload, acknowledged(&tally)?)
}

pub(super) fn round(workload: &Workload) -> Result<Sample, BenchError> {
    closed_loop(workload, 1, Pace::Closed(1))
}

pub(super) fn send(workload: &Workload) -> Result<Sample, BenchError> {
    closed_loop(workload, CONNS, Pace::Closed(INFLIGHT))
}

fn closed_loop(workload: &Workload, conns: u32, pace: Pace) -> Result<Sample, BenchError> {
    let cpu_before = workload.cpu_time()?;
    let tally = run_sends(workload, plan(workload, pace), conns)?;
    let cost = Cost { cpu: workload.cpu_time()? - cpu_before, messages: acknowledged(&tally)? };
    check_stored(workload, cost.messages)?;
    Sample::of_latencies(cost, workload.measured, &tally)
}

fn run_sends(workload: &Workload, plan: Plan, conns: u32) -> Result<Tally, BenchError> {
    let master = workload.master;
    on_executor(None, move || async move {
        let load = Load::new(plan);
        load.run(master, conns, |_, _| ()).await?;
        Ok(load.tally())
    })
}

pub(super) fn pop(workload: &Workload) -> Result<Sample, BenchError> {
    let master = workload.master;
    let pops = Pops { topic: workload.topic.clone(), conns: CONNS, max_msgs: POP_BATCH, time_max: UNLIMITED };
    let cpu_before = workload.cpu_time()?;
    let (tally, over) = on_executor(None, move || pop::drain(master, pops))?;
    let cost = Cost { cpu: workload.cpu_time()? - cpu_before, messages: tally.msgs };
    if tally.errors() > 0 {
        return Err(BenchError::Process(format!("acknowledgements were refused; response codes: {:?}", tally.codes)));
    }
    check_count("were popped", tally.msgs, workload.backlog)?;
    Ok(Sample::of_rate(cost, over, tally.pauses))
}

pub(super) fn end_to_end(workload: &Workload) -> Result<Sample, BenchError> {
    let plan = plan(workload, Pace::Open(workload.rate));
    let cpu_before = workload.cpu_time()?;
    let tally = query(workload.master, async move |caller| e2e::round(caller, plan, 1, 1, |_, _, _| ()).await)?;
    let cost = Cost { cpu: workload.cpu_time()? - cpu_before, messages: acknowledged(&tally)? };
    check_count("arrived", cost.messages - tally.missing, cost.messages)?;
    Sample::of_latencies(cost, workload.measured, &tally)
}

/// Returns the number of messages sent. Fails if any was refused, because the figures would then be of another load.
fn acknowledged(tally: &Tally) -> Result<u64, BenchError> {
    let totals = tally.totals.expect("the load sends");
    if totals.refused > 0 {
        return Err(BenchError::Process(format!(
            "{} sends were refused or got no response; response codes in the measured period: {:?}",
            totals.refused, tally.codes
        )));
    }
    Ok(totals.acknowledged)
}

/// Checks that the topic's queues hold as many messages as were acknowledged.
pub(super) fn check_stored(workload: &Workload, acknowledged: u64) -> Result<(), BenchError> {
    let topic = workload.topic.clone();
    let ends = query(workload.master, async move |caller| caller.max_offsets(&topic, QUEUES).await)?;
    check_count("are stored", ends.iter().sum::<i64>() as u64, acknowledged)
}

fn check_count(what: &str, found: u64, acknowledged: u64) -> Result<(), BenchError> {
    if found != acknowledged {
        return Err(BenchError::Wrong(format!("{acknowledged} sends were acknowledged, but {found} messages {what}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::report::Totals;

    #[test]
    fn a_missing_or_surplus_message_is_a_failed_check() {
        assert!(check_count("arrived", 10, 10).is_ok());
        assert!(matches!(check_count("arrived", 9, 10), Err(BenchError::Wrong(_))));
        assert!(matches!(check_count("arrived", 11, 10), Err(BenchError::Wrong(_))));
    }

    #[test]
    fn a_refused_send_ends_the_run_without_counting_as_lost() {
        let tally = |refused| Tally { totals: Some(Totals { acknowledged: 7, refused }), ..Tally::default() };
        assert_eq!(acknowledged(&tally(0)).unwrap(), 7);
        assert!(matches!(acknowledged(&tally(1)), Err(BenchError::Process(_))));
    }
}
