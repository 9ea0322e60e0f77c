//! Checks that producers do not notice planned changes of roles.
//!
//! Brokers limit their waits, so a stalled host can make a send fail. The test therefore measures the host's stalls,
//! independently of the brokers. On a host that does not stall, no send may fail.
use super::{TOPIC, served};
use crate::common::group::Group;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use uringmq_kit::{Client, send_ext, wait_for};
use uringmq_proto::codes::request::SEND_MESSAGE_V2;
use uringmq_proto::codes::response::{SUCCESS, SYSTEM_BUSY};
use uringmq_proto::command::OwnedCommand;

/// How long a broker holds a request for a master before it responds with `SYSTEM_BUSY`.
const HOLD: Duration = Duration::from_millis(2500);
/// How long a broker waits for requests in flight. No other limit that can fail a send is shorter.
const SETTLE: Duration = Duration::from_secs(1);
/// A change of roles must absorb stalls that add up to less than this.
const STALL_MIN: Duration = Duration::from_millis(500);
const TICK: Duration = Duration::from_millis(50);
/// The part of a tick that is CPU time. A restart computes, and the scheduler favours a thread that only sleeps.
const WORK: Duration = Duration::from_millis(10);
const YIELDS_PER_TICK: usize = 20;
/// The number of sends that a producer has in flight.
const WINDOW: usize = 8;
const ROUNDS_MAX: usize = 1_000_000;

/// A send and its response.
struct Outcome {
    body: Vec<u8>,
    response: OwnedCommand,
    received: Instant,
}

impl Outcome {
    /// Whether the send failed, but may have been stored.
    fn is_in_doubt(&self) -> bool {
        let is_rejected = self.response.remark.as_ref().is_some_and(|remark| remark.starts_with("[REJECTREQUEST]"));
        self.response.code != SUCCESS && !is_rejected
    }
}

fn rounds(is_over: &AtomicBool) -> impl Iterator<Item = usize> {
    (0..ROUNDS_MAX).take_while(|_| !is_over.load(Ordering::Relaxed))
}

fn thread_cpu_time() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_THREAD).expect("this thread's usage");
    Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().unsigned_abs())
}

/// Returns the ticks of a clock that stands still while it waits for a core or for the disk.
fn host_ticks(file: &File, is_over: &AtomicBool) -> Vec<Instant> {
    let tick = |_| {
        thread::sleep(TICK - WORK);
        let done = thread_cpu_time() + WORK;
        while thread_cpu_time() < done {}
        for _ in 0..YIELDS_PER_TICK {
            thread::yield_now();
        }
        file.write_all_at(b"x", 0).expect("a write");
        file.sync_all().expect("a sync");
        Instant::now()
    };
    rounds(is_over).map(tick).collect()
}

/// Sends numbered messages on one connection, and returns their outcomes in the order of sending.
fn produce(mut client: Client, queue: usize, acknowledged: &AtomicUsize, is_over: &AtomicBool) -> Vec<Outcome> {
    let queue = queue.to_string();
    let fields = send_ext(TOPIC, &queue, "", "0");
    let mut outcomes = Vec::new();
    for round in rounds(is_over) {
        let mut in_flight = BTreeMap::new();
        for n in 0..WINDOW {
            let body = (round * WINDOW + n).to_string().into_bytes();
            let opaque = client.ask(SEND_MESSAGE_V2, 0, &fields, &body);
            in_flight.insert(opaque, body);
        }
        for _ in 0..WINDOW {
            let response = client.receive().expect("the connection stays open");
            let body = in_flight.remove(&response.opaque).expect("one response to each send");
            acknowledged.fetch_add(usize::from(response.code == SUCCESS), Ordering::Relaxed);
            outcomes.push(Outcome { body, response, received: Instant::now() });
        }
        thread::sleep(Duration::from_millis(10));
    }
    outcomes.sort_by_key(|outcome| outcome.response.opaque);
    outcomes
}

