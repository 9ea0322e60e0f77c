use super::*;

const POLICY: Policy = Policy { guard_system_topics: true, mixed: false };

fn boot() -> Vec<BootTopic> {
    let topic = |name: &str, queues, perm| BootTopic { name: name.into(), queues, perm };
    vec![topic("TBW102", 8, 7), topic("DefaultCluster", 16, 7), topic("broker-a", 1, 1), topic("SELF_TEST_TOPIC", 1, 6)]
}

fn fresh() -> Topics {
    Topics::load(&boot(), None, [], 7).0
}

fn template(default_topic: &str, queues: i32) -> Template<'_> {
    Template { default_topic, queues, unit: false, enabled: true, message_type: None }
}

fn names(topics: &Topics) -> Vec<String> {
    topics.all().map(|topic| topic.name.to_string()).collect()
}

#[test]
fn a_slaves_table_becomes_its_masters_and_a_topic_met_before_keeps_its_id() {
    let (mut topics, _) = Topics::load(&boot(), None, [], 7);
    topics.put(TopicConfig::new("old", 4), POLICY, 8).unwrap();
    assert!(
        topics.adopt([("new".to_owned(), 2, QueueType::Plain)])
            && !topics.adopt([("new".to_owned(), 3, QueueType::Plain)])
    );
    let (met, old) = (topics.snapshot().stored("new").unwrap().id, topics.get("old").unwrap().id);
    let (mut master, _) = Topics::load(&boot(), None, [], 9);
    master.put(TopicConfig::new("new", 8), POLICY, 10).unwrap();
    let table = master.wrapper(master.all());
    let (changed, gone) = topics.copy(table.clone());
    assert_eq!((&changed[..], &gone[..]), (&["new".into()][..], &["old".into()][..]));
    let snapshot = topics.snapshot();
    assert_eq!((snapshot.get("new").unwrap().id, snapshot.by_id(old).is_none()), (met, true));
    assert_eq!((topics.version(), topics.get("new").unwrap().config.read_queue_nums), (master.version(), 8));
    assert_eq!(topics.copy(table), (vec![], vec![]));
}

#[test]
fn a_new_broker_has_the_built_in_topics_and_a_file_wins_over_them() {
    let (topics, made) = Topics::load(&boot(), None, [], 7);
    assert!(made);
    assert_eq!(topics.version(), DataVersion { counter: 0, state_version: 0, timestamp: 7 });
    assert_eq!(topics.get("TBW102").map(|t| (t.config.perm, t.config.write_queue_nums)), Some((7, 8)));

    let file = decode_file(&topics.file_text()).unwrap();
    let (same, made) = Topics::load(&boot(), Some(file), [], 99);
    assert!(!made);
    assert_eq!((names(&same), same.version()), (names(&topics), topics.version()));

    let text = br#"{"dataVersion":{"counter":3,"timestamp":1},"topicConfigTable":{"TBW102":{"perm":6,"writeQueueNums":4},"T":{}}}"#;
    let (old, made) = Topics::load(&boot(), Some(decode_file(text).unwrap()), [], 9);
    assert!(made, "others were missing");
    assert_eq!(old.version(), DataVersion { counter: 4, state_version: 0, timestamp: 9 });
    assert_eq!(old.get("TBW102").map(|t| (t.config.perm, t.config.write_queue_nums)), Some((6, 4)));
    assert_eq!(old.get("T").map(|t| t.config.clone()), Some(TopicConfig::new("T", 16)));
}

#[test]
fn a_malformed_topics_file_is_refused() {
    for bad in ["", "null", "[]", "{\"topicConfigTable\":{\"a\":{\"topicName\":\"b\"}}}", "{\"topicConfigTable\":[1]}"]
    {
        assert!(decode_file(bad.as_bytes()).is_err(), "{bad}");
    }
}

