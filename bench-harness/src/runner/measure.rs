//! Runs one job on one target. [`prepare`] creates what the job needs, [`generate`] only runs it, and [`measure`] also
//! watches the server meanwhile.
use super::job::{Job, Target};
use super::load::{Action, Cache, Protocol};
use super::metric::Metric;
use super::rounds::Ticks;
use super::sample::Sample;
use super::{by_grpc, by_remoting, calm, evict, observe, rmqload};
use crate::support::counters::Counters;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, query};
use crate::support::process::output;
use crate::support::usage::{ResourceUsage, cpu_time};
use nix::unistd::gettid;
use std::process::Command;
use std::thread;
use std::time::Duration;
use uringmq_proto::body::on_call::PROCESS_CPU_US;

/// Creates the job's topics and consumer group, and stores its backlog unless that is there already.
pub(crate) fn prepare(target: &Target, job: &Job) -> Result<(), BenchError> {
    let filling = job.filling();
    for creator in filling.iter().chain([job]) {
        let (topics, queues) = (creator.topics(), creator.load.queues);
        query(target.broker, async move |caller| {
            for topic in &topics {
                caller.provide_topic(topic, queues).await?;
            }
            Ok(())
        })?;
    }
    if job.load.action != Action::Send {
        query(target.broker, Caller::create_group)?;
    }
    let is_grpc = job.load.protocol == Protocol::Grpc;
    if is_grpc {
        by_grpc::prepare(target.gateway()?, job)?;
    }
    let Some(filling) = filling else { return Ok(()) };
    // A gRPC consumer has acknowledged whatever its topic holds.
    if job.backlog > 0 && (is_grpc || stored(target, &filling)? == 0) {
        eprintln!("  storing the backlog of {}", job.load.name);
        generate(target, &filling)?;
    }
    Ok(())
}

/// The maximum offset of each queue that the job uses in its first topic.
pub(crate) fn queue_ends(target: &Target, job: &Job) -> Result<Vec<i64>, BenchError> {
    let (topic, queues) = (job.topics().swap_remove(0), job.load.queues);
    query(target.broker, async move |caller| caller.max_offsets(&topic, queues).await)
}

fn stored(target: &Target, job: &Job) -> Result<u64, BenchError> {
    Ok(queue_ends(target, job)?.iter().sum::<i64>() as u64)
}

/// Runs a job that [`prepare`] has prepared, and returns what its clients saw.
pub(crate) fn generate(target: &Target, job: &Job) -> Result<Sample, BenchError> {
    if !job.is_exact {
        return on_generator_cores(target, job);
    }
    let before = stored(target, job)?;
    let sample = on_generator_cores(target, job)?;
    check_exact(job, &sample, Stored { before, after: stored(target, job)? })?;
    Ok(sample)
}

/// Uses a new thread, because the servers that this one starts would inherit its cores.
fn on_generator_cores(target: &Target, job: &Job) -> Result<Sample, BenchError> {
    let run = || {
        if let Some(cpus) = &target.generator.cpus {
            output(Command::new("taskset").args(["-p", "-c", cpus, &gettid().to_string()]))?;
        }
        match (&target.generator.rmqload, job.load.protocol) {
            (Some(binary), _) if rmqload::can_run(&job.load) => rmqload::run(binary, target.broker, job),
            (_, Protocol::Remoting) => by_remoting::run(target, job),
            (_, Protocol::Grpc) => by_grpc::run(target.gateway()?, job),
        }
    };
    let ticks = Ticks::now();
    let mut sample = thread::scope(|scope| scope.spawn(run).join().expect("the generator does not panic"))?;
    if let Some(noise) = &mut sample.noise {
        noise.steal = ticks.steal_since();
    }
    Ok(sample)
}

/// The messages in a job's queues, before and after its run.
struct Stored {
    before: u64,
    after: u64,
}

/// A refusal is an error too, because the figures would be those of another load.
fn check_exact(job: &Job, sample: &Sample, stored: Stored) -> Result<(), BenchError> {
    let Sample { messages, refused, codes, .. } = sample;
    if *refused > 0 {
        return Err(BenchError::Process(format!(
            "{refused} requests were refused or got no response; response codes in the measured period: {codes:?}"
        )));
    }
    sample.check_none_missing()?;
    let added = stored.after.saturating_sub(stored.before);
    if job.load.is_plain_send() && added != *messages {
        return Err(BenchError::Wrong(format!("{messages} sends were acknowledged, but {added} messages are stored")));
    }
    if !job.load.sends() && stored.after != *messages {
        return Err(BenchError::Wrong(format!("{} messages are stored, but {messages} were consumed", stored.after)));
    }
    if job.load.sends() && !job.measured.is_zero() && sample.curve.is_empty() {
        let over = job.measured;
        return Err(BenchError::Process(format!("no message was measured in {over:?}; raise --secs or --rate")));
    }
    Ok(())
}