/// Waits until each producer has had a send acknowledged that began after this call.
fn await_service(acknowledged: &[AtomicUsize]) {
    for count in acknowledged {
        let before = count.load(Ordering::Relaxed);
        wait_for("an acknowledged send", || count.load(Ordering::Relaxed) > before + WINDOW);
    }
}

/// Asserts that a send failed only because the host's stalls made a change outlast a broker's wait. `starts` has the
/// time at which each change began.
fn assert_caused_by_host(failed: &Outcome, starts: &[Instant], ticks: &[Instant]) {
    let Outcome { response, received, .. } = failed;
    let start = starts.iter().rfind(|start| *start < received);
    let start = start.unwrap_or_else(|| panic!("a send failed before any change: {response:?}"));
    let elapsed = *received - *start;
    let running = TICK * ticks.iter().filter(|tick| (start..received).contains(tick)).count() as u32;
    let stalled = elapsed.saturating_sub(running);
    let facts = format!("{elapsed:?} into a change, with {stalled:?} of stalls: {response:?}");
    let wait = if response.code == SYSTEM_BUSY { HOLD } else { SETTLE };
    assert!(elapsed >= wait, "a broker gave up early, {facts}");
    assert!(stalled >= STALL_MIN && running < HOLD, "the host does not explain a failure {facts}");
}

/// Calls `change` for each of `steps`, while each of `brokers` has a producer. Every message must be stored once, and
/// in order. `change` returns the time at which the change began.
pub(crate) fn assert_unnoticed<T>(
    group: &mut Group,
    brokers: &[usize],
    steps: impl IntoIterator<Item = T>,
    mut change: impl FnMut(&mut Group, T) -> Instant,
) {
    let is_over = &AtomicBool::new(false);
    let acknowledged = Vec::from_iter(brokers.iter().map(|_| AtomicUsize::new(0)));
    let probe = tempfile::tempfile_in(&group.brokers[0].dir).expect("a file on the brokers' disk");
    let clients = Vec::from_iter(brokers.iter().map(|index| (*index, group.brokers[*index].client())));
    let mut starts = Vec::new();
    let (outcomes, ticks) = thread::scope(|scope| {
        let clock = scope.spawn(|| host_ticks(&probe, is_over));
        let mut producers = Vec::new();
        for ((queue, client), count) in clients.into_iter().zip(&acknowledged) {
            producers.push(scope.spawn(move || produce(client, queue, count, is_over)));
        }
        let changed = catch_unwind(AssertUnwindSafe(|| {
            await_service(&acknowledged);
            for step in steps {
                starts.push(change(group, step));
                await_service(&acknowledged);
            }
        }));
        is_over.store(true, Ordering::Relaxed);
        changed.unwrap_or_else(|panic| resume_unwind(panic));
        let outcomes = Vec::from_iter(producers.into_iter().map(|producer| producer.join().expect("a producer")));
        (outcomes, clock.join().expect("the clock"))
    });
    for (queue, outcomes) in brokers.iter().zip(outcomes) {
        let (sent, failed): (Vec<_>, Vec<_>) =
            outcomes.into_iter().partition(|outcome| outcome.response.code == SUCCESS);
        for outcome in &failed {
            assert_caused_by_host(outcome, &starts, &ticks);
        }
        let mut in_doubt = BTreeSet::from_iter(failed.iter().filter(|one| one.is_in_doubt()).map(|one| &one.body));
        let mut stored = served(&mut group.client_of_master(), *queue as i32);
        // Only the first copy of a message in doubt is ignored.
        stored.retain(|body| !in_doubt.remove(body));
        let is_exact = stored.iter().eq(sent.iter().map(|outcome| &outcome.body));
        assert!(is_exact, "queue {queue}: {} stored, {} acknowledged", stored.len(), sent.len());
    }
    group.no_panic();
}
