//! A case of `bench limits`: offers a broker three times its capacity, with idle connections and stalled consumers
//! attached, and reads back every acknowledged message.
use super::LimitsArgs;
use super::stalled::Stalled;
use super::subject::Subject;
use crate::load::idle;
use crate::support::error::BenchError;
use crate::support::ledger::{Ledger, Queue};
use crate::support::peer::{self, Caller, Outgoing, write_send};
use futures_lite::future::zip;
use futures_util::future::try_join_all;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_proto::codes::response;
use uringmq_proto::command::Command;
use uringmq_proto::record::Record;
use uringmq_remoting::Service;
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_runtime::sleep;

const TOPIC: &str = "Overload";
const QUEUES: u32 = 8;
const SENDERS: u32 = 64;
/// Bytes in flight while capacity is measured. During the overload, the limit is `BACKLOG_BYTES_MAX`.
const WINDOW_BYTES: u64 = 2 << 20;
const BACKLOG_BYTES_MAX: u64 = 512 << 20;
/// Bytes written to one connection before moving to the next.
const BURST_BYTES: u64 = 32 << 10;
const OVERLOAD: f64 = 3.0;
const SETTLE_MAX: Duration = Duration::from_secs(60);

/// Counts sends and their responses. A message's sequence number is its request opaque and its first four bytes, and
/// also selects its queue.
#[derive(Default)]
struct Tally {
    sent: Cell<u64>,
    accepted: Cell<u64>,
    busy: Cell<u64>,
    /// For each queue, the queue offset and sequence number of each acknowledged message.
    acknowledged: RefCell<[Vec<(u32, i32)>; QUEUES as usize]>,
    fault: RefCell<Option<BenchError>>,
}

impl Service for Tally {
    fn on_request(&self, _: &Rc<Conn>, _: &Command<'_>, _: &[u8]) {}

    fn on_answer(&self, _: &Rc<Conn>, answer: &Command<'_>) {
        match (answer.code, answer.ext.get("queueOffset").and_then(|offset| offset.parse().ok())) {
            (response::SUCCESS, Some(offset)) => {
                self.accepted.set(self.accepted.get() + 1);
                self.acknowledged.borrow_mut()[(answer.opaque as u32 % QUEUES) as usize].push((offset, answer.opaque));
            }
            (response::SYSTEM_BUSY, _) => self.busy.set(self.busy.get() + 1),
            _ => drop(self.fault.replace(Some(BenchError::refused("a send", &answer.into())))),
        }
    }

    fn on_close(&self, _: &Rc<Conn>) {
        self.fault.replace(Some(BenchError::Closed));
    }
}

impl Tally {
    fn in_flight(&self) -> u64 {
        self.sent.get() - self.accepted.get() - self.busy.get()
    }

    /// Sends for `secs`, at `rate` or as fast as the window allows. Returns the sent and the accepted messages per
    /// second.
    async fn offer(
        &self,
        senders: &[Rc<Conn>],
        size: u32,
        secs: f64,
        rate: Option<f64>,
    ) -> Result<(f64, f64), BenchError> {
        let begun = Instant::now();
        let sent = self.sent.get();
        let accepted = self.accepted.get();
        let messages = |bytes: u64| (bytes / u64::from(size)).max(1);
        let window = messages(if rate.is_some() { BACKLOG_BYTES_MAX } else { WINDOW_BYTES });
        let mut body = vec![b'o'; size as usize];
        let mut senders = senders.iter().cycle();
        while begun.elapsed().as_secs_f64() < secs {
            let due =
                rate.map_or(u64::MAX, |rate| (rate * begun.elapsed().as_secs_f64()) as u64 - (self.sent.get() - sent));
            let count = due.min(window.saturating_sub(self.in_flight())).min(messages(WINDOW_BYTES));
            let mut conn = senders.next();
            for nth in 1..=count {
                let number = self.sent.replace(self.sent.get() + 1) as i32;
                body[..4].copy_from_slice(&number.to_be_bytes());
                let queue = number as u32 % QUEUES;
                let message = Outgoing { topic: TOPIC, half: false, queue, properties: "", body: &body, batch: false };
                if let Some(conn) = conn {
                    conn.write(|out| write_send(out, number, &message));
                }
                if nth % messages(BURST_BYTES) == 0 {
                    conn = senders.next();
                }
            }
            self.fault.take().map_or(Ok(()), Err)?;
            sleep(Duration::from_micros(500)).await;
        }
        let per_second = |count: u64| count as f64 / begun.elapsed().as_secs_f64();
        let rates = (per_second(self.sent.get() - sent), per_second(self.accepted.get() - accepted));
        while self.in_flight() > 0 && begun.elapsed() < Duration::from_secs_f64(secs) + SETTLE_MAX {
            self.fault.take().map_or(Ok(()), Err)?;
            sleep(Duration::from_millis(10)).await;
        }
        match self.in_flight() {
            0 => Ok(rates),
            count => Err(BenchError::Wrong(format!("{count} sends got no response within {SETTLE_MAX:?}"))),
        }
    }

