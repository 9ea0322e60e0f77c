//! Tests how a file is read. The plans are tested against real servers, in `operating::definitions`.
use super::file::{Definitions, HEAD};
use super::sites::{Site, Sites};
use super::wanted::Wanted;
use crate::cluster::Broker;
use crate::cluster::holdings::table::{Holdings, Kind};
use serde_json::{Value, json};
use std::path::Path;

/// The rows that a file wants on each of the empty broker groups `a` and `b`, or what is wrong with it.
fn rows(text: &str) -> Result<[Value; 2], String> {
    let site = |name: &str| {
        let broker = Broker { name: name.to_owned(), cluster: "C".to_owned(), ..Broker::default() };
        let mut holdings = Holdings { broker, lists_users: true, ..Holdings::default() };
        holdings.inner_user = Some("inner".to_owned());
        holdings.add(Kind::Setting, "fileReservedTime", json!({"value": "auto"}));
        Site { holdings, ..Site::default() }
    };
    let sites = Sites::of(vec![site("a"), site("b")], |_| false);
    let wanted = Wanted::of(&Definitions::parse(text, Path::new(""))?, &sites, false);
    if let Some(fault) = wanted.faults.first() {
        return Err(fault.clone());
    }
    Ok([0, 1]
        .map(|index| wanted.holdings[index].rows.iter().map(|(key, row)| (key.to_string(), row.clone())).collect()))
}

#[test]
fn names_that_yaml_would_type_stay_as_written() {
    let [rows, _] = rows("topics:\n  123:\n  no:\n  007:\n  1e3:\n  0x1F:\n  null:\n  True:\n").unwrap();
    let names = Vec::from_iter(rows.as_object().unwrap().keys().map(|name| &name["topic ".len()..]));
    assert_eq!(names, ["007", "0x1F", "123", "1e3", "True", "no", "null"]);
}

#[test]
fn spellings_of_one_definition_give_the_same_rows() {
    let plain = "topics:\n  T:\n    queues: 4\n    order: true\n    attributes:\n      reserve.time: 168\n\
                 users:\n  u:\n    policy:\n    - resources: [Topic:T, Group:g]\n      actions: [Pub, Sub]\n";
    let wanted = rows(plain).unwrap();
    assert_eq!(wanted[0]["topic T"]["attributes"], json!({"reserve.time": "168"}));
    for (old, new) in [
        ("\n", "\r\n"),
        ("\n", "\r"),
        ("\n", "  # comment\n\n"),
        ("topics:", "---\ntopics:"),
        ("168", "7d"),
        ("4", "'4'"),
        ("queues: 4", "readQueueNums: 4\n    writeQueueNums: 4"),
        ("true", "TRUE"),
        ("[Pub, Sub]", "sub, PUB"),
        ("[Topic:T, Group:g]", "group:g,Topic:T"),
    ] {
        assert_eq!(rows(&plain.replace(old, new)).unwrap(), wanted, "{new:?}");
    }
}

#[test]
fn a_variant_without_brokers_is_for_the_other_groups() {
    let [a, b] = rows("topics:\n  T:\n  - {brokers: b, queues: 2}\n  - queues: 3\n  U: {brokers: [a]}\n").unwrap();
    assert_eq!([&a["topic T"]["readQueueNums"], &b["topic T"]["readQueueNums"]], [3, 2]);
    assert!(a["topic U"].is_object() && b["topic U"].is_null());
}

