//! `bench kill`: kills a broker with SIGKILL under load, restarts it, and verifies that every acknowledged message is
//! at its acknowledged position. `bench chaos` also damages the log after the last acknowledged record before each
//! restart, as a power failure might: see [`damage`].
//!
//! After each restart, a [`Ledger`] judges each queue from the offset at which the round began. At the end, it judges
//! the messages of all rounds again. Consumer offsets are committed throughout: see [`commits`].
mod commits;
mod damage;

use crate::load::Slots;
use crate::support::body::{id_of, is_intact, write_body};
use crate::support::error::BenchError;
use crate::support::ledger::{Ledger, Queue};
use crate::support::peer::{Caller, Outgoing, dial, mix, write_send};
use crate::support::process::Server;
use crate::support::report::print_json;
use crate::{on_executor, resolve};
use clap::Args;
use commits::{Commits, commit_on};
use futures_lite::future::or;
use nix::sys::signal::Signal;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_bench_report::numbers::median;
use uringmq_config::typed::Unit;
use uringmq_proto::codes::response;
use uringmq_proto::command::Command;
use uringmq_proto::message::parse_offset_id;
use uringmq_proto::record::Record;
use uringmq_remoting::Service;
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_runtime::{sleep, spawn_local};

/// Timeout for the final shutdown by SIGTERM.
const STOP_MAX: Duration = Duration::from_secs(60);
/// The log directive with which the broker logs each save of its consumer offsets.
const LOG_SAVES: &str = "uringmq_broker::control::persist=debug";

#[derive(Args, Debug, Clone)]
pub(crate) struct KillArgs {
    #[command(flatten)]
    load: LoadArgs,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct ChaosArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// The broker's storePathRootDir
    #[arg(long, value_name = "PATH")]
    store: PathBuf,
    /// The broker's storePathCommitLog, if it is not under --store; several directories are separated by commas
    #[arg(long, value_name = "PATH")]
    commitlog: Option<PathBuf>,
    /// Print one JSON line per kill, and a summary line
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug, Clone)]
struct LoadArgs {
    /// Command that starts the broker, in the foreground; run by sh
    #[arg(long)]
    start: String,
    /// Text of the log line that shows the broker is ready
    #[arg(long, default_value = "uringmq ready")]
    ready: String,
    /// Seconds to wait for the broker to become ready
    #[arg(long, default_value_t = 60, value_parser = Unit::SECONDS.within(0..=u64::MAX))]
    ready_secs: u64,
    /// Address of the broker
    #[arg(long, default_value = "127.0.0.1:10911")]
    broker: String,
    /// Topic; existing messages in it are ignored
    #[arg(long, default_value = "KillTest")]
    topic: String,
    /// Queues of the topic
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1024))]
    queues: u32,
    /// Connections that send
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    conns: u32,
    /// Requests in flight per connection
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    inflight: u32,
    /// Largest body in bytes; sizes vary up to it
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(12u32..=4_194_304))]
    size: u32,
    /// Number of kills
    #[arg(long, visible_alias = "kills", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Minimum milliseconds of load before a kill
    #[arg(long, default_value_t = 200, value_parser = Unit::MILLISECONDS.within(0..=u64::MAX))]
    min_ms: u64,
    /// Maximum milliseconds of load before a kill
    #[arg(long, default_value_t = 1500, value_parser = Unit::MILLISECONDS.within(0..=u64::MAX))]
    max_ms: u64,
    /// Text of the log line that shows the broker saved the consumer offsets. RUST_LOG is set to turn it on, so
    /// leave the broker's logLevel empty
    #[arg(long, default_value = "consumer offsets saved")]
    saved: String,
    /// Random seed for kill times and damage; printed in the output so that a run can be repeated
    #[arg(long)]
    seed: Option<u64>,
}

pub(crate) fn main(args: KillArgs) -> Result<(), BenchError> {
    // `bench kill` has no log directory to damage, and always prints JSON.
    on_executor(None, move || run(args.load, None, true))
}

pub(crate) fn chaos(args: ChaosArgs) -> Result<(), BenchError> {
    let log_dir = args.commitlog.unwrap_or_else(|| args.store.join("commitlog"));
    on_executor(None, move || run(args.load, Some(log_dir), args.json))
}

/// What became of the messages of one round, or of all rounds.
#[derive(Serialize)]
struct Messages {
    acknowledged: u64,
    found: u64,
    /// Includes messages that are stored at another offset.
    lost: u64,
    /// Messages that were stored but not acknowledged before the kill.
    unacknowledged: u64,
    duplicated: u64,
    damaged: u64,
    gaps: u64,
}

impl fmt::Display for Messages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Messages { acknowledged, found, lost, duplicated, damaged, gaps, .. } = self;
        write!(f, "{acknowledged} acknowledged, {found} found, {lost} lost, ")?;
        write!(f, "{duplicated} duplicated, {damaged} damaged, {gaps} gaps")
    }
}