/// Auto-creation checks only the syntax of a name. Explicit creation also refuses the names of system topics.
#[test]
fn odd_names_are_refused_and_leave_the_file_as_it_was() {
    let mut topics = fresh();
    let before = topics.file_text();
    let long = "x".repeat(128);
    for bad in
        ["", " a", "a b", "中", "a.b", "../x", &long, "DefaultCluster", "broker-a", "SCHEDULE_TOPIC_XXXX", "rmq_sys_x"]
    {
        let error = topics.put(TopicConfig::new(bad, 4), POLICY, 8).unwrap_err();
        assert_eq!(error.code(), code::INVALID_PARAMETER, "{bad}");
        assert!(names::check_topic(bad).is_ok() || topics.auto_create(bad, template("TBW102", 4), 8).is_err(), "{bad}");
    }
    for (key, value) in [("+message.type", "MIXED"), ("+no.such", "1"), ("-message.type", "")] {
        let mut config = TopicConfig::new("T", 4);
        config.attributes.insert(key.into(), value.into());
        assert!(topics.put(config, POLICY, 8).is_err(), "{key}");
    }
    assert!(topics.put(TopicConfig::new("T", -1), POLICY, 8).is_err());
    assert_eq!(topics.file_text(), before);
    assert!(topics.put(TopicConfig::new("x".repeat(127), 4), POLICY, 8).unwrap().is_some());
}

#[test]
fn an_identical_update_keeps_the_data_version() {
    let mut topics = fresh();
    let mut config = TopicConfig::new("T", 4);
    config.attributes.insert("+message.type".into(), "FIFO".into());
    let made = topics.put(config.clone(), POLICY, 8).unwrap().unwrap();
    let version = topics.version();
    assert_eq!(version.counter, 1);
    assert!(topics.put(config, POLICY, 9).unwrap().is_none());
    assert!(topics.put(TopicConfig::new("T", 4), POLICY, 9).unwrap().is_none(), "attributes not named stay");
    assert_eq!(topics.version(), version);
    let wider = topics.put(TopicConfig { perm: 99, ..TopicConfig::new("T", 5_000_000) }, POLICY, 9).unwrap().unwrap();
    assert_eq!((wider.id, wider.config.attributes["message.type"].as_str()), (made.id, "FIFO"));
    assert!(!Arc::ptr_eq(&made, &wider), "what shards hold never changes under them");
}

#[test]
fn auto_creation_sets_a_message_type_only_on_a_new_topic() {
    let mut topics = fresh();
    for (name, asked, wanted) in [
        ("T", Some("FIFO"), Ok(Some("FIFO"))),
        ("T", Some("DELAY"), Ok(Some("FIFO"))),
        ("U", None, Ok(None)),
        ("V", Some("MIXED"), Err(())),
        ("V", Some("fast"), Err(())),
    ] {
        let made = topics.auto_create(name, Template { message_type: asked, ..template("TBW102", 4) }, 8);
        let kind = made.map(|topic| topic.unwrap().config.attributes.get("message.type").cloned()).map_err(drop);
        assert_eq!(kind, wanted.map(|kind| kind.map(String::from)), "{name} {asked:?}");
    }
    assert!(topics.get("V").is_none());
}

#[test]
fn auto_creation_follows_the_default_topic() {
    let mut topics = fresh();
    let made = topics.auto_create("T", template("TBW102", 4), 8).unwrap().unwrap();
    assert_eq!((made.config.write_queue_nums, made.config.read_queue_nums, made.config.perm), (4, 4, 6));
    let again = topics.auto_create("T", template("nobody", 4), 8).unwrap().unwrap();
    assert!(Arc::ptr_eq(&made, &again), "it exists");
    let wide = topics.auto_create("U", template("TBW102", 100), 8).unwrap().unwrap();
    assert_eq!(wide.config.write_queue_nums, 8, "at most the default topic's");
    let other = topics.auto_create("V", Template { unit: true, ..template("DefaultCluster", 9) }, 8).unwrap().unwrap();
    assert_eq!((other.config.write_queue_nums, other.config.topic_sys_flag), (9, UNIT));
    for refused in
        [template("nobody", 4), template("SELF_TEST_TOPIC", 4), Template { enabled: false, ..template("TBW102", 4) }]
    {
        assert!(topics.auto_create("W", refused, 8).unwrap().is_none(), "{refused:?}");
    }
    for queues in [0, -1] {
        assert_eq!(topics.auto_create("W", template("TBW102", queues), 8).unwrap_err().code(), 29);
    }
    assert!(topics.get("W").is_none());
}

