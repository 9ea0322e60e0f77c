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
