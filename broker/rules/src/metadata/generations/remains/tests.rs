use super::*;

const LOG_END: u64 = 1000;

/// The remains of the present topic `name`, whose last part still lacks its end.
fn remains(table: &Generations, name: &str) -> Remains {
    let mut log = table.earlier_parts(name).to_vec();
    log.push(table.topic(name).phy..u64::MAX);
    Remains {
        log,
        config: TopicConfig::new(name, 1),
        mapping: None,
        modes: Vec::new(),
        offsets: Vec::new(),
        dropped: None,
        kept: Vec::new(),
    }
}

#[test]
fn an_undelete_leaves_the_kept_offsets_that_the_tier_lacks() {
    let kept = vec![(0, 4..20), (1, 4..20), (2, 4..20), (3, 4..20)];
    let deleted = Remains { kept, ..remains(&Generations::default(), "T") };
    assert_eq!(deleted.only_kept(&[(0, 10..30), (1, 0..30), (2, 25..30)]), [(0, 4..10), (2, 4..20), (3, 4..20)]);
}

/// A deletion at the offset `at`, whose time is ten times that number.
fn generation(at: u64) -> Generation {
    Generation { phy: at, ms: at as i64 * 10 }
}

fn delete(table: &mut Generations, name: &str, at: u64) {
    let remains = remains(table, name);
    table.end_topic(name.into(), generation(at));
    table.add_remains(remains);
}

/// Begins to undo the deletion of `T` at `at`.
fn begin_undelete(table: &mut Generations, at: u64) {
    let log = table.remains_of("T").iter().find(|remains| remains.at() == at).unwrap().log.clone();
    let from = table.topic("T").phy;
    table.undelete("T".into(), Undeleted { log, from, at: LOG_END, ends: Vec::new(), commit: 1, is_compacted: false });
}

/// The name `T` was deleted at 100, created again, and deleted at 200.
fn deleted_twice() -> Generations {
    let mut table = Generations::default();
    delete(&mut table, "T", 100);
    delete(&mut table, "T", 200);
    table
}

fn undoable(table: &Generations) -> Vec<u64> {
    table.remains_of("T").iter().map(|remains| remains.at()).collect()
}

fn properties(real_topic: &str, origin: Option<&str>) -> String {
    let mut text = String::new();
    message::push_property(&mut text, prop::REAL_TOPIC, real_topic);
    if let Some(origin) = origin {
        message::push_property(&mut text, prop::RETRY_TOPIC, origin);
    }
    text
}

#[test]
fn each_deletion_of_a_name_can_be_undone() {
    let mut table = deleted_twice();
    delete(&mut table, "U", 150);
    assert_eq!(undoable(&table), [100, 200]);
    assert_eq!(table.all_deletions(), [("T".into(), 100), ("U".into(), 150), ("T".into(), 200)]);
    assert_eq!(table.erasures().count(), 0);
}

#[test]
fn an_undeleted_topic_gets_back_only_its_own_records() {
    let offsets = [0, 99, 100, 199, 200];
    for (undone, begins, own) in [
        (None, 200, [false, false, false, false, true]),
        (Some(100), 0, [true, true, false, false, true]),
        (Some(200), 100, [false, false, true, true, true]),
    ] {
        let mut table = deleted_twice();
        if let Some(at) = undone {
            begin_undelete(&mut table, at);
            assert_eq!(offsets.map(|phy| table.undeleted("T").unwrap().existed_at(phy)), own, "{at}");
        }
        assert_eq!(offsets.map(|phy| !table.is_deleted("T", phy)), own, "{undone:?}");
        assert_eq!(table.history_begins("T"), begins, "{undone:?}");
    }
}

#[test]
fn an_undelete_is_unfinished_until_its_remains_are_removed() {
    let mut table = deleted_twice();
    let unfinished = |table: &Generations| Vec::from_iter(table.undeleting().map(|(_, remains)| remains.at()));
    assert!(unfinished(&table).is_empty());
    begin_undelete(&mut table, 100);
    assert_eq!(unfinished(&table), [100]);
    table.remove_remains(&"T".into(), 100, LOG_END);
    assert!(unfinished(&table).is_empty());
    assert_eq!(undoable(&table), [200]);
    assert_eq!(table.erasures().count(), 0, "the messages are back");
}

#[test]
fn a_deletion_during_an_undelete_replaces_the_older_remains() {
    let mut table = deleted_twice();
    begin_undelete(&mut table, 100);
    delete(&mut table, "T", 300);
    assert_eq!(undoable(&table), [200, 300]);
    assert_eq!(table.remains_of("T")[1].log, [0..100, 200..300]);
    assert!(table.undeleted("T").is_none() && table.is_deleted("T", 0));
}

#[test]
fn nothing_is_erased_that_an_undelete_could_need() {
    for (final_deletions, erased_to) in
        [(vec![100], Some(100)), (vec![200], None), (vec![100, 200], Some(200)), (vec![200, 100], Some(200))]
    {
        let mut table = deleted_twice();
        for &at in &final_deletions {
            table.remove_remains(&"T".into(), at, LOG_END);
        }
        assert_eq!(table.erasures().next().map(|(_, end)| end), erased_to, "{final_deletions:?}");
    }
}