#[test]
fn needed_topics_are_made_once_and_keep_their_order_flag_current() {
    let mut topics = fresh();
    let (made, new) = topics.ensure("%RETRY%g", 2, UNIT_SUB, Some(false), 8).unwrap();
    assert!(
        new && made.config.write_queue_nums == 2 && made.config.topic_sys_flag == UNIT_SUB && made.config.perm == 6
    );
    assert!(!topics.ensure("%RETRY%g", 9, 0, Some(false), 8).unwrap().1);
    assert!(!topics.ensure("%RETRY%g", 9, 0, None, 8).unwrap().1);
    let (ordered, changed) = topics.ensure("%RETRY%g", 9, 0, Some(true), 8).unwrap();
    assert!(changed && ordered.config.order && ordered.config.write_queue_nums == 2 && ordered.id == made.id);
    assert_eq!(topics.ensure("%DLQ%g", 0, 0, None, 8).unwrap().0.config.write_queue_nums, 1);
    assert!(topics.ensure("%DLQ%a b", 1, 0, None, 8).is_err());
}

#[test]
fn order_is_set_and_never_cleared() {
    let mut topics = fresh();
    topics.put(TopicConfig::new("T", 4), POLICY, 8).unwrap();
    let set = topics.set_order(["T", "nobody", ""].into_iter(), 9);
    assert_eq!(set.iter().map(|t| &*t.name).collect::<Vec<_>>(), ["T"]);
    let version = topics.version();
    assert!(topics.set_order(["T"].into_iter(), 9).is_empty());
    assert!(topics.get("T").unwrap().config.order && topics.version() == version);
}

/// A recreated topic gets a new id, so it cannot inherit stale offsets.
#[test]
fn a_deleted_topic_comes_back_under_another_id() {
    let mut topics = fresh();
    let first = topics.put(TopicConfig::new("T", 4), POLICY, 8).unwrap().unwrap();
    assert!(topics.check_delete("T", POLICY).is_ok());
    assert_eq!(topics.delete(["T", "nobody"], 9).len(), 1);
    let table = topics.snapshot();
    assert!(table.get("T").is_none() && table.stored("T").is_none() && table.by_id(first.id).is_none());
    let second = topics.put(TopicConfig::new("T", 4), POLICY, 9).unwrap().unwrap();
    assert_ne!(first.id, second.id);
    assert!(topics.snapshot().by_id(first.id).is_none());
    let version = topics.version();
    assert!(topics.delete(["nobody"], 10).is_empty() && topics.version() == version);
    for bad in ["", " ", "TBW102", "broker-a", "rmq_sys_x"] {
        assert_eq!(topics.check_delete(bad, POLICY).unwrap_err().code(), code::INVALID_PARAMETER, "{bad}");
    }
}

#[test]
fn a_recreated_topic_gets_the_id_of_its_leftover_queue_files() {
    let on_disk = [("lost".to_owned(), 3, QueueType::Plain), ("TBW102".to_owned(), 1, QueueType::Plain)];
    let (mut topics, _) = Topics::load(&boot(), None, on_disk, 7);
    let table = topics.snapshot();
    let lost = table.stored("lost").unwrap().clone();
    assert!(table.get("lost").is_none() && table.by_id(lost.id).is_some());
    assert_eq!(lost.config.read_queue_nums, 3);
    assert!(!String::from_utf8(topics.file_text()).unwrap().contains("lost"));
    let made = topics.auto_create("lost", template("TBW102", 4), 8).unwrap().unwrap();
    assert_eq!(made.id, lost.id);
    assert!(topics.unused().is_empty());

    let (mut topics, _) = Topics::load(&boot(), None, [("lost".to_owned(), 3, QueueType::Plain)], 7);
    assert_eq!(topics.unused(), ["lost".into()]);
    topics.remove_unlisted("lost");
    let table = topics.snapshot();
    assert!(table.stored("lost").is_none() && table.by_id(lost.id).is_none());
}

#[test]
fn pages() {
    assert_eq!(page_range(None, Some(3)), (0, usize::MAX), "older callers get all at once");
    assert_eq!(page_range(Some(4), Some(3)), (4, 3));
    assert_eq!(page_range(Some(-4), Some(0)), (0, 2000));
    assert_eq!(page_range(Some(0), Some(9999)), (0, 2000));
}

#[test]
fn system_names_are_the_boot_topics_and_the_well_known_ones() {
    let mut topics = fresh();
    topics.ensure("rmq_sys_wheel_timer", 1, 0, None, 8).unwrap();
    topics.put(TopicConfig::new("T", 1), POLICY, 8).unwrap();
    let names = topics.system_names();
    for name in ["DefaultCluster", "SELF_TEST_TOPIC", "TBW102", "broker-a", "rmq_sys_wheel_timer", "CHECKPOINT_TOPIC"] {
        assert!(names.iter().any(|known| known == name), "{name}: {names:?}");
    }
    assert!(!names.iter().any(|name| name == "T") && names.is_sorted());
}

