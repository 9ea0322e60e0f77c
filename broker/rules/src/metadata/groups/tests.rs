use super::*;

const AUTO: AutoCreate = AutoCreate { any: true, system: true };

fn fresh() -> Groups {
    Groups::load(None, 7).0
}

#[test]
fn the_built_in_groups_are_there_and_a_file_wins_over_them() {
    let (groups, made) = Groups::load(None, 7);
    assert!(made && groups.get("TOOLS_CONSUMER").is_some() && groups.count() == names::BOOT_GROUPS.len());
    assert_eq!(groups.version(), DataVersion { counter: 0, state_version: 0, timestamp: 7 });

    let mut tools = SubscriptionGroupConfig::new("TOOLS_CONSUMER");
    tools.retry_max_times = 3;
    let mut groups = fresh();
    groups.put(tools.clone(), 8).unwrap();
    let file = decode_file(&groups.file_text()).unwrap();
    let (again, made) = Groups::load(Some(file), 9);
    assert!(!made);
    assert_eq!((again.get("TOOLS_CONSUMER"), again.version()), (Some(&tools), groups.version()));
}

#[test]
fn a_slaves_table_becomes_its_masters() {
    let (mut slave, mut master) = (fresh(), fresh());
    slave.put(SubscriptionGroupConfig::new("mine"), 8).unwrap();
    slave.put(SubscriptionGroupConfig::new("both"), 8).unwrap();
    master.put(SubscriptionGroupConfig::new("both"), 9).unwrap();
    master.put(SubscriptionGroupConfig::new("new"), 9).unwrap();
    master.set_readable("both", "t", false, 9);
    let table = master.wrapper(master.all().iter());
    assert_eq!(slave.copy(table.clone()), ["both".into(), "mine".into(), "new".into()]);
    assert_eq!((slave.file_text(), slave.copy(table)), (master.file_text(), vec![]));
}