#[derive(Serialize)]
struct RoundLine {
    round: u32,
    load_ms: u64,
    #[serde(flatten)]
    messages: Messages,
    refused: u64,
    /// Consumer offsets committed and acknowledged.
    commits: u64,
    /// Saves of consumer offsets that the broker logged before the kill.
    offset_saves: u64,
    /// Queues whose consumer offset after the restart was older than the second-to-last save, or beyond the last
    /// commit. A save is logged when it ends, so it may lack a commit that was acknowledged just before. But the last
    /// save began after the previous one was logged, and so has every commit from before that line.
    offsets_wrong: u64,
    /// A description of the damage done to the log before the restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<String>,
    recovery_ms: f64,
}

impl RoundLine {
    fn print(&self, json: bool) {
        if json {
            return print_json(self);
        }
        let RoundLine { round, load_ms, messages, offsets_wrong, recovery_ms, .. } = self;
        let damage = self.damage.as_deref().unwrap_or("none");
        println!(
            "kill {round:>4} after {load_ms:>5} ms: {messages}, {offsets_wrong} offsets wrong; damage: {damage}; \
             serves after {recovery_ms:.0} ms"
        );
    }
}

#[derive(Serialize)]
struct SummaryLine {
    rounds: u32,
    seed: u64,
    #[serde(flatten)]
    messages: Messages,
    commits: u64,
    offset_saves: u64,
    /// Rounds with at least two logged saves, whose offsets must therefore have survived.
    offsets_judged: u32,
    offsets_wrong: u64,
    recovery_ms_median: f64,
    recovery_ms_max: f64,
}

impl SummaryLine {
    fn print(&self, json: bool) {
        if json {
            return print_json(self);
        }
        let SummaryLine { rounds, seed, messages, commits, offsets_judged, offsets_wrong, .. } = self;
        println!(
            "{rounds} kills, seed {seed}: {messages}; {commits} consumer offsets committed, {offsets_judged} kills \
             judged by the broker's saves, {offsets_wrong} wrong; serves after p50 {:.0} ms, max {:.0} ms",
            self.recovery_ms_median, self.recovery_ms_max
        );
    }
}

/// The queue offset and id of each acknowledged message, by queue.
type Acknowledged = Vec<Vec<(i64, u64)>>;

/// What the connections of one round have sent, and the responses.
#[derive(Default)]
struct Sends {
    last_id: u64,
    acknowledged: Acknowledged,
    /// For each queue, the offset after the last message that was acknowledged or read back.
    ends: Vec<i64>,
    /// The commit log offset of the newest acknowledged record.
    newest: Option<u64>,
    refused: u64,
    /// The messages whose acknowledgement names no valid position.
    unplaced: Vec<u64>,
}

impl Sends {
    /// Begins the next round, on queues that end at `ends`.
    fn next(&self, ends: &[i64]) -> Sends {
        let acknowledged = vec![Vec::new(); ends.len()];
        Sends { last_id: self.last_id, acknowledged, ends: ends.to_vec(), newest: self.newest, ..Sends::default() }
    }

    /// Returns `None` if the response names no valid position.
    fn acknowledge(&mut self, id: u64, answer: &Command<'_>) -> Option<()> {
        self.newest = self.newest.max(answer.ext.get("msgId").and_then(parse_offset_id).map(|(_, phy)| phy));
        let queue: usize = answer.ext.get("queueId")?.parse().ok()?;
        let offset: i64 = answer.ext.get("queueOffset")?.parse().ok()?;
        self.acknowledged.get_mut(queue)?.push((offset, id));
        self.ends[queue] = self.ends[queue].max(offset + 1);
        Some(())
    }
}

fn start_broker(args: &LoadArgs) -> Result<Server, BenchError> {
    let level = std::env::var("RUST_LOG").ok().filter(|level| !level.is_empty());
    let level = format!("{},{LOG_SAVES}", level.as_deref().unwrap_or("info"));
    Server::start_with(&args.start, &[("RUST_LOG", &level)])
}

