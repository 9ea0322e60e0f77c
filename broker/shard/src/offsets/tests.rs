use super::*;
use uringmq_broker_rules::metadata::snapshot::Topic;

fn topic_table(names: &[Option<&str>]) -> TopicTable {
    let mut table = TopicTable::default();
    for (id, name) in names.iter().enumerate() {
        let topic = name.map(|name| {
            let id = TopicId(id as u32);
            Arc::new(Topic { id, name: name.into(), config: Default::default() })
        });
        if let Some(topic) = &topic {
            table.by_name.insert(topic.name.clone(), topic.clone());
        }
        table.by_id.push(topic);
    }
    table
}

fn key(topic: u32, queue: u32) -> QueueKey {
    QueueKey { topic: TopicId(topic), queue }
}

fn sorted(mut rows: Vec<(String, u32, i64)>) -> Vec<(String, u32, i64)> {
    rows.sort();
    rows
}

/// What a save takes: every committed offset, as `topic@group`, queue and offset.
fn export(offsets: &Offsets, topics: &TopicTable) -> Vec<(String, u32, i64)> {
    offsets.dirty.set(false);
    offsets.rows(topics).into_named().collect()
}

#[test]
fn a_group_is_forgotten_with_its_last_row_but_its_removal_is_logged() {
    let offsets = Offsets::default();
    offsets.track_changes();
    offsets.commit(key(0, 0), "gone", 1);
    let taken_before = offsets.take_unlogged();
    offsets.remove_group("gone");
    assert_eq!((offsets.group_count(), taken_before.count()), (0, 0));
    assert_eq!(Vec::from_iter(offsets.take_unlogged()), [(key(0, 0), Arc::from("gone"))]);
}

#[test]
fn a_report_on_one_topic_or_group_visits_only_its_rows_while_they_change() {
    let offsets = Offsets::default();
    for number in 0..300 {
        offsets.commit(key(number / 3, 0), &format!("g{}", number % 100), 1);
    }
    assert_eq!(offsets.metrics_rows_of_group("g7").count(), 3);
    let mut rows = offsets.metrics_rows_of_topic(TopicId(1)).map(|(row, _)| row.group);
    assert_eq!(rows.next(), Some("g3".into()));
    offsets.remove_group("g4");
    assert_eq!(Vec::from_iter(rows), [Arc::<str>::from("g5")]);
}

#[test]
fn a_committed_offset_is_stored_and_may_decrease() {
    let offsets = Offsets::default();
    assert_eq!((offsets.get(key(0, 0), "g"), offsets.dirty()), (None, false));
    assert!(offsets.commit(key(0, 0), "g", 7));
    assert!(offsets.commit(key(0, 0), "g", 3));
    assert!(offsets.commit(key(0, 0), "g", -1), "a negative one is ignored");
    assert_eq!(offsets.get(key(0, 0), "g"), Some(3));
    assert_eq!((offsets.get(key(0, 1), "g"), offsets.get(key(0, 0), "h")), (None, None));
    assert_eq!(offsets.commits(), 2);
    offsets.commit(key(0, 1), "g", 0);
    assert_eq!(offsets.get(key(0, 1), "g"), Some(0), "0 is an offset");
}

#[test]
fn commits_are_ignored_until_a_pull_takes_the_reset() {
    let offsets = Offsets::default();
    offsets.commit(key(0, 0), "g", 100);
    offsets.reset(key(0, 0), "g", 40);
    assert_eq!(offsets.get(key(0, 0), "g"), Some(40));
    assert!(!offsets.commit(key(0, 0), "g", 101), "swallowed");
    assert!(offsets.reset_waits(key(0, 0), "g"));
    assert!(offsets.commit(key(0, 0), "other", 5) && offsets.commit(key(0, 1), "g", 5));
    assert_eq!(offsets.take_reset(key(0, 0), "g"), Some(40));
    assert_eq!(offsets.take_reset(key(0, 0), "g"), None);
    assert!(offsets.commit(key(0, 0), "g", 41));
    assert_eq!(offsets.get(key(0, 0), "g"), Some(41));
}

#[test]
fn pull_offsets_are_apart_from_commits_and_never_exported() {
    let (offsets, topics) = (Offsets::default(), topic_table(&[Some("T")]));
    offsets.pulled(key(0, 0), "g", 32);
    assert_eq!((offsets.pull_offset(key(0, 0), "g"), offsets.get(key(0, 0), "g")), (Some(32), None));
    assert!(!offsets.dirty() && export(&offsets, &topics).is_empty());
    assert!(offsets.groups_of(TopicId(0)).is_empty() && offsets.topics_of("g").is_empty());
}

#[test]
fn offsets_are_imported_by_their_owners_and_exported_unchanged() {
    let topics = topic_table(&[Some("T"), Some("%RETRY%g")]);
    let stored = [("T@g", 0, 1), ("T@g", 1, 2), ("T@h", 0, 3), ("%RETRY%g@g", 0, 4), ("gone@g", 0, 5), ("odd", 2, 6)];
    let shards = 3;
    let all: Vec<Offsets> = (0..shards)
        .map(|me| {
            let offsets = Offsets::default();
            offsets.import(me, shards, &topics, stored);
            offsets
        })
        .collect();
    let exported = all.iter().flat_map(|offsets| export(offsets, &topics)).collect();
    let want = stored.map(|(name, queue, offset)| (name.to_owned(), queue, offset)).to_vec();
    assert_eq!(sorted(exported), sorted(want));
    for (me, offsets) in all.iter().enumerate() {
        let mine = placement::owner(key(0, 1), shards) as usize == me;
        assert_eq!(offsets.get(key(0, 1), "g").is_some(), mine);
        assert!(!offsets.dirty());
    }
}