#[test]
fn a_fault_is_named_with_its_cause() {
    let deep = format!("topics: {}", "[".repeat(200));
    let cut_dump = format!("{HEAD}\ntopics:\n  T:\n    queues: 1");
    for (text, cause) in [
        ("", "it defines nothing"),
        ("# comment\n", "it defines nothing"),
        ("topics:\n...\n", "it defines nothing"),
        (&cut_dump, "may be cut off"),
        (&deep, "nests more than"),
        ("topic:\n  T:\n", "unknown field `topic`"),
        ("topics:\n  T:\n    queue: 4\n", "unknown field `queue`"),
        ("topics:\n  T:\n  T:\n", "T occurs twice"),
        ("topics:\n  T:\n    perm: 6\n    perm: 4\n", "duplicate field `perm`"),
        ("topics: {}\ntopics: {}\n", "duplicate field `topics`"),
        ("topics:\n\tT:\n", "line 2 has a tab"),
        ("topics:\n\u{a0}\u{a0}T:\n", "line 2 has a no-break"),
        ("topics:\n  T:\n    queues\u{ff1a}4\n", "line 3 has a full-width colon"),
        ("topics:\n  T:\n    queues:4\n", "a space after the colon at line 3"),
        ("topics:\n- name: T\n", "without a dash"),
        ("topics:\n  T:\n    queues:\n", "topics.T.queues: has no value at line 3"),
        ("topics:\n  T:\n    order: no\n", "'no' is"),
        ("topics:\n  T:\n    brokers:\n", "expected a list"),
        ("topics:\n  T: {queues: -1}\n", "topic T: readQueueNums is illegal"),
        ("topics:\n  T: {attributes: {max.age: soon}}\n", "max.age is 'soon'"),
        ("topics:\n  T: {attributes: {maxage: 1d}}\n", "unsupported key: maxage"),
        ("topics:\n  T: {attributes: {message.type: ordered}}\n", "attribute message.type: value is not in set"),
        ("topics:\n  T: {brokers: c}\n", "no broker group c, only a, b"),
        ("topics:\n  T:\n  - queues: 4\n  - perm: 6\n", "only one may lack brokers"),
        ("topics:\n  a.b:\n", "topic a.b: "),
        ("topics:\n  TBW102:\n", "the brokers manage this topic"),
        ("topics:\n  T:\n...\ngroups:\n  g:\n", "more than one YAML document"),
        ("topics:\n  T:\n---\ngroups:\n  g:\n", "more than one YAML document"),
        ("groups:\n  g: {popTopics: {T: }}\n", "topic T is not defined"),
        ("groups:\n  g: {retryDelays: [soon]}\n", "a delay is 'soon'"),
        ("settings: {listenPort: 1}\n", "listenPort is not a setting of a broker group"),
        ("settings: {fileReservedTime: long}\n", "fileReservedTime = 'long' is not"),
        ("users:\n  inner:\n", "the servers' configuration defines this user"),
        ("users:\n  \u{fffd}:\n", "save it as UTF-8"),
        ("users:\n  u: {policy: [{resources: Topic:T, actions: Read}]}\n", "The action 'Read'"),
    ] {
        let fault = rows(text).unwrap_err();
        assert!(fault.contains(cause), "{text:?}: {fault}");
    }
}

#[test]
fn a_misplaced_password_is_not_quoted() {
    for text in [
        "s3cret",
        "users: s3cret",
        "users:\n  u: s3cret",
        "users:\n  u:\n    password: s3cret",
        "users:\n  u:\n    password:s3cret",
        "users:\n  u: {password:s3cret}",
        "users:\n  u: {secretKey: s3cret}",
        "users:\n  u: {passwordEnv: s3cret}",
    ] {
        let fault = rows(text).unwrap_err();
        assert!(!fault.contains("s3cret"), "{fault}");
    }
}

#[test]
fn only_a_last_line_of_three_dots_shows_that_a_file_is_whole() {
    let whole = "topics:\n  T:\n    queues: 16\n  U:\n...";
    let is_whole = |text: &str| Definitions::parse(text, Path::new("")).is_ok_and(|file| file.is_whole);
    assert!(["", "\n", "\r\n", " # end\n\n# more\n"].iter().all(|rest| is_whole(&format!("{whole}{rest}"))));
    assert!((0..whole.len()).all(|bytes| !is_whole(&whole[..bytes])));
    assert!(!is_whole("topics:\n  T:\n# ...\n"));
    let json = r#"{"topics": {"T": {}, "U": {}}}"#;
    assert!(is_whole(json) && (0..json.len()).all(|bytes| !is_whole(&json[..bytes])));
}
