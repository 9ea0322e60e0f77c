//! What the tier costs in requests, transfers and memory.
use super::rig::{HOUR_MS, Rig, START_MS};
use crate::format::object::{Kind, Namer, ObjectRef};
use crate::format::pack::{Class, PackRef};
use crate::format::row::PackSet;
use crate::format::section::{self, Decode, Section};
use crate::manifest::change::{Change, Round, Run, TopicRuns};
use crate::manifest::state::{Span, State};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

fn noise(random: &mut fastrand::Rng, bytes: usize) -> Vec<u8> {
    let mut body = vec![0; bytes];
    random.fill(&mut body);
    body
}

/// The bodies are random, so that compression cannot hide bytes that are fetched needlessly.
#[test]
fn replaying_a_hundredth_of_the_traffic_fetches_at_most_three_times_its_bytes() {
    let (rig, mut random, mut bytes) = (Rig::stopped(96 << 20), fastrand::Rng::with_seed(1), 0);
    for _ in 0..48_000 {
        let (topic, queue) = (random.u32(..100), random.u32(..4));
        let record = rig.send_with(&format!("T{topic}"), queue, "", &noise(&mut random, 900));
        bytes += if topic == 50 { record.len() as u64 } else { 0 };
    }
    rig.lead(0);
    rig.close_span();
    let reader = rig.replica();
    reader.tier.read_manifest().unwrap();
    let before = reader.status().traffic.fetched_bytes;
    let read: usize = (0..4).map(|queue| reader.try_replay("T50", queue, 0).unwrap().concat().len()).sum();
    let fetched = reader.status().traffic.fetched_bytes - before;
    println!("fetched {fetched} bytes for {bytes}");
    assert!(read as u64 == bytes && fetched <= 3 * bytes, "fetched {fetched} for {read} of {bytes}");
}

#[test]
fn the_number_of_puts_does_not_depend_on_the_number_of_queues() {
    let puts = |topics: u32, queues: u32| {
        let rig = Rig::stopped(24 << 20);
        for index in 0..60_000 {
            rig.send_with(&format!("T{}", index % topics), index / topics % queues, "", &[7; 400]);
        }
        rig.lead(0);
        rig.await_upload();
        assert_eq!(rig.tier.rows().len() as u32, topics * queues);
        rig.status().traffic.puts
    };
    let many = puts(2500, 8);
    for few in [puts(1, 8), puts(2, 4), puts(8, 1)] {
        println!("{few} PUTs for 8 queues, {many} for 20,000");
        assert!(many <= 2 * few && few <= 2 * many, "{few} for 8 queues, {many} for 20,000");
    }
}

thread_local!(static ALLOCATED: Cell<isize> = const { Cell::new(0) });

/// Counts the bytes that each thread has allocated and not freed.
struct Counting;

// SAFETY: both methods pass their arguments on to the system's allocator, and counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + layout.size() as isize);
        // SAFETY: the caller guarantees what `System` requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.set(ALLOCATED.get() - layout.size() as isize);
        // SAFETY: the caller guarantees that `alloc` returned the pointer for this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The state after `spans` spans of 256 full packs, in which all of 20,000 queues have had messages.
fn state_after(spans: u64) -> State {
    let (mut state, mut namer, span_bytes) = (State::default(), Namer::default(), 256 * (64 << 20));
    let mut object = |kind, at| ObjectRef {
        id: namer.next(kind, at),
        root: Section { at: 20 << 20, bytes: 9000, raw_bytes: 20_000 },
    };
    for span in 0..spans {
        let (log_end, last_ms) = ((span + 1) * span_bytes, START_MS + span as i64 * HOUR_MS / 2);
        if span % 1000 == 0 {
            let run =
                |queue| Run { queue, first_phy: log_end - 1, first: span * 1000, end: span * 1000 + 1000, last_ms };
            let topics = (0..2500).map(|topic| TopicRuns {
                topic: format!("Topic{topic}").into(),
                hours: 8760,
                runs: (0..8).map(run).collect(),
            });
            let pack = PackRef {
                object: object(Kind::Pack, log_end - 1),
                log_end,
                class: Class::of_hours(8760),
                first_ms: last_ms,
                last_ms,
            };
            state
                .apply(&Change::Uploaded(Round { log_end, last_record: None, packs: vec![(pack, topics.collect())] }))
                .unwrap();
            state
                .apply(&Change::Summarized(span_of(object(Kind::Summary, span * span_bytes), log_end, last_ms)))
                .unwrap();
        } else {
            std::sync::Arc::make_mut(&mut state.spans).push(span_of(
                object(Kind::Summary, span * span_bytes),
                log_end,
                last_ms,
            ));
        }
        state.log_end = log_end;
    }
    state
}

fn span_of(summary: ObjectRef, log_end: u64, last_ms: i64) -> Span {
    Span { summary, log_end, first_ms: last_ms, last_ms, live: PackSet::first(256), bytes: 5 << 30, needs_sweep: false }
}

/// A year at 10 MB/s has 18,000 spans and 4.6 million packs. `YEAR_OUTPUT` names a directory that gets this manifest,
/// for measurements with a broker.
#[test]
fn a_year_of_history_for_20_000_queues_takes_a_few_megabytes() {
    let memory = |state: &State| {
        let (raw, before) = (section::encode(state), ALLOCATED.get());
        let loaded = State::decode(raw.clone()).unwrap();
        assert_eq!(loaded.rows().count(), 20_000);
        ALLOCATED.get() - before
    };
    let year = state_after(18_000);
    let (month_bytes, year_bytes) = (memory(&state_after(1500)), memory(&year));
    assert!(year_bytes < 8 << 20 && year_bytes - month_bytes < 16_500 * 256, "{month_bytes}, then {year_bytes}");
    if let Some(dir) = std::env::var_os("YEAR_OUTPUT") {
        let changes = vec![Change::Rewound(Box::new(year))];
        let commit = crate::manifest::change::Commit { number: 1, previous_crc: 0, base: 0, changes };
        std::fs::write(std::path::Path::new(&dir).join(format!("{:020}", 1)), section::seal_value(&commit)).unwrap();
    }
}