#[test]
fn offsets_past_the_queue_end_are_lowered_to_it() {
    let offsets = Offsets::default();
    offsets.commit(key(0, 0), "g", 10);
    offsets.commit(key(0, 0), "h", 4);
    offsets.reset(key(0, 1), "g", 9);
    assert_eq!(offsets.lower_to(|key| 6 - u64::from(key.queue)), 2);
    assert_eq!((offsets.get(key(0, 0), "g"), offsets.get(key(0, 0), "h")), (Some(6), Some(4)));
    assert_eq!(offsets.take_reset(key(0, 1), "g"), Some(5));
    assert_eq!((offsets.lower_to(|_| 100), offsets.dirty()), (0, true));
}

#[test]
fn a_recreated_topic_does_not_inherit_offsets() {
    let before = topic_table(&[Some("T"), Some("U")]);
    let offsets = Offsets::default();
    offsets.import(0, 1, &before, [("T@g", 0, 1000), ("U@g", 0, 5), ("ghost@g", 0, 9), ("other@g", 0, 9)]);
    let after = topic_table(&[None, Some("U"), Some("T"), Some("ghost")]);
    offsets.drop_deleted(&after);
    assert!(offsets.dirty());
    assert_eq!((offsets.get(key(0, 0), "g"), offsets.get(key(2, 0), "g")), (None, None));
    assert_eq!(sorted(export(&offsets, &after)), [("U@g".to_owned(), 0, 5), ("other@g".to_owned(), 0, 9)]);
    offsets.drop_deleted(&after);
    assert!(!offsets.dirty(), "nothing was left to drop");
}

#[test]
fn a_slave_takes_its_masters_offsets_and_keeps_others() {
    let (offsets, topics) = (Offsets::default(), topic_table(&[Some("T")]));
    offsets.commit(key(0, 0), "g", 5);
    offsets.commit(key(0, 0), "mine", 9);
    assert_eq!(export(&offsets, &topics).len(), 2);
    let rows = [("T@g", 0, 8), ("T@h", 1, 2)];
    offsets.copy(0, 1, &topics, rows.into_iter());
    assert!(offsets.dirty());
    let all = sorted(export(&offsets, &topics));
    assert_eq!(all, [("T@g".to_owned(), 0, 8), ("T@h".to_owned(), 1, 2), ("T@mine".to_owned(), 0, 9)]);
    offsets.copy(0, 1, &topics, rows.into_iter());
    assert!(!offsets.dirty(), "the same again");
}

#[test]
fn a_slaves_own_commit_outlasts_copies_until_it_is_settled() {
    let (offsets, topics) = (Offsets::default(), topic_table(&[Some("T")]));
    offsets.record_own_commits([(key(0, 0), "deleted", 1)].into_iter());
    let copy = |offset| {
        offsets.copy(0, 1, &topics, [("T@g", 0, offset)].into_iter());
        (offsets.get(key(0, 0), "g").unwrap(), offsets.own_commit(0).map(|(.., copied)| copied))
    };
    assert!(copy(5) == (5, None) && offsets.commit(key(0, 0), "g", 5));
    assert_eq!(copy(6), (6, None), "a commit that changes nothing is not recorded");
    assert!(offsets.commit(key(0, 0), "g", 8) && offsets.commit(key(0, 0), "g", 9));
    assert_eq!(copy(7), (9, Some(6)));
    offsets.settle_own_commit(key(0, 0), "g", 8, 8);
    assert_eq!(copy(8), (9, Some(8)));
    offsets.settle_own_commit(key(0, 0), "g", 9, 9);
    assert_eq!(copy(2), (2, None));
    offsets.reset(key(0, 0), "g", 0);
    assert_eq!(copy(2), (0, Some(2)));
    offsets.remove_group("g");
    assert_eq!(copy(2), (2, None));
}

#[test]
fn offsets_are_listed_by_topic_or_group_and_removed_with_their_group() {
    let topics = topic_table(&[Some("T"), Some("U")]);
    let offsets = Offsets::default();
    offsets.import(0, 1, &topics, [("T@g", 0, 1), ("T@g", 3, 1), ("T@h", 0, 2), ("U@g", 0, 3), ("ghost@g", 0, 9)]);
    let names = |topic: u32| -> Vec<String> {
        let mut names: Vec<String> = offsets.groups_of(TopicId(topic)).iter().map(|g| g.to_string()).collect();
        names.sort();
        names
    };
    assert_eq!((names(0), names(1)), (vec!["g".to_owned(), "h".to_owned()], vec!["g".to_owned()]));
    assert_eq!(offsets.topics_of("g"), [TopicId(0), TopicId(1)]);
    assert_eq!(offsets.of_topic(TopicId(0)).len(), 3);
    offsets.remove_group("g");
    offsets.remove_group("nobody");
    assert_eq!(names(1), Vec::<String>::new());
    assert_eq!(export(&offsets, &topics), [("T@h".to_owned(), 0, 2)]);
}
