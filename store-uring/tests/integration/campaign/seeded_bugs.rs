//! Verifies that the campaign detects bugs: each seeded bug must make one of the seeds fail.
use super::{RING_SEEDS, run};
use std::panic::{catch_unwind, set_hook, take_hook};
use std::thread;
use uringmq_store::io::seeded::{self, Bug};

/// Number of further seeds tried for each bug before it counts as undetected.
const SEEDS_MAX: u64 = 12;
pub(crate) const THREAD: &str = "seeded bug";

/// Returns a seed known to detect `bug` quickly. If it stops doing so, other seeds are tried.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::IndexHeaderBeforeItems => 1,
        Bug::DamageEndsLog | Bug::RetentionBeforeCheckpoint => 2,
        Bug::QueueTailKept => 3,
        Bug::OffsetKeptAfterRefusal => 7,
        Bug::RefusedBatchLeft => 11,
        Bug::RingReleasedBeforeWrite | Bug::RingOverrun => RING_SEEDS + 1,
        Bug::RingDroppedAtFailedWrite => RING_SEEDS + 4,
        Bug::RingReplayedOverOtherLog => RING_SEEDS,
        _ => 5,
    }
}

/// Runs scenarios with `bug` enabled, and returns the first seed that detects it.
fn caught(bug: Bug) -> Option<u64> {
    seeded::set(Some(bug));
    let others = if first_seed(bug) < RING_SEEDS { 0 } else { RING_SEEDS };
    let found = std::iter::once(first_seed(bug)).chain(others..others + SEEDS_MAX).find_map(|seed| {
        let fault = catch_unwind(|| run::run(seed)).err()?;
        let text = fault.downcast_ref::<String>().map_or("a panic", |text| text);
        println!("{bug:?}: seed {seed}: {}", text.chars().take(200).collect::<String>());
        Some(seed)
    });
    seeded::set(None);
    found
}

#[test]
fn every_seeded_bug_is_caught() {
    let before = take_hook();
    set_hook(Box::new(move |fault| {
        if thread::current().name() != Some(THREAD) {
            before(fault); // Panics on the seeded-bug threads are expected, so only other panics are printed.
        }
    }));
    let only = std::env::var("BUG").ok();
    let wanted = |bug: &Bug| only.as_ref().is_none_or(|only| format!("{bug:?}") == *only);
    let bugs: Vec<Bug> = Bug::ALL.into_iter().filter(wanted).collect();
    assert!(!bugs.is_empty(), "BUG is none of {:?}", Bug::ALL);
    let hunt = |bug: Bug| thread::Builder::new().name(THREAD.to_owned()).spawn(move || caught(bug)).expect("a thread");
    let mut missed = Vec::new();
    for two in bugs.chunks(2) {
        let hunts: Vec<_> = two.iter().map(|bug| (*bug, hunt(*bug))).collect();
        for (bug, hunt) in hunts {
            if hunt.join().expect("the thread catches every panic").is_none() {
                missed.push(bug);
            }
        }
    }
    assert!(missed.is_empty(), "not caught in {SEEDS_MAX} seeds: {missed:?}");
}
