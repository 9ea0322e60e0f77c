//! `uringmq bench grpc`: sends, and receives with acknowledgement, as the 5.x clients do. With two servers it measures
//! them in turn.
pub(crate) mod loads;
pub(crate) mod paced;
pub(crate) mod push;
pub(crate) mod session;

use crate::support::error::BenchError;
use crate::support::mistakes;
use crate::support::pauses::PauseWatch;
use crate::support::peer::query;
use crate::support::usage::{ResourceUsage, resident_kb};
use crate::{resolve, seconds};
use clap::Args;
use session::Role;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_bench_report::numbers::median;
use uringmq_bench_report::pauses::{Pauses, mark_of_rounds};
use uringmq_config::typed::Unit;

#[derive(Args, Debug, Clone)]
pub(crate) struct GrpcArgs {
    /// A server: its gRPC address, its broker's remoting address, and its process id for CPU time and memory. Give it
    /// twice to compare
    #[arg(long, value_name = "GRPC,BROKER[,PID]", default_value = "127.0.0.1:8081,127.0.0.1:10911", value_parser = server)]
    server: Vec<Server>,
    /// Topic; created when missing
    #[arg(long, default_value = "BenchGrpc")]
    topic: String,
    /// Clients, each with a connection of its own
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    conns: u32,
    /// Messages that each client sends or acknowledges at a time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1000))]
    inflight: u32,
    /// Bytes of each body
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(1u32..=4 << 20))]
    size: u32,
    /// Seconds of each load before the first round; a JVM needs about a minute
    #[arg(long, default_value_t = 2.0, value_parser = seconds)]
    warmup: f64,
    /// Seconds of each load in each round
    #[arg(long, default_value_t = 10.0, value_parser = seconds)]
    secs: f64,
    /// Rounds; the medians are printed at the end
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Instead of the loads: the server's memory for each of this many push consumers that wait for messages
    #[arg(long, value_name = "CONSUMERS", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    idle: Option<u32>,
    /// Print only the medians, as one JSON line for each load and server
    #[arg(long, conflicts_with = "idle")]
    json: bool,
}

/// A line of `--json`.
#[derive(serde::Serialize)]
struct Medians {
    server: SocketAddr,
    load: String,
    msg_per_s: f64,
    /// The server's CPU time per message; `null` without its PID.
    cpu_us: f64,
    paused_rounds: usize,
}

#[derive(Clone, Copy, Debug)]
struct Server {
    grpc: SocketAddr,
    broker: SocketAddr,
    pid: Option<u32>,
}

fn server(text: &str) -> Result<Server, String> {
    let address = |name| resolve(name).map_err(|error| error.to_string());
    let (grpc, broker, pid) = match Vec::from_iter(text.split(','))[..] {
        [grpc, broker] => (grpc, broker, None),
        [grpc, broker, pid] => (grpc, broker, Some(pid.parse().map_err(|_| "PID is not a number")?)),
        _ => return Err("not of the form GRPC,BROKER or GRPC,BROKER,PID".to_owned()),
    };
    Ok(Server { grpc: address(grpc)?, broker: address(broker)?, pid })
}

impl Server {
    fn cpu_us(&self) -> f64 {
        self.pid.map_or(f64::NAN, |pid| ResourceUsage::of(pid).cpu_us)
    }
}

pub(crate) fn main(args: GrpcArgs) -> Result<(), BenchError> {
    for &Server { broker, .. } in &args.server {
        let topic = args.topic.clone();
        let prepared = query(broker, async move |caller| {
            caller.provide_topic(&topic, 8).await?;
            caller.create_group().await
        });
        prepared.map_err(|error| mistakes::explain(error, "--server", broker))?;
    }
    block_on(async {
        for server in &args.server {
            session::await_route(server.grpc, &args.topic).await?;
        }
        match args.idle {
            Some(consumers) => idle(&args, consumers).await,
            None => rounds(&args).await,
        }
    })
}

/// Runs gRPC clients on the calling thread.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, BenchError>>) -> Result<T, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build();
    runtime.map_err(BenchError::io("starting the runtime"))?.block_on(work)
}

/// Messages per second, and the server's CPU time per message in microseconds.
type Sample = [f64; 2];
const LOADS: [&str; 2] = ["send", "receive and acknowledge"];

