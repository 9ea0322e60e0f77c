use super::*;
use crate::config::group::table::Source;
use crate::config::tests::{CONTROLLED, load};

const SLAVE: &str = "brokerRole=SLAVE\nbrokerId=1\n";

/// The running configuration of a broker with the file `text`, once a request has set `key` for its group.
fn after_request(text: &str, key: &str, value: &str) -> BrokerConfig {
    let config = load(text);
    let mut stored = Stored::default();
    stored.own.start_with(config.group_values(), &stored.table);
    stored.table.set(key, value, Source::Request, true);
    config.group.stored.store(Arc::new(stored));
    config.with_group_values()
}

#[test]
fn each_key_of_the_group_knows_which_value_keeps_more() {
    let cases = [
        ("fileReservedTime", "168", "72"),
        ("tieredStoreFileReservedTime", "100", "99"),
        ("tieredStoreGraceHours", "24", "0"),
        ("commitLogBytesMax", "2000", "1000"),
        ("commitLogBytesMax", "0", "2000"),
        ("cleanFileForciblyEnable", "false", "true"),
        ("tieredStoreAllowGaps", "false", "true"),
        ("enableAutoInSyncReplicas", "false", "true"),
        ("allAckInSyncStateSet", "true", "false"),
        ("inSyncReplicas", "3", "2"),
        ("minInSyncReplicas", "2", "1"),
    ];
    for (key, more, less) in cases {
        assert!(GROUP_KEYS[key].keeps_more(more, less), "{key}={more}");
        assert!(!GROUP_KEYS[key].keeps_more(less, more), "{key}={less}");
    }
    let levels = GROUP_KEYS["messageDelayLevel"];
    assert!(!levels.keeps_more("1s", "2s") && !levels.keeps_more("2s", "1s"));
    let others = GROUP_KEYS.keys().filter(|key| cases.iter().all(|(listed, ..)| listed != *key));
    assert_eq!(Vec::from_iter(others.copied()), ["messageDelayLevel"]);
}

#[test]
fn only_a_learner_or_a_slave_from_the_last_file_keeps_its_own_retention() {
    for (role, text, follows) in [
        ("", "", true),
        ("", "syncFromLastFile=true", true),
        (SLAVE, "", true),
        (SLAVE, "asyncLearner=true", false),
        (SLAVE, "syncFromLastFile=true", false),
    ] {
        let config = load(&format!("{role}{text}"));
        for key in ["fileReservedTime", "commitLogBytesMax", "cleanFileForciblyEnable"] {
            assert_eq!(config.follows_group(key), follows, "{key} with {role}{text}");
        }
        assert!(config.follows_group("tieredStoreFileReservedTime") && config.follows_group("inSyncReplicas"));
        assert!(!config.follows_group("diskMaxUsedSpaceRatio"));
    }
}

#[test]
fn a_default_quorum_counts_only_in_a_role_that_uses_it() {
    for (role, text, has_say) in [
        ("", "", true),
        ("", "brokerRole=SYNC_MASTER", true),
        ("", "brokerRole=ASYNC_MASTER", false),
        (SLAVE, "", false),
        (SLAVE, "inSyncReplicas=2", true),
        (CONTROLLED, "", true),
    ] {
        let config = load(&format!("{role}{text}"));
        let mut own = Own::default();
        own.start_with(config.group_values(), &Table::default());
        let values = config.as_member(&own, "a:1".to_owned(), None).values.unwrap();
        assert_eq!(values.contains_key("inSyncReplicas"), has_say, "{role}{text}");
        own.request("inSyncReplicas", "2", &Table::default());
        assert!(config.has_say_in("inSyncReplicas", &own), "a request is an edit");
    }
}

#[test]
fn the_groups_value_replaces_the_files_at_once_or_at_the_next_start() {
    const LEARNER: &str = "brokerRole=SLAVE\nbrokerId=1\nasyncLearner=true\nfileReservedTime=1";
    for (text, key, of_group, running, pending) in [
        ("fileReservedTime=1", "fileReservedTime", "168", "168", None),
        (LEARNER, "fileReservedTime", "168", "1", None),
        ("", "fileReservedTime", "unreadable", "auto", None),
        ("", "inSyncReplicas", "2", "2", None),
        ("messageDelayLevel=1s", "messageDelayLevel", "2s", "1s", Some("2s")),
        ("messageDelayLevel=1s", "messageDelayLevel", "1s", "1s", None),
        (CONTROLLED, "allAckInSyncStateSet", "false", "true", Some("false")),
        // An election must find the new value in force.
        (SLAVE, "allAckInSyncStateSet", "false", "false", None),
    ] {
        let config = after_request(text, key, of_group);
        assert_eq!(config.group_values()[key], running, "{key} with {text}");
        assert_eq!(config.pending.get(key).map(String::as_str), pending, "{key} with {text}");
    }
}

