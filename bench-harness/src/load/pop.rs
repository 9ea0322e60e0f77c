//! `bench pop`: a new group pops a topic from its start, and acknowledges each message by a request of its own.
use crate::Target;
use crate::support::error::BenchError;
use crate::support::pauses::PauseWatch;
use crate::support::peer::{Caller, GROUP, Pulled, now_ms, number};
use crate::support::report::{Report, Tally};
use clap::Args;
use futures_util::future::try_join_all;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::pop::{AckMessage, PopMessage};
use uringmq_proto::receipt::{Receipt, Source};

const WHAT: &str = "a pop";
/// The default invisible time of Apache's Java client.
const INVISIBLE_MS: i64 = 60_000;

#[derive(Args, Debug, Clone)]
pub(crate) struct PopArgs {
    #[command(flatten)]
    target: Target,
    /// Messages requested per pop
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(i32).range(1..=32))]
    max_msgs: i32,
    /// Stop after this many seconds, unless the topic is drained sooner
    #[arg(long, default_value_t = 10.0, value_parser = crate::seconds)]
    secs: f64,
    /// Print a JSON line
    #[arg(long)]
    json: bool,
}

/// What to pop, and how.
pub(crate) struct Pops {
    pub(crate) topic: String,
    pub(crate) conns: u32,
    pub(crate) max_msgs: i32,
    pub(crate) time_max: Duration,
}

/// State shared by all connections. Latency is measured from a pop request to the last acknowledgement of its messages.
struct Run {
    pops: Pops,
    group: String,
    broker_name: String,
    started: Instant,
    tally: RefCell<Tally>,
}

pub(crate) fn main(args: PopArgs) -> Result<(), BenchError> {
    args.target.clone().run(move || run(args))
}

async fn run(args: PopArgs) -> Result<(), BenchError> {
    let broker = args.target.addr()?;
    let time_max = Duration::from_secs_f64(args.secs);
    let pops = Pops { topic: args.target.topic, conns: args.target.conns, max_msgs: args.max_msgs, time_max };
    let (tally, over) = drain(broker, pops).await?;
    let mut report = Report::new("pop", args.json, None)?;
    report.round(&tally, over);
    report.end()
}

/// Pops until the topic is drained or the time is up. Returns the counts, and the time that the pops took.
pub(crate) async fn drain(broker: SocketAddr, pops: Pops) -> Result<(Tally, Duration), BenchError> {
    let group = format!("{GROUP}_{}", now_ms());
    let mut callers = Vec::new();
    for _ in 0..pops.conns {
        callers.push(Caller::dial(broker).await?.of_group(&group));
    }
    callers[0].create_group().await?;
    let broker_name = callers[0].broker_name().await?;
    let pause_watch = PauseWatch::start();
    let run = Run { pops, group, broker_name, started: Instant::now(), tally: RefCell::default() };
    let consumed = try_join_all(callers.iter().map(|caller| run.consume(caller))).await;
    let over = run.started.elapsed();
    let pauses = pause_watch.end().await;
    consumed.and(callers[0].delete_group().await)?;
    for caller in callers {
        caller.close().await;
    }
    Ok((Tally { pauses, ..run.tally.take() }, over))
}

fn header_of<'a>(group: &'a str, topic: &'a str, max_msgs: i32) -> PopMessage<'a> {
    PopMessage {
        consumer_group: group,
        topic,
        queue_id: -1,
        max_msg_nums: max_msgs,
        invisible_ms: INVISIBLE_MS,
        poll_ms: 0,
        born_ms: now_ms(),
        init_mode: 0,
        exp_type: Some("TAG"),
        exp: Some("*"),
        order: false,
        attempt_id: None,
    }
}

/// Pops a topic without messages `count` times.
pub(crate) async fn empty(caller: &Caller, topic: &str, count: u32) -> Result<(), BenchError> {
    for _ in 0..count {
        let answer = caller.ask(request::POP_MESSAGE, &header_of(GROUP, topic, 32).ext(), b"").await?;
        if answer.code != response::POLLING_TIMEOUT {
            return Err(BenchError::refused(WHAT, &answer));
        }
    }
    Ok(())
}

impl Run {
    async fn consume(&self, caller: &Caller) -> Result<(), BenchError> {
        while self.started.elapsed() < self.pops.time_max && self.pop(caller).await? {}
        Ok(())
    }

    /// Pops and acknowledges one batch. Returns whether more messages may remain.
    async fn pop(&self, caller: &Caller) -> Result<bool, BenchError> {
        let header = header_of(&self.group, &self.pops.topic, self.pops.max_msgs);
        let begun = Instant::now();
        let answer = caller.ask(request::POP_MESSAGE, &header.ext(), b"").await?;
        match answer.code {
            response::SUCCESS => {}
            // Other connections may be popping the queues that have messages.
            response::POLLING_TIMEOUT => return Ok(answer.get("restNum") != Some("0")),
            _ => return Err(BenchError::refused(WHAT, &answer)),
        }
        let (pop_ms, revive_queue) = (number(WHAT, &answer, "popTime")?, number(WHAT, &answer, "reviveQid")? as i32);
        let popped = Pulled { next: 0, body: answer.body, end: false };
        let records: Vec<_> = popped.records(false).collect::<Result<_, _>>().map_err(BenchError::Wrong)?;
        // Without a filter, each checkpoint starts at its first message.
        let receipts = records.chunk_by(|one, next| one.queue_id == next.queue_id).flat_map(|part| {
            part.iter().map(|record| Receipt {
                start_offset: part[0].queue_offset,
                pop_ms,
                invisible_ms: INVISIBLE_MS,
                revive_queue,
                source: Source::Topic,
                broker_name: &self.broker_name,
                queue_id: record.queue_id,
                queue_offset: record.queue_offset,
            })
        });
        try_join_all(receipts.map(|receipt| self.acknowledge(caller, receipt))).await?;
        let mut tally = self.tally.borrow_mut();
        tally.took(begun.elapsed().as_nanos() as u64);
        tally.bytes += popped.body.len() as u64;
        Ok(true)
    }

    async fn acknowledge(&self, caller: &Caller, receipt: Receipt<'_>) -> Result<(), BenchError> {
        let header = AckMessage {
            consumer_group: &self.group,
            topic: &self.pops.topic,
            queue_id: receipt.queue_id,
            extra_info: &receipt.text(),
            offset: receipt.queue_offset,
            lite_topic: None,
        };
        let code = caller.ask(request::ACK_MESSAGE, &header.ext(), b"").await?.code;
        let mut tally = self.tally.borrow_mut();
        *tally.codes.entry(code).or_default() += 1;
        tally.msgs += u64::from(code == response::SUCCESS);
        Ok(())
    }
}
