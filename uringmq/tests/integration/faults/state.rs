//! Tests metadata files in `config/` that were corrupted or edited while the broker was stopped.
use crate::common::files::{flip, open};
use crate::common::{Server, copy_dir};
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, Pull, now_ms, props};
use uringmq_proto::codes::{request, response};

const SETTINGS: &str =
    "shards=2\nmessageDelayLevel=1s 2s\nflushConsumerOffsetInterval=100\nflushDelayOffsetInterval=100";

/// Each metadata file, with a string in it whose first byte can have its lowest bit flipped without making the file
/// unparsable.
const TABLES: [(&str, &str); 4] = [
    ("topics.json", "Kept"),
    ("subscriptionGroup.json", "kept-group"),
    ("consumerOffset.json", "43"),
    ("delayOffset.json", "2"),
];

fn find(text: &[u8], needle: &str) -> usize {
    let found = text.windows(needle.len()).rposition(|at| at == needle.as_bytes());
    found.unwrap_or_else(|| panic!("no {needle} in {}", String::from_utf8_lossy(text)))
}

/// Simulates disk corruption: flips one bit of a file and keeps its modification time.
fn corrupt(path: &Path, at: usize) {
    let modified = std::fs::metadata(path).and_then(|m| m.modified()).expect("a time");
    flip(path, at as u64, 1);
    open(path).set_modified(modified).expect("the time it had");
}

/// Sends a message with delay level 1 and waits for its delivery.
fn deliver_delayed_message(client: &mut Client, body: &[u8]) {
    let end = client.bounds("Kept", 1).1;
    client.sent("Kept", 1, &props(&[("DELAY", "1")]), body);
    client.await_body("Kept", 1, end, body); // older messages may be redelivered before it
}

/// Saves two successive versions of each metadata file, so that the `.bak` files hold the first. Returns the stopped
/// server and a copy of its `config` directory.
fn prepared(name: &str) -> (Server, PathBuf) {
    let mut server = Server::start(name, SETTINGS);
    let mut client = server.client();
    for (n, offset) in [41, 43].into_iter().enumerate() {
        client.create_topic(["Kept", "Later"][n], 2);
        client.create_group(["kept-group", "later-group"][n]);
        assert_eq!(client.commit("kept-group", "Kept", 0, offset).code, response::SUCCESS);
        server.await_saved("consumerOffset.json", &format!("0:{offset}"));
        deliver_delayed_message(&mut client, b"one");
        server.await_saved("delayOffset.json", &format!("1:{}", n + 1));
    }
    assert!(server.stop().success());
    let saved = server.dir.join("saved");
    copy_dir(&server.store().join("config"), &saved);
    (server, saved)
}

/// Asserts that the broker has the state of either the main files or their backups, and still delivers delayed
/// messages.
fn check(server: &Server, what: &str) {
    let mut client = server.client();
    let topics = client.text(request::GET_ALL_TOPIC_CONFIG, &[]);
    assert!(topics.contains("\"Kept\""), "{what}: {topics}");
    let groups = client.text(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[]);
    assert!(groups.contains("\"kept-group\""), "{what}: {groups}");
    let committed = client.committed("kept-group", "Kept", 0);
    assert!(matches!(committed, Some(41 | 43)), "{what}: {committed:?}");
    deliver_delayed_message(&mut client, what.as_bytes());
    server.check_healthy(what);
}

#[test]
fn a_damaged_table_is_loaded_from_its_backup() {
    let (mut server, saved) = prepared("faults-state-main");
    let config = server.store().join("config");
    type Damage = fn(&Path, &str);
    let damages: [(&str, Damage); 6] = [
        ("no bytes", |path, _| std::fs::write(path, b"").expect("written")),
        ("zeros", |path, _| std::fs::write(path, [0; 300]).expect("written")),
        ("half a file", |path, _| {
            let text = std::fs::read(path).expect("a table");
            std::fs::write(path, &text[..text.len() / 2]).expect("written");
        }),
        ("rubbish behind it", |path, _| {
            let text = std::fs::read(path).expect("a table");
            std::fs::write(path, [&text[..], b"}rubbish"].concat()).expect("written");
        }),
        ("missing", |path, _| std::fs::remove_file(path).expect("removed")),
        ("a flipped bit", |path, needle| corrupt(path, find(&std::fs::read(path).expect("a table"), needle))),
    ];
    for (what, damage) in damages {
        copy_dir(&saved, &config);
        for (name, needle) in &TABLES {
            damage(&config.join(name), needle);
        }
        server.start_stopped();
        check(&server, what);
        server.kill();
    }
    // An intact main file is used even if its backup is corrupt or newer.
    copy_dir(&saved, &config);
    for (n, (name, _)) in TABLES.iter().enumerate() {
        std::fs::write(config.join(format!("{name}.bak")), ["{", "{}"][n % 2]).expect("written");
    }
    server.start_stopped();
    check(&server, "bad and newer backups");
}

