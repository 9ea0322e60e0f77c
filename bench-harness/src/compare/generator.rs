//! Runs the load generator in a process of its own: `bench send` and `bench pull` of this binary, or `rmqload` when
//! `--rmqload` names it.
use super::outcome::Outcome;
use super::rounds::{Noise, Ticks};
use super::server::broker;
use super::{CompareArgs, QUEUES, rmqload};
use crate::support::error::BenchError;
use crate::support::peer::query;
use crate::support::process::{output, this_binary};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The approximate size in the log of a message with a body of 1 KiB.
pub(super) const RECORD_BYTES: f64 = 1024.0 + 210.0;
/// Seconds of load before the measured part, unless a [`Span`] says otherwise.
const WARM_SECS: f64 = 2.0;

/// The load generator with its topic and connections.
#[derive(Clone, Copy)]
pub(super) struct Load<'a> {
    args: &'a CompareArgs,
    pub(super) topic: &'a str,
    queues: u32,
    conns: u32,
}

/// How long a send load lasts.
#[derive(Clone, Copy)]
pub(super) enum Span {
    /// `secs` are measured, after `warm` seconds of the same load.
    Timed { warm: f64, secs: f64 },
    /// Without a warm-up, until this many messages are sent or `secs_max` have passed.
    Counted { messages: u64, secs_max: f64 },
}

/// The generator's name in the report.
pub(super) fn name(args: &CompareArgs) -> &'static str {
    if args.rmqload.is_some() { "rmqload" } else { "uringmq bench" }
}

/// Runs `bench WHAT...` of this binary for `--secs`. Used for loads that `rmqload` does not support.
pub(super) fn bench(args: &CompareArgs, what: &[&str]) -> Result<Outcome, BenchError> {
    let mut command = pinned(args, &this_binary()?);
    command.arg("bench").args(what);
    command.args(["--json", "--broker", &broker(args).to_string(), "--secs", &args.secs.to_string()]);
    measured(&mut command)
}

/// Runs `bench grpc` for `--secs`. Returns messages per second and CPU microseconds per message, first for sends and
/// then for receives.
pub(super) fn grpc(args: &CompareArgs, port: u16, pid: u32) -> Result<Vec<[f64; 2]>, BenchError> {
    let mut command = pinned(args, &this_binary()?);
    command.args(["bench", "grpc", "--json", "--warmup", "0", "--secs", &args.secs.to_string()]);
    let text = output(command.args(["--server", &format!("127.0.0.1:{port},{},{pid}", broker(args))]))?;
    let parse = |line| serde_json::from_str(line).map(|found: crate::grpc::Medians| [found.msg_per_s, found.cpu_us]);
    let all: Result<_, _> = text.lines().map(parse).collect();
    all.map_err(|e| BenchError::Process(format!("cannot parse the output of bench grpc: {e}: {text}")))
}

impl<'a> Load<'a> {
    pub(super) fn new(args: &'a CompareArgs, topic: &'a str, conns: u32) -> Self {
        Load { args, topic, queues: QUEUES, conns }
    }

    /// Builds the generator's command line, to which the caller appends the options of `subcommand`.
    fn command(&self, subcommand: &str, secs: f64) -> Result<Command, BenchError> {
        let target = [
            ["--broker".to_owned(), broker(self.args).to_string()],
            ["--topic".to_owned(), self.topic.to_owned()],
            ["--queues".to_owned(), self.queues.to_string()],
            ["--conns".to_owned(), self.conns.to_string()],
            ["--secs".to_owned(), secs.to_string()],
        ];
        let mut command;
        if let Some(rmqload) = &self.args.rmqload {
            command = pinned(self.args, rmqload);
            command.args(target.concat()).arg(subcommand);
        } else {
            command = pinned(self.args, &this_binary()?);
            command.args(["bench", subcommand, "--json"]).args(target.concat());
        }
        Ok(command)
    }