#[test]
fn a_deletion_in_progress_is_not_erased_with_an_earlier_one() {
    let mut table = Generations::default();
    delete(&mut table, "T", 100);
    table.set_deleting(["T".into()].into());
    table.end_topic("T".into(), generation(200));
    table.remove_remains(&"T".into(), 100, LOG_END);
    assert!(table.erasures().all(|(_, end)| end <= 100));
}

#[test]
fn a_waiting_message_is_held_until_its_deletion_is_final() {
    let table = deleted_twice();
    for (topic, phy, final_deletion, since_ms) in [
        ("T", 50, None, Some(2000)),
        ("T", 150, None, Some(2000)),
        ("T", 200, None, None),
        ("T", 50, Some(100), None),
        ("T", 150, Some(100), Some(2000)),
        ("T", 150, Some(200), None),
        ("Other", 50, None, None),
    ] {
        let held = table.held_since(&properties(topic, None), phy, |_, at| Some(at) == final_deletion);
        assert_eq!(held, since_ms, "{topic} at {phy}, with {final_deletion:?} final");
    }
}

#[test]
fn a_waiting_message_is_held_while_its_topic_is_being_deleted() {
    let mut table = Generations::default();
    let held = |table: &Generations| table.held_since(&properties("T", None), 50, |_, _| false);
    assert_eq!(held(&table), None);
    table.set_deleting(["T".into()].into());
    assert_eq!(held(&table), Some(BEING_DELETED_MS));
    delete(&mut table, "T", 100);
    assert_eq!(held(&table), Some(1000));
}

#[test]
fn a_retry_is_held_only_if_all_that_it_needs_can_come_back() {
    let mut table = Generations::default();
    delete(&mut table, "Deleted", 100);
    delete(&mut table, "%RETRY%deleted", 200);
    table.end_topic("Gone".into(), generation(100));
    table.end_topic("%RETRY%gone".into(), generation(100));
    table.end_group("ended".into(), generation(100));
    for (retry_topic, origin, since_ms) in [
        ("%RETRY%live", "Live", None),
        ("%RETRY%live", "Deleted", Some(1000)),
        ("%RETRY%deleted", "Live", Some(2000)),
        ("%RETRY%deleted", "Deleted", Some(2000)),
        ("%RETRY%deleted", "Gone", None),
        ("%RETRY%gone", "Deleted", None),
        ("%RETRY%ended", "Deleted", None),
    ] {
        let held = table.held_since(&properties(retry_topic, Some(origin)), 50, |_, _| false);
        assert_eq!(held, since_ms, "{retry_topic} of {origin}");
    }
}

#[test]
fn an_interrupted_deletion_is_recorded_once() {
    for (was_saved, at) in [(false, 150), (true, 100)] {
        let mut table = Generations::default();
        let mut described = remains(&table, "T");
        described.config.attributes.insert(attributes::RESERVE_TIME.to_owned(), "0".to_owned());
        if was_saved {
            delete(&mut table, "T", 100);
        }
        table.finish_deletion(vec!["T".into(), "WithoutRemains".into()], &[described], generation(150));
        assert_eq!(undoable(&table), [at]);
        assert_eq!(table.topic("T"), generation(at));
        assert_eq!(Vec::from_iter(table.deleted_opt_outs()), [("T".into(), at)]);
        assert_eq!(table.topic("WithoutRemains"), generation(150));
        assert!(table.remains_of("WithoutRemains").is_empty());
    }
}

#[test]
fn a_compaction_topic_opts_out_of_the_tier_only_by_a_retention_of_zero() {
    for (changes, is_compacted) in [
        ("+reserve.time=1", false),
        ("+cleanup.policy=COMPACTION", true),
        ("+cleanup.policy=COMPACTION,+reserve.time=-1", true),
        ("+cleanup.policy=COMPACTION,+reserve.time=0", false),
    ] {
        let mut remains = remains(&Generations::default(), "T");
        remains.config.attributes =
            attributes::apply_to_topic(None, &attributes::parse_changes(changes).unwrap()).unwrap();
        assert_eq!(remains.is_compacted(), is_compacted, "{changes}");
    }
}

#[test]
fn a_deletion_is_remembered_while_it_can_be_undone_or_has_held_copies() {
    let mut table = deleted_twice();
    let is_needed = |table: &Generations, log_min| table.pasts.get("T").unwrap().needs_deletion(log_min);
    table.remove_remains(&"T".into(), 100, LOG_END);
    assert!(is_needed(&table, LOG_END + 1));
    table.remove_remains(&"T".into(), 200, LOG_END);
    assert!(is_needed(&table, LOG_END - 1));
    assert!(!is_needed(&table, LOG_END));
}

#[test]
fn an_undelete_restores_the_floors_up_to_the_ends_of_the_queues() {
    let mut table = Generations::default();
    table.raise_floors(&"T".into(), 80, &[(0, 5), (1, 4), (2, 7)]);
    let described = Remains { dropped: table.dropped("T").cloned(), ..remains(&table, "T") };
    table.end_topic("T".into(), generation(100));
    table.add_remains(described);
    assert!(!table.has_drops());
    let (log, ends) = (table.remains_of("T")[0].log.clone(), vec![(0, 9), (2, 6)]);
    table.undelete("T".into(), Undeleted { log, from: 100, at: LOG_END, ends, commit: 1, is_compacted: false });
    assert_eq!((table.dropped_before("T"), Vec::from_iter(table.floors("T"))), (80, vec![(0, 5), (2, 6)]));
}