/// Runs the rounds. Each kills the broker under load, damages its log if `log_dir` is given, restarts it and verifies
/// its data.
async fn run(args: LoadArgs, log_dir: Option<PathBuf>, json: bool) -> Result<(), BenchError> {
    let broker = resolve(&args.broker)?;
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..));
    let mut server = start_broker(&args)?;
    server.ready(&args.ready, Duration::from_secs(args.ready_secs)).await?;
    let mut starts = prepare(&args, broker).await?;
    let mut ends = starts.clone();
    let mut ledger = Ledger::default();
    let mut sends = Sends::default();
    let mut of_all_rounds: Acknowledged = vec![Vec::new(); starts.len()];
    let commits = Rc::new(RefCell::new(Commits::new(args.queues)));
    let mut recoveries = Vec::new();
    for round in 1..=args.rounds {
        let commits_before = commits.borrow().count;
        let span = args.max_ms.saturating_sub(args.min_ms) + 1;
        let chance = mix(seed.wrapping_add(u64::from(round)));
        let load_ms = args.min_ms + chance % span;
        sends =
            load_and_kill(&args, broker, &server, sends.next(&ends), &commits, Duration::from_millis(load_ms)).await?;
        // `server` is still the killed process. These are the times of the lines in which it logged a save of offsets.
        let saves = server.times_of(&args.saved).await?;
        let damage = match (&log_dir, sends.newest) {
            (Some(dir), Some(newest)) => Some(damage::damage(dir, newest, mix(chance))?),
            _ => None,
        };
        let with_damage = |error| match &damage {
            Some(damage) => BenchError::Process(format!("kill {round} (seed {seed}), damage: {damage}: {error}")),
            None => error,
        };
        server = start_broker(&args)?;
        let recovery = server.ready(&args.ready, Duration::from_secs(args.ready_secs)).await.map_err(with_damage)?;
        recoveries.push(recovery.as_secs_f64() * 1e3);
        let offsets_wrong = verify_offsets(&args, broker, &mut ledger, &commits, &saves).await?;
        let messages = verify(&args, broker, &mut ledger, &sends, &mut ends).await?;
        for (all, new) in of_all_rounds.iter_mut().zip(&sends.acknowledged) {
            all.extend_from_slice(new);
        }
        let line = RoundLine {
            round,
            load_ms,
            messages,
            refused: sends.refused,
            commits: commits.borrow().count - commits_before,
            offset_saves: saves.len() as u64,
            offsets_wrong,
            damage,
            recovery_ms: recoveries[recoveries.len() - 1],
        };
        line.print(json);
    }
    // The last pass reads every message again. The ledger must forget the ids, or it would report each as a duplicate.
    ledger.seen.clear();
    let all = Sends { acknowledged: of_all_rounds, last_id: sends.last_id, ..Sends::default() };
    let messages = verify(&args, broker, &mut ledger, &all, &mut starts).await?;
    let commits = commits.borrow();
    recoveries.sort_by(f64::total_cmp);
    let summary = SummaryLine {
        rounds: args.rounds,
        seed,
        messages,
        commits: commits.count,
        offset_saves: commits.saves,
        offsets_judged: commits.judged,
        offsets_wrong: commits.wrong,
        recovery_ms_median: median(&recoveries),
        recovery_ms_max: recoveries[recoveries.len() - 1],
    };
    summary.print(json);
    if commits.judged == 0 {
        eprintln!(
            "no round saw two saves of consumer offsets, so offsets were not verified: make the broker save more often \
             (flushConsumerOffsetInterval) or kill it later (--min-ms)"
        );
    }
    server.signal(Signal::SIGTERM);
    let stopped = server.await_shutdown(STOP_MAX);
    ledger.conclude(&format!("after {} kills (seed {seed})", args.rounds)).and(stopped)?;
    if summary.messages.acknowledged == 0 {
        return Err(BenchError::Process(
            "no send was acknowledged, so no message was verified: check that the broker accepts sends, or kill it \
             later (--min-ms)"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Creates the topic and the consumer group, and returns each queue's max offset.
async fn prepare(args: &LoadArgs, broker: SocketAddr) -> Result<Vec<i64>, BenchError> {
    let caller = Caller::dial(broker).await?;
    caller.create_topic(&args.topic, args.queues).await?;
    caller.create_group().await?;
    let starts = caller.max_offsets(&args.topic, args.queues).await?;
    caller.close().await;
    Ok(starts)
}

/// Judges `sends` against each queue from its entry in `offsets`, which then advances to the queue's end.
async fn verify(
    args: &LoadArgs,
    broker: SocketAddr,
    ledger: &mut Ledger,
    sends: &Sends,
    offsets: &mut [i64],
) -> Result<Messages, BenchError> {
    let identify = |record: &Record<'_>| {
        let id = id_of(record.body);
        let was_sent = (1..=sends.last_id).contains(&id) && is_intact(record.body, args.size as usize);
        if was_sent { Ok(id) } else { Err("a body that was never sent".to_owned()) }
    };
    let caller = Caller::dial(broker).await?;
    for (number, from) in offsets.iter_mut().enumerate() {
        let queue = ledger.read(&caller, &args.topic, Queue::new(number as u32, *from), identify).await?;
        *from = queue.end();
        // `stored` must come first: `acknowledged` uses the ids that it records to tell a misplaced message from a lost
        // one.
        ledger.stored(&queue);
        for &(offset, id) in &sends.acknowledged[number] {
            ledger.acknowledged(&queue, offset, id, broker);
        }
    }
    caller.close().await;
    for id in &sends.unplaced {
        ledger.violation(format!("message {id} was acknowledged without a valid queueId and queueOffset"));
    }
    let counts = std::mem::take(&mut ledger.counts);
    Ok(Messages {
        acknowledged: counts.acknowledged,
        found: counts.found,
        lost: counts.lost + counts.misplaced,
        unacknowledged: counts.stored - counts.found,
        duplicated: counts.duplicated,
        damaged: counts.damaged,
        gaps: counts.gaps,
    })
}

/// Sends and commits for the duration `load`, kills the broker under that load, and waits for all connections to close.
async fn load_and_kill(
    args: &LoadArgs,
    broker: SocketAddr,
    server: &Server,
    sends: Sends,
    commits: &Rc<RefCell<Commits>>,
    load: Duration,
) -> Result<Sends, BenchError> {
    let sends = Rc::new(RefCell::new(sends));
    let table = Rc::new(Conns::default());
    let sending = Rc::new(Cell::new(true));
    let progress = {
        let sends = sends.clone();
        move |queue: u32| sends.borrow().ends[queue as usize]
    };
    let caller = Caller::dial(broker).await?;
    let committing = spawn_local(commit_on(caller, args.topic.clone(), sending.clone(), commits.clone(), progress));
    for n in 0..args.conns {
        let lane = Rc::new(KillLane {
            sends: sends.clone(),
            sending: sending.clone(),
            topic: args.topic.clone(),
            queues: args.queues,
            size: args.size as usize,
            queue: Cell::new(n),
            slots: RefCell::default(),
            body: RefCell::default(),
        });
        let conn = dial(broker, &table, lane.clone()).await?;
        (0..args.inflight).for_each(|_| lane.send(&conn));
    }
    let loaded = Instant::now();
    or(server.ended(), sleep(load)).await;
    if server.has_ended() {
        return Err(server.failure(&format!("exited unexpectedly after {} ms of load", loaded.elapsed().as_millis())));
    }
    server.signal(Signal::SIGKILL);
    server.ended().await;
    sending.set(false);
    table.emptied().await; // Responses still in transit are processed before a connection closes.
    committing.await?;
    Ok(sends.take())
}

/// Queries the restarted broker's consumer offsets, and returns how many are wrong.
async fn verify_offsets(
    args: &LoadArgs,
    broker: SocketAddr,
    ledger: &mut Ledger,
    commits: &Rc<RefCell<Commits>>,
    saves: &[i64],
) -> Result<u64, BenchError> {
    let caller = Caller::dial(broker).await?;
    let mut found = Vec::new();
    for queue in 0..args.queues {
        found.push(caller.consumer_offset(&args.topic, queue).await?);
    }
    caller.close().await;
    let faults = commits.borrow_mut().check(saves, found);
    let wrong = faults.len() as u64;
    commits.borrow_mut().wrong += wrong;
    for fault in faults {
        ledger.violation(fault);
    }
    Ok(wrong)
}

/// One sending connection, called a *lane*. It begins with `--inflight` sends, and each response starts the next.
struct KillLane {
    sends: Rc<RefCell<Sends>>,
    sending: Rc<Cell<bool>>,
    topic: String,
    queues: u32,
    size: usize,
    /// The queue of the next send, modulo `queues`.
    queue: Cell<u32>,
    /// The id of each message in flight. Its slot number is the request's `opaque`, which the response repeats.
    slots: RefCell<Slots>,
    body: RefCell<Vec<u8>>,
}

impl KillLane {
    fn send(&self, conn: &Conn) {
        self.sends.borrow_mut().last_id += 1;
        let id = self.sends.borrow().last_id;
        let opaque = self.slots.borrow_mut().take(id);
        let queue = self.queue.get() % self.queues;
        self.queue.set(queue + 1);
        let body = &mut *self.body.borrow_mut();
        write_body(body, id, self.size);
        let properties = format!("UNIQ_KEY\u{1}{id:032X}\u{2}WAIT\u{1}true\u{2}");
        let message = Outgoing { topic: &self.topic, half: false, queue, properties: &properties, body, batch: false };
        conn.write(|out| write_send(out, opaque, &message));
    }
}

impl Service for KillLane {
    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, frame: &[u8]) {
        NoService.on_request(conn, cmd, frame);
    }

    fn on_answer(&self, conn: &Rc<Conn>, answer: &Command<'_>) {
        let Some(id) = self.slots.borrow_mut().release(answer.opaque) else { return };
        let mut sends = self.sends.borrow_mut();
        if answer.code != response::SUCCESS {
            sends.refused += 1;
        } else if sends.acknowledge(id, answer).is_none() {
            sends.unplaced.push(id);
        }
        drop(sends);
        if self.sending.get() {
            self.send(conn);
        }
    }
}