#[test]
fn a_damaged_table_and_backup_stop_the_start_and_are_named() {
    let (mut server, saved) = prepared("faults-state-both");
    let config = server.store().join("config");
    for (name, needle) in TABLES {
        for flipped in [false, true] {
            copy_dir(&saved, &config);
            for path in [config.join(name), config.join(format!("{name}.bak"))] {
                if flipped && path.extension().is_none_or(|e| e != "bak") {
                    corrupt(&path, find(&std::fs::read(&path).expect("a table"), needle));
                } else {
                    std::fs::write(path, b"{").expect("written");
                }
            }
            let refusal = server.refusal();
            assert!(refusal.contains(&format!("config/{name}")), "{refusal}");
            assert!(refusal.contains("startWithoutBrokenTables"), "{refusal}");
            assert!(config.join(name).exists(), "a refused start changes nothing");
        }
    }
    for (name, _) in TABLES {
        std::fs::write(config.join(name), b"{").expect("written");
        std::fs::write(config.join(format!("{name}.bak")), b"").expect("written");
    }
    server.settings.push_str("\nstartWithoutBrokenTables=true\nreplicateState=false");
    let restarted_ms = now_ms();
    let mut client = server.resume();
    assert_eq!(client.stored_offset("kept-group", "Kept", 0), None, "the offsets are gone, as the operator said");
    client.create_topic("Kept", 2);
    // Without the delay offsets, both delayed messages may be delivered again, so check only the old copies.
    let messages = client.pull(&Pull::at("Kept", 1, 0).now()).messages;
    let old =
        messages.iter().filter(|message| message.store_timestamp_ms < restarted_ms).map(|message| message.queue_offset);
    assert_eq!(Vec::from_iter(old), [0, 1], "the messages are not");
    assert!(config.join("topics.json.broken").exists() && config.join("topics.json.bak.broken").exists());
    server.check_healthy("a start without its tables");
}

#[test]
fn an_edited_table_is_used_with_a_warning() {
    let (mut server, _) = prepared("faults-state-edited");
    server.edit_table("consumerOffset.json", "43", "17"); // same length, but a new modification time
    server.start_stopped();
    assert_eq!(server.client().committed("kept-group", "Kept", 0), Some(17));
    let log = server.log();
    assert!(log.contains("table was written by another") && log.contains("consumerOffset.json"), "{log}");
    check_offset_survives(&mut server);
}

/// Asserts that once the broker has saved the edited file itself, the next start loads it without a warning.
fn check_offset_survives(server: &mut Server) {
    assert_eq!(server.client().commit("kept-group", "Kept", 0, 18).code, response::SUCCESS);
    assert!(server.stop().success());
    let warnings = server.log().matches("table was written by another").count();
    server.start_stopped();
    assert_eq!(server.client().committed("kept-group", "Kept", 0), Some(18));
    assert_eq!(server.log().matches("table was written by another").count(), warnings, "no warning about our own");
    server.check_healthy("an edited table");
}

#[test]
fn delay_offsets_ahead_of_their_queue_stop_no_level() {
    let (mut server, saved) = prepared("faults-state-delay");
    let config = server.store().join("config");
    for offset in ["999999", "-5", "9223372036854775807"] {
        copy_dir(&saved, &config);
        let text =
            format!(r#"{{"dataVersion":{{"counter":1,"stateVersion":0,"timestamp":1}},"offsetTable":{{1:{offset}}}}}"#);
        std::fs::write(config.join("delayOffset.json"), text).expect("written");
        server.start_stopped();
        assert!(server.log().contains(offset), "a warning names it: {}", server.log());
        deliver_delayed_message(&mut server.client(), offset.as_bytes());
        server.check_healthy(offset);
        assert!(server.stop().success());
    }
}