    /// Builds the command line of a send load. `how` may hold only options that both `bench send` and `rmqload` accept.
    fn send_command(&self, span: Span, how: &[&str]) -> Result<Command, BenchError> {
        let (Span::Timed { secs, .. } | Span::Counted { secs_max: secs, .. }) = span;
        let mut command = self.command("send", secs)?;
        command.args(how);
        match (span, self.args.rmqload.is_some()) {
            (Span::Timed { warm, .. }, false) => command.args(["--warmup", &warm.to_string()]),
            (Span::Timed { warm, .. }, true) => command.args(["--warm", &warm.to_string()]),
            (Span::Counted { messages, .. }, false) => command.args(["--count", &messages.max(1).to_string()]),
            (Span::Counted { messages, .. }, true) => {
                command.args(["--warm", "0", "--count", &messages.max(1).div_ceil(batch(how)).to_string()])
            }
        };
        Ok(command)
    }

    fn drain_command(&self) -> Result<Command, BenchError> {
        let mut command = self.command("pull", 600.0)?;
        if self.args.rmqload.is_none() {
            // Checks would limit the rate, and the null server's records do not pass them. `verify` checks the records.
            command.arg("--no-check");
        }
        Ok(command)
    }

    fn run(&self, mut command: Command, batch: u64) -> Result<Outcome, BenchError> {
        if self.args.rmqload.is_none() {
            return measured(&mut command);
        }
        // rmqload exits when a signal interrupts its wait, as happens on a machine that was suspended.
        let mut once = || Noise::during(|| rmqload::outcome(&output(&mut command)?, batch));
        let (outcome, Noise { steal, pauses }) =
            once().inspect_err(|failure| eprintln!("{failure}")).or_else(|_| once())?;
        Ok(Outcome { steal, pauses, ..outcome })
    }

    pub(super) fn create(&self) -> Result<(), BenchError> {
        let topic = self.topic.to_owned();
        let queues = self.queues;
        query(broker(self.args), async move |caller| caller.create_topic(&topic, queues).await)
    }

    /// Sends for `secs`, after a warm-up.
    pub(super) fn send(&self, secs: f64, how: &[&str]) -> Result<Outcome, BenchError> {
        self.send_for(Span::Timed { warm: WARM_SECS, secs }, how)
    }

    pub(super) fn send_for(&self, span: Span, how: &[&str]) -> Result<Outcome, BenchError> {
        self.run(self.send_command(span, how)?, batch(how))
    }

    /// Drains every queue.
    pub(super) fn drain(&self) -> Result<Outcome, BenchError> {
        self.run(self.drain_command()?, 1)
    }

    /// Sends batches until the log has grown by about `gb`.
    pub(super) fn fill(&self, gb: f64) -> Result<(), BenchError> {
        let span = Span::Counted { messages: (gb * 1e9 / RECORD_BYTES).ceil() as u64, secs_max: 3600.0 };
        self.send_for(span, &["--size", "1024", "--batch", "32", "--inflight", "4"]).map(drop)
    }

    /// Creates a topic of many queues, and puts a message into each.
    pub(super) fn fill_queues(&self, topic: &str, queues: u32) -> Result<(), BenchError> {
        let load = Load { topic, queues, ..*self };
        load.create()?;
        // Each connection cycles through the queues. The busiest one sends at least `queues` messages, so every queue
        // gets one.
        let span = Span::Counted { messages: u64::from(queues * self.conns), secs_max: 600.0 };
        load.send_for(span, &["--size", "100", "--inflight", "32"]).map(drop)
    }

    /// Starts a send load in the background. The caller must kill the process.
    pub(super) fn start_sending(&self, secs: f64) -> Result<Child, BenchError> {
        let span = Span::Timed { warm: WARM_SECS, secs };
        let mut command = self.send_command(span, &["--size", "1024", "--inflight", "32"])?;
        let started = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        started.map_err(BenchError::io(format!("running {command:?}")))
    }
}

/// Messages in each request of a load with these options.
fn batch(how: &[&str]) -> u64 {
    how.iter().skip_while(|word| **word != "--batch").nth(1).and_then(|n| n.parse().ok()).unwrap_or(1)
}