    /// Reads a queue back, and judges its acknowledgements.
    async fn judge(&self, broker: SocketAddr, number: u32) -> Result<Ledger, BenchError> {
        let identify = |record: &Record<'_>| match record.body.first_chunk() {
            Some(id) => Ok(u64::from(u32::from_be_bytes(*id))),
            None => Err("a body that was never sent".to_owned()),
        };
        let caller = Caller::dial(broker).await?;
        let mut ledger = Ledger::default();
        let queue = ledger.read(&caller, TOPIC, Queue::new(number, 0), identify).await?;
        let min = caller.min_offset(TOPIC, number).await?;
        if ledger.counts.gaps > 0 && min > 0 {
            return Err(BenchError::Wrong(format!(
                "queue {number} no longer has the offsets below {min}. A broker deletes its oldest segments when its \
                 disk fills; use fewer --secs, or a larger --dir"
            )));
        }
        ledger.stored(&queue);
        for &(offset, id) in &self.acknowledged.borrow()[number as usize] {
            ledger.acknowledged(&queue, offset.into(), id as u64, broker);
        }
        Ok(ledger)
    }
}

pub(super) async fn run(args: &LimitsArgs) -> Result<(), BenchError> {
    let subject = Subject::start(args, "warmAheadBytes=0")?;
    let tally = Rc::new(Tally::default());
    let conns = Rc::new(Conns::default());
    let mut senders = Vec::new();
    let mut stalled = Stalled::consumers(subject.lone.broker, args.stalled).await?;
    Caller::dial(subject.lone.broker).await?.create_topic(TOPIC, QUEUES).await?;
    for _ in 0..SENDERS {
        senders.push(peer::dial(subject.lone.broker, &conns, tally.clone()).await?);
    }
    let (_, capacity) = tally.offer(&senders, args.size, args.secs / 6.0, None).await?;
    let idle = idle::open(subject.lone.broker, args.conns.saturating_sub(SENDERS + args.stalled) as usize)?;
    let load = async {
        zip(tally.offer(&senders, args.size, args.secs, Some(OVERLOAD * capacity)), stalled.write_for(args.secs))
            .await
            .0
    };
    let ((offered, accepted), health) = subject.beside(args.size as usize, load).await?;
    let summary = subject.summary(&health)?;
    let all = idle.len() as u32 + SENDERS + args.stalled;
    let ledgers = try_join_all((0..QUEUES).map(|queue| tally.judge(subject.lone.broker, queue))).await?;
    let lost: u64 = ledgers.iter().map(|ledger| ledger.counts.lost + ledger.counts.misplaced).sum();
    println!(
        "overload: capacity {capacity:.0} msg/s; with {all} connections, {:.1} times that offered and {:.0} % accepted; {} refused as busy; \
         {lost} of {} acknowledged lost; {summary}",
        offered / capacity,
        100.0 * accepted / capacity,
        tally.busy.get(),
        tally.accepted.get(),
    );
    ledgers.iter().try_for_each(|ledger| ledger.conclude("after the overload"))
}
