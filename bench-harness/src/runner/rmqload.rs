//! Runs a job with `rmqload`, an optional load generator that belongs to neither broker.
use super::job::Job;
use super::load::{Action, Load, Protocol, Servers};
use super::metric::Metric;
use super::rounds::Noise;
use super::sample::Sample;
use crate::load::{Kind, Pace};
use crate::support::error::BenchError;
use crate::support::process::output;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

/// The time limit of a drain, and that of sends that end at a count.
const DRAIN_SECS_MAX: f64 = 600.0;
const COUNTED_SECS_MAX: f64 = 3600.0;

/// Loads that are compared with each other have one generator, so it runs none of those with many topics or backlogs.
pub(super) fn can_run(load: &Load) -> bool {
    load.protocol == Protocol::Remoting
        && matches!(load.action, Action::Send | Action::Pull)
        && matches!(load.kind, Kind::Plain | Kind::Delayed(_))
        && load.servers != Servers::WithManyTopics
        && !load.servers.have_backlogs()
}

pub(super) fn run(binary: &Path, broker: SocketAddr, job: &Job) -> Result<Sample, BenchError> {
    let mut command = Command::new(binary);
    command.args(arguments(broker, job).split(' ')).stdin(Stdio::null());
    // It exits when a signal interrupts its wait, as happens on a machine that was suspended.
    let mut once = || Noise::during(|| parse(&output(&mut command)?, &job.load));
    let (sample, noise) = once().inspect_err(|failure| eprintln!("{failure}")).or_else(|_| once())?;
    Ok(Sample { noise: Some(noise), ..sample })
}

fn arguments(broker: SocketAddr, job: &Job) -> String {
    let Load { queues, conns, batch, .. } = job.load;
    let target = format!("--broker {broker} --topic {} --queues {queues} --conns {conns}", job.topic);
    if job.load.action == Action::Pull {
        return format!("{target} --secs {DRAIN_SECS_MAX} pull");
    }
    let secs = job.measured.as_secs_f64();
    let secs = if job.count.is_some() { secs.min(COUNTED_SECS_MAX) } else { secs };
    let mut words = vec![format!("{target} --secs {secs} send --size {}", job.size)];
    words.push(match job.load.pace {
        Pace::Closed(inflight) => format!("--inflight {inflight}"),
        Pace::Open(rate) => format!("--rate {rate}"),
    });
    if batch > 1 {
        words.push(format!("--batch {batch}"));
    }
    if let Kind::Delayed(level) = job.load.kind {
        words.push(format!("--delay-level {level}"));
    }
    words.push(format!("--warm {}", job.warmup.as_secs_f64()));
    words.extend(job.count.map(|messages| format!("--count {}", messages.div_ceil(batch.into()))));
    words.join(" ")
}

/// Reads `... msg/s=N ... p99.9=N ... codes={0: N, ...}`. The codes count requests.
fn parse(text: &str, load: &Load) -> Result<Sample, BenchError> {
    let unread = || BenchError::Process(format!("cannot parse rmqload output: {text}"));
    let line = text.lines().find(|line| line.contains("msg/s=")).ok_or_else(unread)?;
    let field = |name: &str| {
        let value = line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        value.and_then(|value| value.parse::<f64>().ok()).ok_or_else(unread)
    };
    let mut sample = Sample::of_figure(Metric::MsgPerS, field("msg/s")?, None);
    if !load.sends() {
        return Ok(sample);
    }
    let codes = line.split_once("codes={").and_then(|(_, codes)| codes.split_once('}')).ok_or_else(unread)?.0;
    for code in codes.split(", ").filter(|code| !code.is_empty()) {
        let (code, requests) = code.split_once(": ").ok_or_else(unread)?;
        let messages = requests.parse::<u64>().map_err(|_| unread())? * u64::from(load.batch);
        if code == "0" {
            sample.messages += messages;
        } else {
            sample.refused += messages;
        }
    }
    sample.failed = sample.refused;
    for metric in [Metric::P50, Metric::P99, Metric::P999] {
        sample.set(metric, field(metric.figure())?);
    }
    for percentile in [50.0, 99.0, 99.9, 99.99] {
        sample.curve.push((percentile, field(&format!("p{percentile}"))?));
    }
    Ok(sample)
}

#[cfg(test)]
mod tests {
    use super::super::table::SEND;
    use super::*;

    #[test]
    fn the_printed_line_is_read() {
        let line = "send topic=T conns=8 msgs=1000 err=3 secs=10.00 msg/s=53210 MB/s=54.5 ms: p50=3.800 p99=9.000 p99.9=36.100 p99.99=40.0 max=55.1 codes={2: 3, 0: 1234}";
        let sample = parse(&format!("no progress for 40 s\n{line}\n"), &Load { batch: 10, ..SEND }).unwrap();
        assert_eq!(Vec::from_iter(sample.figures.into_values()), [53210.0, 3.8, 9.0, 36.1]);
        assert_eq!(sample.curve, [(50.0, 3.8), (99.0, 9.0), (99.9, 36.1), (99.99, 40.0)]);
        assert_eq!((sample.messages, sample.refused), (12_340, 30));
        let all_refused = parse(&line.replace("{2: 3, 0: 1234}", "{2: 3}"), &SEND).unwrap();
        assert_eq!((all_refused.messages, all_refused.refused_percent()), (0, 100.0));
        assert!(parse("connection closed by broker", &SEND).is_err());
    }

    #[test]
    fn a_job_becomes_its_flags_and_a_count_is_in_requests() {
        let target = "--broker 127.0.0.1:1 --topic T --queues 8 --conns 8 --secs";
        for (job, wanted) in [
            (Job::example("batch").counted(65), "3600 send --size 1024 --inflight 8 --batch 32 --warm 0 --count 3"),
            (Job::example("open-10k"), "2 send --size 1024 --rate 10000 --warm 0.5"),
            (Job::example("delayed"), "2 send --size 1024 --inflight 32 --delay-level 1 --warm 0.5"),
            (Job::example("drain"), "600 pull"),
        ] {
            assert!(can_run(&job.load));
            let job = Job { topic: "T".to_owned(), ..job };
            assert_eq!(arguments(([127, 0, 0, 1], 1).into(), &job), format!("{target} {wanted}"));
        }
    }
}