/// Builds a command that runs `program` on the cores in `--load-cpus`.
fn pinned(args: &CompareArgs, program: &Path) -> Command {
    let mut command = match &args.load_cpus {
        None => Command::new(program),
        Some(cpus) => {
            let mut command = Command::new("taskset");
            command.args(["-c", cpus]).arg(program);
            command
        }
    };
    command.stdin(Stdio::null());
    command
}

/// Runs this binary's generator, which reports pauses itself, and adds the steal time of the run.
fn measured(command: &mut Command) -> Result<Outcome, BenchError> {
    let before = Ticks::now();
    let text = output(command)?;
    Ok(Outcome { steal: before.steal_since(), ..outcome(&text)? })
}

/// Reads the first round of `bench send`, `pull` or `e2e` with `--json`.
fn outcome(text: &str) -> Result<Outcome, BenchError> {
    let line = text.lines().next().unwrap_or_default();
    serde_json::from_str(line)
        .map_err(|e| BenchError::Process(format!("cannot parse the generator's output: {e}: {text}")))
}

#[cfg(test)]
mod tests {
    use super::super::loads;
    use super::super::tests::{Line, args};
    use super::*;
    use crate::support::pauses::Pauses;
    use crate::support::report::{RoundLine, Tally, Totals};
    use clap::Parser;
    use std::time::Duration;

    const BATCHES: &[&str] = &["--inflight", "4", "--batch", "32"];
    const COUNTED: Span = Span::Counted { messages: 65, secs_max: 9.0 };

    fn words(command: &Command) -> String {
        command.get_args().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_own_generator_accepts_every_load() {
        let args = args("");
        let load = Load::new(&args, "T", 8);
        let pairs = loads::PAIRINGS.iter().flat_map(|pairing| &pairing.sends);
        let sends = loads::SENDS.iter().chain([&loads::SPINNING]).chain(pairs);
        let timed = sends.map(|sends| load.send_command(Span::Timed { warm: 0.5, secs: 2.0 }, sends.how));
        for command in timed.chain([load.send_command(COUNTED, BATCHES), load.drain_command()]) {
            let command = command.unwrap();
            if let Err(error) = Line::try_parse_from(command.get_args()) {
                panic!("{command:?}: {error}");
            }
        }
    }

    #[test]
    fn rmqload_counts_requests_and_the_own_generator_messages() {
        let command = |line| words(&Load::new(&args(line), "T", 8).send_command(COUNTED, BATCHES).unwrap());
        let target = "--broker 127.0.0.1:20911 --topic T --queues 8 --conns 8 --secs 9";
        assert_eq!(command(""), format!("bench send --json {target} --inflight 4 --batch 32 --count 65"));
        assert_eq!(
            command("--rmqload gen --load-cpus 1"),
            format!("-c 1 gen {target} send --inflight 4 --batch 32 --warm 0 --count 3")
        );
    }

    #[test]
    fn the_json_line_of_a_round_is_read() {
        let mut tally =
            Tally { msgs: 100, totals: Some(Totals { acknowledged: 150, refused: 50 }), ..Tally::default() };
        (1..=100).for_each(|ms| tally.took(ms * 1_000_000));
        let read = |tally: &Tally| {
            outcome(&serde_json::to_string(&RoundLine::new("send", 1, tally, Duration::from_secs(2))).unwrap()).unwrap()
        };
        tally.pauses = Pauses::one(Duration::from_secs(1));
        let sent = read(&tally);
        assert_eq!(sent.pauses, tally.pauses);
        assert_eq!((sent.msg_per_s, sent.acknowledged, sent.refused_percent()), (50.0, 150, 25.0));
        let p90 = sent.percentiles_ms.iter().find(|(percentile, _)| *percentile == 90.0).unwrap().1;
        assert_eq!([sent.p50_ms, p90, sent.max_ms].map(f64::round), [50.0, 90.0, 100.0]);
        assert_eq!(read(&Tally { totals: None, ..tally }).msg_per_s, 50.0, "a drain has no totals");
        assert!(outcome("").is_err());
    }
}