#[test]
fn changes_bring_a_shards_table_to_the_same_state_as_a_snapshot() {
    let mut random = fastrand::Rng::with_seed(22);
    let mut topics = Topics::load(&[], None, [("T1".to_owned(), 2, QueueType::Plain)], 7).0;
    topics.enable_light_queues();
    let mut table = TopicTable::default();
    for step in 0..2000 {
        let (name, light) = (format!("T{}", random.u8(..4)), format!("%LMQ%{}", random.u8(..3)));
        match random.u8(..7) {
            0 | 1 => drop(topics.put(TopicConfig::new(&name, random.i32(0..9)), POLICY, step)),
            2 => drop(topics.delete([name.as_str(), light.as_str()], step)),
            3 => drop(topics.create_light_queue(&light, 2)),
            4 => drop(topics.adopt([(name, 3, QueueType::Plain)])),
            5 => {
                for name in topics.unused() {
                    topics.remove_unlisted(&name);
                }
            }
            _ => {
                topics.take_changes().iter().for_each(|change| drop(table.change(change)));
                let shown = |table: &TopicTable| {
                    let sorted = |of: &HashMap<Arc<str>, Arc<Topic>>| format!("{:?}", BTreeMap::from_iter(of));
                    (sorted(&table.by_name), sorted(&table.unlisted), format!("{:?}", table.by_id))
                };
                assert_eq!(shown(&table), shown(&topics.snapshot()), "step {step}");
                let queues = table.by_id.iter().flatten().map(|topic| queues_of(&topic.config));
                assert_eq!((topics.queue_count(), topics.lights), (queues.sum(), topics.lights().count()));
            }
        }
    }
}

/// A table with light queues, and with these topics of four queues each.
fn with_topics(names: &[&str]) -> Topics {
    let mut topics = fresh();
    topics.enable_light_queues();
    for name in names {
        topics.store(TopicConfig::new(*name, 4), 8);
    }
    topics
}

#[test]
fn system_topics_are_guarded_by_the_key_and_the_brokers_own_always() {
    for (name, guard_system_topics, is_refused) in [
        ("Orders", true, false),
        ("TBW102", true, true),
        ("TBW102", false, false),
        ("DefaultCluster", true, true),
        ("rmq_sys_any", true, true),
        ("rmq_sys_any", false, false),
        ("rmq_sys_STATE_LOG", false, true),
        ("rmq_sys_DRAIN", false, true),
        ("rmq_sys_REDRIVEN", false, true),
    ] {
        let policy = Policy { guard_system_topics, ..POLICY };
        let refusal = is_refused.then(|| TopicError::System(name.to_owned()));
        assert_eq!(fresh().check(TopicConfig::new(name, 1), policy).err(), refusal);
        assert_eq!(fresh().check_delete(name, policy).err(), refusal);
    }
}

#[test]
fn a_mixed_topic_needs_its_key() {
    for (kind, mixed, refusal) in
        [("MIXED", false, Some(TopicError::Mixed)), ("MIXED", true, None), ("FIFO", false, None)]
    {
        let mut wanted = TopicConfig::new("T", 1);
        wanted.attributes.insert("+message.type".into(), kind.into());
        assert_eq!(fresh().check(wanted, Policy { mixed, ..POLICY }).err(), refusal, "{kind}");
    }
}

#[test]
fn the_count_of_queues_follows_each_change() {
    type Change = fn(&mut Topics);
    let cases: [(&str, Change, u64); 7] = [
        ("another topic", |topics| drop(topics.store(TopicConfig::new("U", 2), 9)), 6),
        ("fewer queues", |topics| drop(topics.store(TopicConfig::new("T", 1), 9)), 1),
        (
            "fewer queues to write",
            |topics| drop(topics.store(TopicConfig { write_queue_nums: 1, ..TopicConfig::new("T", 4) }, 9)),
            4,
        ),
        ("a light queue", |topics| assert!(topics.create_light_queue("%LMQ%q", 10)), 5),
        ("queues without a configuration", |topics| assert!(topics.adopt([("U".to_owned(), 3, QueueType::Plain)])), 7),
        ("a deletion", |topics| drop(topics.delete(["T"], 9)), 0),
        ("the deletion of an unknown topic", |topics| drop(topics.delete(["U"], 9)), 4),
    ];
    for (case, change, queues) in cases {
        let mut topics = with_topics(&["T"]);
        change(&mut topics);
        assert_eq!(topics.queue_count() - fresh().queue_count(), queues, "{case}");
    }
}