#[test]
fn each_value_names_its_source() {
    let config = after_request("traceOn=false\nfileReservedTime=1", "fileReservedTime", "168");
    assert_eq!(config.source_of("fileReservedTime"), "the group, from updateBrokerConfig");
    assert_eq!(config.source_of("traceOn"), "this broker's configuration");
    assert_eq!(config.source_of("regionId"), "the default");
    let waiting = after_request("", "messageDelayLevel", "2s").source_of("messageDelayLevel");
    assert_eq!(waiting, "the last start; after a restart, the group, from updateBrokerConfig");
}

#[test]
fn delay_levels_are_known_only_since_a_master_ran_with_the_same() {
    let config = load("messageDelayLevel=1s 1m");
    for (recorded, since) in [(None, u64::MAX), (Some(vec![1000, 60_000]), 500), (Some(vec![1000]), u64::MAX)] {
        let table = Table { delays_since: recorded.map(|delays_ms| (delays_ms, 500)), ..Table::default() };
        config.group.stored.store(Arc::new(Stored { table, ..Stored::default() }));
        assert_eq!(config.delay_levels_since(), since);
    }
}

#[test]
fn a_start_anticipates_the_edits_that_will_count() {
    let root = std::env::temp_dir().join(format!("uringmq-group-start-{}", std::process::id()));
    let values = load("fileReservedTime=72").group_values();
    let unchanged = Member { address: "b:1".to_owned(), values: Some(values.clone()), ..Member::default() };
    for (role, others, edited, running) in [
        ("", vec![], "1", "1"),
        ("", vec![unchanged.clone()], "1", "72"),
        ("", vec![unchanged.clone()], "168", "168"),
        // A slave's edit waits for its master's decision.
        (SLAVE, vec![unchanged.clone()], "168", "72"),
    ] {
        let mut stored = Stored { others, ..Stored::default() };
        stored.own.start_with(values.clone(), &stored.table);
        stored.table.complete(&values, "a:1");
        file::save(&root, &stored).unwrap();
        let mut config = load(&format!("{role}fileReservedTime={edited}"));
        config.store_root.clone_from(&root);
        config.open_group_settings();
        assert_eq!(config.group_values()["fileReservedTime"], running, "{role}{edited}");
    }
    std::fs::remove_dir_all(root).unwrap();
}

#[test]
fn the_default_auto_replaces_the_former_default_but_no_chosen_value() {
    let root = std::env::temp_dir().join(format!("uringmq-group-defaults-{}", std::process::id()));
    let former = load("fileReservedTime=72\ncleanFileForciblyEnable=true").group_values();
    for (key, requested, running) in [
        ("fileReservedTime", None, "auto"),
        ("fileReservedTime", Some("168"), "168"),
        ("fileReservedTime", Some("72"), "72"),
        ("cleanFileForciblyEnable", None, "auto"),
        ("cleanFileForciblyEnable", Some("false"), "false"),
    ] {
        let mut stored = Stored::default();
        stored.own.start_with(former.clone(), &stored.table);
        stored.table.complete(&former, "a:1");
        if let Some(value) = requested {
            stored.table.set(key, value, Source::Request, true);
        }
        file::save(&root, &stored).unwrap();
        let mut config = load("");
        config.store_root.clone_from(&root);
        config.open_group_settings();
        assert_eq!(config.group_values()[key], running, "{key} after {requested:?}");
    }
    std::fs::remove_dir_all(root).unwrap();
}

#[test]
fn a_restore_puts_the_snapshots_values_in_force_and_stores_them() {
    let root = std::env::temp_dir().join(format!("uringmq-group-restore-{}", std::process::id()));
    let mut table = Table::default();
    table.set("fileReservedTime", "168", Source::Request, true);
    let mut config = load("fileReservedTime=1");
    config.store_root.clone_from(&root);
    for (name, running) in [("topics.json", "1"), ("groupSettings.json", "168")] {
        config.restore_group_settings(&[(name.to_owned(), serde_json::to_vec(&table).unwrap())]).unwrap();
        assert_eq!(config.group_values()["fileReservedTime"], running, "{name}");
    }
    assert_eq!(file::load(&root).0.table, table);
    std::fs::remove_dir_all(root).unwrap();
}