fn print(what: &str, server: &Server, load: &str, [rate, cpu_us]: Sample, mark: &str) {
    let cost = if cpu_us.is_nan() { String::new() } else { format!(", {cpu_us:.1} µs of processor time each") };
    println!("{what}, {}, {load}: {rate:.0} messages/s{cost}{mark}", server.grpc);
}

async fn rounds(args: &GrpcArgs) -> Result<(), BenchError> {
    let mut all = vec![[Vec::<(Sample, Pauses)>::new(), Vec::new()]; args.server.len()];
    let mut backlogs = vec![0; args.server.len()];
    for server in &args.server {
        loads::drain(server.grpc, &args.topic).await?;
    }
    // Round 0 is the warm-up.
    let first_round = if args.warmup == 0.0 { 1 } else { 0 };
    for round in first_round..=args.rounds {
        let time = Duration::from_secs_f64(if round == 0 { args.warmup } else { args.secs });
        for ((server, backlog), samples) in args.server.iter().zip(&mut backlogs).zip(&mut all) {
            for (index, load) in LOADS.into_iter().enumerate() {
                let role = [Role::Producer, Role::Consumer][index];
                let sessions = loads::connect(server.grpc, &args.topic, args.conns, role).await?;
                let pause_watch = PauseWatch::start();
                let begun = Instant::now();
                let cpu_us = server.cpu_us();
                let count = match role {
                    Role::Producer => loads::send(&sessions, args.size as usize, args.inflight, begun + time)
                        .await
                        .inspect(|sent| *backlog += sent)?,
                    Role::Consumer => loads::receive(&sessions, args.inflight, begun + time, backlog).await?,
                } as f64;
                let found = [count / begun.elapsed().as_secs_f64(), (server.cpu_us() - cpu_us) / count];
                let pauses = pause_watch.end().await;
                loads::end(sessions).await?;
                if !args.json {
                    print(
                        &if round == 0 { "warm-up".to_owned() } else { format!("round {round}") },
                        server,
                        load,
                        found,
                        &pauses.mark(),
                    );
                }
                samples[index].extend((round > 0).then_some((found, pauses)));
            }
        }
    }
    for (index, load) in LOADS.into_iter().enumerate() {
        let medians = Vec::from_iter(all.iter().map(|samples| medians(&samples[index])));
        for ((server, samples), &[msg_per_s, cpu_us]) in args.server.iter().zip(&all).zip(&medians) {
            let paused_rounds = samples[index].iter().filter(|(_, pauses)| pauses.any()).count();
            if args.json {
                let line = Medians { server: server.grpc, load: load.to_owned(), msg_per_s, cpu_us, paused_rounds };
                println!("{}", serde_json::json!(line));
            } else {
                let mark = mark_of_rounds(paused_rounds, samples[index].len());
                print("median", server, load, [msg_per_s, cpu_us], &mark);
            }
        }
        if !args.json
            && let [[rate, cpu_us], [other_rate, other_cpu_us]] = medians[..]
        {
            println!(
                "first to second, {load}: {:.2} of the rate, {:.2} of the processor time",
                rate / other_rate,
                cpu_us / other_cpu_us
            );
        }
    }
    Ok(())
}

fn medians(rounds: &[(Sample, Pauses)]) -> Sample {
    [0, 1].map(|index| {
        let mut values = Vec::from_iter(rounds.iter().map(|(sample, _)| sample[index]));
        values.sort_by(f64::total_cmp);
        median(&values)
    })
}

async fn idle(args: &GrpcArgs, consumers: u32) -> Result<(), BenchError> {
    for server in &args.server {
        let pid = server.pid.ok_or_else(|| BenchError::Process("--idle needs the PID in --server".to_owned()))?;
        loads::drain(server.grpc, &args.topic).await?;
        let before_kb = resident_kb(pid)?;
        let sessions = loads::connect(server.grpc, &args.topic, consumers, Role::Consumer).await?;
        let cpu_us = server.cpu_us();
        let begun = Instant::now();
        let after_kb = loads::wait(&sessions, Duration::from_secs_f64(args.secs), || resident_kb(pid)).await?;
        let each_kb = (after_kb - before_kb) / f64::from(consumers);
        let cores = (server.cpu_us() - cpu_us) / begun.elapsed().as_micros() as f64;
        println!(
            "{}, {consumers} idle consumers: {each_kb:.1} KiB of resident memory each, {:.1} % of a core",
            server.grpc,
            100.0 * cores
        );
        loads::end(sessions).await?;
    }
    Ok(())
}