#[test]
fn a_file_of_fewer_groups_is_completed_as_a_new_version() {
    let file =
        decode_file(br#"{"dataVersion":{"counter":4,"timestamp":1},"subscriptionGroupTable":{"g":{}}}"#).unwrap();
    let (groups, made) = Groups::load(Some(file), 9);
    assert!(made);
    assert_eq!(groups.get("g").unwrap().group_name, "g");
    assert_eq!(groups.version(), DataVersion { counter: 5, state_version: 0, timestamp: 9 });
    assert!(decode_file(br#"{"subscriptionGroupTable":{"g":{"groupName":"h"}}}"#).is_err());
    assert!(decode_file(b"\0\0\0").is_err());
}

#[test]
fn an_unknown_group_is_auto_created_only_if_allowed() {
    let mut groups = fresh();
    let no = AutoCreate { any: false, system: true };
    assert!(groups.find_or_make("g", no, 8).is_none());
    assert!(groups.find_or_make("CID_RMQ_SYS_g", no, 8).unwrap().1);
    assert!(groups.find_or_make("bad name", AUTO, 8).is_none());
    let before = groups.version();
    let (config, made) = groups.find_or_make("g", AUTO, 8).unwrap();
    assert_eq!(
        (config, made),
        (&SubscriptionGroupConfig { created_ms: Some(8), ..SubscriptionGroupConfig::new("g") }, true)
    );
    assert!(!groups.find_or_make("g", no, 8).unwrap().1);
    assert_eq!(groups.version().counter, before.counter + 1);
}

#[test]
fn an_identical_or_invalid_update_changes_nothing() {
    let mut groups = fresh();
    let config = SubscriptionGroupConfig::new("g");
    assert_eq!(groups.put(config.clone(), 8), Ok(true));
    let before = groups.version();
    assert_eq!(groups.put(config, 9), Ok(false));
    for bad in ["", " ", "a b", "中"] {
        let error = groups.put(SubscriptionGroupConfig::new(bad), 9).unwrap_err();
        assert_eq!(error.code(), code::INVALID_PARAMETER, "{bad}");
    }
    let mut odd = SubscriptionGroupConfig::new("g");
    odd.attributes.insert("+no.such".into(), "1".into());
    assert!(groups.put(odd, 9).unwrap_err().to_string().starts_with("unsupported key: "));
    assert_eq!(groups.version(), before);
    assert!(groups.delete("g", 9) && !groups.delete("g", 9));
}

#[test]
fn reading_is_forbidden_and_allowed_again_and_survives_a_restart() {
    let mut groups = fresh();
    assert!(groups.may_read("g", "t"));
    assert!(groups.set_readable("g", "t", false, 8) && !groups.set_readable("g", "t", false, 8));
    let (mut groups, _) = Groups::load(Some(decode_file(&groups.file_text()).unwrap()), 9);
    assert!(!groups.may_read("g", "t") && groups.may_read("g", "u"));
    assert_eq!(groups.unreadable("g"), ["t"]);
    assert!(groups.set_readable("g", "t", true, 10));
    assert!(groups.may_read("g", "t") && groups.forbidden.is_empty());
}

fn with_light_queues() -> Groups {
    let mut groups = fresh();
    groups.enable_light_queues();
    groups
}

#[test]
fn each_key_allows_its_own_groups_to_be_created_on_first_use() {
    for (name, any, system, is_created) in [
        ("g", true, false, true),
        ("g", false, true, false),
        ("CID_RMQ_SYS_g", false, true, true),
        ("CID_RMQ_SYS_g", true, false, true),
        ("CID_RMQ_SYS_g", false, false, false),
        ("CID_RMQ_SYS_a b", true, true, false),
        ("%LMQ%g", false, false, true),
    ] {
        let mut groups = with_light_queues();
        assert_eq!(groups.find_or_make(name, AutoCreate { any, system }, 8).is_some(), is_created, "{name}");
        assert_eq!(groups.get(name).is_some(), is_created, "{name}");
    }
}

#[test]
fn a_light_group_is_neither_saved_nor_listed() {
    let mut groups = with_light_queues();
    let before = groups.file_text();
    groups.find_or_make("%LMQ%g", AUTO, 8).unwrap();
    assert_eq!(groups.file_text(), before);
    assert_eq!(groups.listed_count(), groups.count() - 1);
    assert_eq!(groups.after(None).count(), groups.listed_count());
}

#[test]
fn an_update_keeps_the_time_of_the_creation() {
    let mut groups = fresh();
    let config = |retry_max_times| SubscriptionGroupConfig {
        retry_max_times,
        created_ms: Some(1),
        ..SubscriptionGroupConfig::new("g")
    };
    groups.put(config(3), 8).unwrap();
    groups.put(config(4), 9).unwrap();
    assert_eq!(groups.get("g").unwrap().created_ms, Some(8));
    groups.delete("g", 10);
    groups.put(config(4), 11).unwrap();
    assert_eq!(groups.get("g").unwrap().created_ms, Some(11));
}

#[test]
fn the_group_of_searches_and_exports_takes_no_rate() {
    for (name, refusal) in [("billing", None), ("TOOLS_CONSUMER", Some(code::SYSTEM_ERROR))] {
        let mut config = SubscriptionGroupConfig::new(name);
        config.attributes.insert("+consume.rate".into(), "500".into());
        assert_eq!(fresh().check(config).err().map(|error| error.code()), refusal, "{name}");
    }
}

#[test]
fn a_patch_names_each_changed_group_and_holds_those_that_exist() {
    let changed = || {
        let mut groups = fresh();
        groups.put(SubscriptionGroupConfig::new("kept"), 8).unwrap();
        groups.set_readable("kept", "T", false, 8);
        groups.delete("TOOLS_CONSUMER", 8);
        groups
    };
    let mut groups = changed();
    let patch = groups.take_patch(2).unwrap();
    assert_eq!(patch.names, ["TOOLS_CONSUMER", "kept"]);
    assert_eq!(Vec::from_iter(patch.table.subscription_group_table.keys()), ["kept"]);
    assert_eq!(Vec::from_iter(patch.table.forbidden_table.keys()), ["kept"]);
    assert!(groups.take_patch(2).unwrap().names.is_empty());
    assert!(changed().take_patch(1).is_none());
}

#[test]
fn a_row_of_the_state_log_replaces_a_group_and_its_forbidden_topics() {
    let name: Arc<str> = "g".into();
    let mut groups = fresh();
    groups.track_all();
    for (retries, unreadable, has_changed) in [
        (Some(3), vec![], true),
        (Some(3), vec![], false),
        (Some(3), vec!["A", "B"], true),
        (Some(3), vec!["B"], true),
        (Some(4), vec!["B"], true),
        (None, vec![], true),
        (None, vec![], false),
    ] {
        let config = retries
            .map(|retry_max_times| SubscriptionGroupConfig { retry_max_times, ..SubscriptionGroupConfig::new("g") });
        let unreadable = Vec::from_iter(unreadable.into_iter().map(str::to_owned));
        assert_eq!(groups.apply(&name, config.clone(), &unreadable, 8), has_changed, "{retries:?}, {unreadable:?}");
        assert_eq!(groups.get("g"), config.as_ref());
        assert_eq!(groups.unreadable("g"), unreadable);
        assert!(!groups.unlogged.take().contains(&name), "the row is in the log already");
    }
}
