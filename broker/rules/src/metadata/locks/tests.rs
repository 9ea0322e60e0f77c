use super::*;

#[test]
fn a_lock_is_kept_by_renewal_and_taken_over_after_its_time() {
    let mut locks = Locks::default();
    assert_eq!(locks.lock("g", "a", &["q0", "q1"], 0), ["q0", "q1"]);
    assert_eq!(locks.lock("g", "b", &["q0", "q1", "q2"], 1_000), ["q2"], "the others are a's");
    assert_eq!(locks.lock("h", "b", &["q0"], 1_000), ["q0"], "another group locks for itself");
    assert_eq!(locks.lock("g", "a", &["q0"], 59_000), ["q0"], "renewed");
    assert_eq!(locks.lock("g", "b", &["q0", "q1"], 60_001), ["q1"], "q1 was not renewed");
    assert_eq!(locks.lock("g", "a", &["q1"], 60_002), [""; 0], "and is b's now");
}

#[test]
fn only_the_holder_unlocks() {
    let mut locks = Locks::default();
    locks.lock("g", "a", &["q0"], 0);
    locks.unlock("g", "b", &["q0"]);
    locks.unlock("nobody", "a", &["q0"]);
    assert!(locks.any_live("g", 1));
    locks.unlock("g", "a", &["q0", "q7"]);
    assert!(!locks.any_live("g", 1));
    assert_eq!(locks.lock("g", "b", &["q0"], 1), ["q0"]);
}

#[test]
fn dead_locks_take_no_memory() {
    let mut locks = Locks::default();
    locks.lock("g", "a", &["q0"], 0);
    locks.lock("h", "a", &["q0"], 50_000);
    assert_eq!(locks.lock("i", "a", &[], 0), [""; 0]);
    locks.drop_dead(60_001);
    assert_eq!(locks.groups.len(), 1);
    assert!(locks.any_live("h", 60_001) && !locks.any_live("g", 60_001));
}

const QUEUE: u32 = 0;

fn key() -> (Arc<str>, u32) {
    ("g".into(), QUEUE)
}

/// A table that tracks its changes, in which `a` has locked the queue at time 0.
fn locked() -> Locks<u32> {
    let mut locks = Locks::default();
    locks.lock("g", "a", &[QUEUE], 0);
    locks.unlogged.track([]);
    locks
}

#[test]
fn only_a_change_of_holder_is_logged() {
    type Change = fn(&mut Locks<u32>);
    let cases: [(&str, Change, Option<&str>, bool); 8] = [
        ("a renewal", |locks| drop(locks.lock("g", "a", &[QUEUE], 20_000)), Some("a"), false),
        ("a refusal", |locks| drop(locks.lock("g", "b", &[QUEUE], 60_000)), Some("a"), false),
        ("a takeover", |locks| drop(locks.lock("g", "b", &[QUEUE], 60_001)), Some("b"), true),
        ("an unlock", |locks| locks.unlock("g", "a", &[QUEUE]), None, true),
        ("a stranger's unlock", |locks| locks.unlock("g", "b", &[QUEUE]), Some("a"), false),
        ("the expiry", |locks| locks.drop_dead(60_001), None, true),
        ("the group's deletion", |locks| locks.remove(|_, group| group == "g"), None, true),
        ("another group's deletion", |locks| locks.remove(|_, group| group == "h"), Some("a"), false),
    ];
    for (case, change, holder, is_logged) in cases {
        let mut locks = locked();
        change(&mut locks);
        assert_eq!(locks.logged(&key()).as_deref(), holder, "{case}");
        assert_eq!(locks.unlogged.take().contains(&key()), is_logged, "{case}");
        assert_eq!(locks.count_with("g", &[]), (usize::from(holder.is_some()), 0), "{case}");
    }
}

#[test]
fn only_a_queue_without_a_lock_counts_as_new() {
    for (group, queues, total, new) in [("g", [QUEUE, 1], 2, 1), ("g", [1, 2], 3, 2), ("h", [QUEUE, 1], 3, 2)] {
        assert_eq!(locked().count_with(group, &queues), (total, new), "{group}: {queues:?}");
    }
}

#[test]
fn a_lock_lasts_for_the_configured_time() {
    let mut locks = Locks::lasting(5000);
    locks.lock("g", "a", &[QUEUE], 1000);
    for (now_ms, left_ms) in [(1000, Some(5000)), (6000, Some(0)), (6001, None)] {
        assert_eq!(locks.holder("g", &QUEUE, now_ms), left_ms.map(|ms| ("a".to_owned(), ms)));
        assert_eq!(locks.own_holder(&key(), now_ms).is_some(), left_ms.is_some());
    }
}

#[test]
fn a_slave_keeps_a_copied_lock_until_its_master_releases_it() {
    let mut locks = Locks::default();
    locks.apply(key(), Some("a".to_owned()), 0);
    locks.drop_dead(100_000);
    locks.renew_copies(100_000);
    assert!(locks.lock("g", "b", &[QUEUE], 160_000).is_empty());
    assert_eq!(locks.own_holder(&key(), 160_000), None);
    locks.apply(key(), None, 160_000);
    assert_eq!(locks.count_with("g", &[]), (0, 0));
    assert_eq!(locks.lock("g", "b", &[QUEUE], 160_000), [QUEUE]);
}

#[test]
fn a_new_master_gives_each_copied_lock_a_whole_period() {
    let mut locks = Locks::default();
    locks.apply(key(), Some("a".to_owned()), 0);
    locks.own_copies(100_000);
    assert_eq!(locks.own_holder(&key(), 160_000).map(String::as_str), Some("a"));
    locks.drop_dead(160_001);
    assert!(locks.keys().is_empty());
}

#[test]
fn a_lock_is_confirmed_once_for_each_holder() {
    let mut locks = locked();
    assert!(!locks.confirm("g", "b", &QUEUE, true), "not the holder");
    assert!(!locks.confirm("g", "a", &QUEUE, false), "not replicated yet");
    assert!(locks.confirm("g", "a", &QUEUE, true));
    locks.lock("g", "a", &[QUEUE], 20_000);
    assert!(locks.confirm("g", "a", &QUEUE, false), "a renewal needs no replication");
    locks.lock("g", "b", &[QUEUE], 80_001);
    assert!(!locks.confirm("g", "b", &QUEUE, false), "a takeover does");
}