#[test]
fn a_light_queue_needs_a_valid_new_name_and_room() {
    for (name, most, is_created) in [
        ("%LMQ%second", 2, true),
        ("%LMQ%second", 1, false),
        ("%LMQ%first", 2, false),
        ("%LMQ%", 2, false),
        ("%LMQ%a/b", 2, false),
        ("%LMQ%a,b", 2, false),
        ("plain", 2, false),
    ] {
        let mut topics = with_topics(&[]);
        topics.create_light_queue("%LMQ%first", most);
        assert_eq!(topics.create_light_queue(name, most), is_created, "{name} of at most {most}");
    }
}

#[test]
fn a_light_queue_is_visible_but_never_saved() {
    let mut topics = with_topics(&[]);
    let before = topics.file_text();
    assert!(topics.create_light_queue("%LMQ%q", 1));
    assert!(topics.snapshot().get("%LMQ%q").is_some());
    assert!(topics.put(TopicConfig::new("%LMQ%q", 4), POLICY, 9).unwrap().is_none());
    assert_eq!(topics.delete(["%LMQ%q"], 9).len(), 1);
    assert_eq!(topics.file_text(), before);
    assert!(topics.create_light_queue("%LMQ%other", 1), "the deletion has made room");
}

#[test]
fn a_group_owns_only_the_retry_topics_whose_names_fit_it() {
    let topics = with_topics(&[
        "T",
        "%RETRY%g",
        "%RETRY%g_T",
        "%RETRY%g+T",
        "%RETRY%g+Deleted",
        "%RETRY%g_eu",
        "%RETRY%g2",
        "%DLQ%g",
    ]);
    for (group, owned) in [
        ("g", vec!["%RETRY%g", "%RETRY%g+Deleted", "%RETRY%g+T", "%RETRY%g_T"]),
        ("g_eu", vec!["%RETRY%g_eu"]),
        ("g2", vec!["%RETRY%g2"]),
        ("h", vec![]),
    ] {
        let mut found = Vec::from_iter(topics.retry_topics_of(group).iter().map(|topic| topic.name.to_string()));
        found.sort();
        assert_eq!(found, owned, "{group}");
    }
}

#[test]
fn lite_topics_go_with_their_own_parent() {
    let mut topics = with_topics(&["T", "T2"]);
    let [of_first, of_second] = ["T", "T2"].map(|parent| names::lite_queue(parent, "a"));
    assert!(topics.create_light_queue(&of_first, 10) && topics.create_light_queue(&of_second, 10));
    let master = with_topics(&["T2"]);
    assert_eq!(topics.missing_from(&master.wrapper(master.all())), ["T".into(), of_first.as_str().into()]);

    assert!(topics.orphans(topics.next_id()).is_empty());
    topics.unlist("T", 9);
    let deleted_before = topics.next_id();
    assert!(topics.create_light_queue(&names::lite_queue("T", "later"), 10));
    assert_eq!(topics.orphans(deleted_before), [of_first.as_str().into()]);
    assert_eq!(topics.unused(), ["T".into()]);
}

#[test]
fn a_deleted_topics_id_is_released_unless_it_was_recreated() {
    for is_recreated in [false, true] {
        let mut topics = with_topics(&["T"]);
        let id = topics.get("T").unwrap().id;
        assert!(topics.unlist("T", 9));
        assert!(topics.snapshot().get("T").is_none() && topics.snapshot().by_id(id).is_some());
        if is_recreated {
            topics.store(TopicConfig::new("T", 1), 10);
        }
        topics.release(id);
        assert_eq!(topics.snapshot().by_id(id).is_some(), is_recreated);
    }
}

#[test]
fn only_another_epoch_is_a_new_version() {
    let mut topics = fresh();
    let first = topics.version().counter;
    for (epoch, steps) in [(1, 1), (1, 1), (3, 2)] {
        topics.begin_epoch(epoch, 9);
        assert_eq!(topics.version().state_version, i64::from(epoch));
        assert_eq!(topics.version().counter, first + steps);
    }
}