/// Like [`generate`], but first sets up the caches, and adds the server's costs and stages. Prints the sample.
pub(crate) fn measure(target: &Target, job: &Job) -> Result<Sample, BenchError> {
    match job.load.cache {
        Cache::Untouched => {}
        Cache::Filled => _ = generate(target, job)?,
        Cache::Evicted => {
            let why = || format!("the load {} evicts the log, so it needs a broker that bench starts", job.load.name);
            evict::evict(&target.pids, target.log_dir.as_ref().ok_or_else(|| BenchError::Process(why()))?)?;
            calm::wait_for_memory();
        }
    }
    let take_stages = || if target.may_have_stages { observe::take_stages(target.broker) } else { Vec::new() };
    take_stages();
    let mut counters = Vec::new();
    if job.counts_costs && job.load.has_goal_for(Metric::SystemCalls) {
        counters.extend(target.pids.iter().map(|pid| Counters::attach(*pid)));
    }
    let before = Usage::of(target, job)?;
    let mut sample = generate(target, job)?;
    let after = Usage::of(target, job)?;
    add_usage(&mut sample, job, &before, &after);
    add_counts(&mut sample, counters);
    if job.load.has_goal_for(Metric::Refused) {
        sample.set(Metric::Refused, sample.refused_percent());
    }
    sample.stages = take_stages();
    if job.load.sends() {
        sample.waits_for = target.waits_for;
    }
    eprintln!("  {}: {sample}", job.key);
    Ok(sample)
}

/// What the servers have used since their start. A part that is not known, or not needed, is `None`.
#[derive(Default)]
struct Usage {
    cpu: Option<Duration>,
    log_end: Option<u64>,
    written_bytes: f64,
    read_bytes: f64,
}

impl Usage {
    fn of(target: &Target, job: &Job) -> Result<Usage, BenchError> {
        let mut usage = Usage::default();
        if target.pids.is_empty() {
            let info = query(target.broker, Caller::runtime_info).unwrap_or_default();
            usage.cpu = info.get(PROCESS_CPU_US).and_then(|us| us.parse().ok()).map(Duration::from_micros);
        }
        for pid in &target.pids {
            *usage.cpu.get_or_insert_default() += cpu_time(*pid)?;
            let of_process = ResourceUsage::of(*pid);
            usage.written_bytes += of_process.disk_bytes;
            usage.read_bytes += of_process.read_bytes;
        }
        if job.counts_costs && job.load.has_goal_for(Metric::Amplification) {
            usage.log_end = query(target.broker, Caller::log_end).ok();
        }
        Ok(usage)
    }
}

fn add_usage(sample: &mut Sample, job: &Job, before: &Usage, after: &Usage) {
    if let Some(cpu) = after.cpu.zip(before.cpu).and_then(|(after, before)| after.checked_sub(before)) {
        sample.set(Metric::Cpu, cpu.as_secs_f64() * 1e6 / sample.messages as f64);
    }
    if let (Some(from), Some(to)) = (before.log_end, after.log_end) {
        let written_bytes = after.written_bytes - before.written_bytes;
        sample.set(Metric::Amplification, written_bytes / to.saturating_sub(from) as f64);
    }
    if job.load.has_goal_for(Metric::BytesRead) {
        sample.set(Metric::BytesRead, (after.read_bytes - before.read_bytes) / sample.bytes as f64);
    }
}

/// Adds nothing if the kernel's performance counters are unavailable.
fn add_counts(sample: &mut Sample, mut counters: Vec<Counters>) {
    if counters.is_empty() {
        return;
    }
    let messages = sample.messages as f64;
    if let Some(calls) = counters.iter_mut().map(Counters::system_calls).sum::<Option<u64>>() {
        sample.set(Metric::SystemCalls, calls as f64 / messages);
    }
    if let Some(cycles) = counters.iter_mut().map(Counters::cycles).sum::<Option<u64>>() {
        sample.set(Metric::Cycles, cycles as f64 / messages / 1000.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ten_messages() -> Sample {
        Sample { messages: 10, curve: vec![(50.0, 1.0)], ..Sample::default() }
    }

    fn check(name: &str, sample: Sample, before: u64, after: u64) -> Result<(), BenchError> {
        check_exact(&Job::example(name), &sample, Stored { before, after })
    }

    #[test]
    fn a_missing_or_surplus_message_is_a_failed_check() {
        for (name, before, exact) in [("send", 5, 15), ("pop", 10, 10)] {
            check(name, ten_messages(), before, exact).unwrap();
            for after in [exact - 1, exact + 1] {
                assert!(matches!(check(name, ten_messages(), before, after), Err(BenchError::Wrong(_))), "{name}");
            }
        }
        assert!(matches!(check("e2e", Sample { missing: 1, ..ten_messages() }, 0, 10), Err(BenchError::Wrong(_))));
    }

    #[test]
    fn a_refusal_or_an_empty_period_ends_the_run_without_counting_as_lost() {
        assert!(matches!(check("send", Sample { refused: 1, ..ten_messages() }, 0, 10), Err(BenchError::Process(_))));
        let empty = check("send", Sample::default(), 0, 0);
        assert!(matches!(empty, Err(BenchError::Process(why)) if why.contains("--secs")));
    }

    #[test]
    fn cpu_time_is_divided_by_all_messages_of_the_run() {
        let usage = |ms| Usage { cpu: Some(Duration::from_millis(ms)), ..Usage::default() };
        for (messages, wanted) in [(4000, Some(250.0)), (0, None)] {
            let mut sample = Sample { messages, ..Sample::default() };
            add_usage(&mut sample, &Job::example("send"), &usage(500), &usage(1500));
            assert_eq!(sample.get(Metric::Cpu), wanted);
        }
    }
}
