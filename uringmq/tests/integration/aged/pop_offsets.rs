//! Without the state log, a start after a kill searches for pops only back to the last save of the consumer offsets.
use crate::common::Server;
use crate::common::files::open;
use std::time::{Duration, SystemTime};
use uringmq_kit::{Client, Pop, props, wait_for};
use uringmq_proto::codes::response::SUCCESS;

const SETTINGS: &str = "replicateState=false\nscrubBytesPerSecond=0\nwarmAheadBytes=0\n\
    mappedFileSizeCommitLog=1048576\nmessageIndexEnable=false";
const LIGHT_QUEUES: &str = "\nenableLmq=true\nenableMultiDispatch=true";
const OFFSETS: &str = "consumerOffset.json";
/// Each round appends this much, so that the records of two rounds are not read together.
const ROUND_BYTES: usize = 256 << 10;
const ROUNDS: usize = 96;
const READ_BYTES_MAX: usize = ROUNDS * ROUND_BYTES / 3;
const HOUR: Duration = Duration::from_secs(3600);

fn pop_one(client: &mut Client) {
    client.sent("T", 0, "", &vec![7; ROUND_BYTES]);
    let popped = client.pop_all(&Pop::of("T", "g"), 1);
    client.ack_each("g", &popped);
}

fn send_timer(client: &mut Client, bytes: usize) {
    client.sent("T", 0, &props(&[("TIMER_DELAY_SEC", "7200")]), &vec![7; bytes]);
}

/// Returns a stopped server that did `round` many times a minute ago, and has saved its offsets just now.
fn with_past(name: &str, more: &str, round: impl Fn(&mut Client)) -> Server {
    let mut server = Server::stopped(name, &format!("{SETTINGS}{more}"));
    let clock = server.use_clock();
    clock.elapse(-60).unwrap();
    let mut client = server.resume();
    client.create_topic("T", 1);
    for _ in 0..ROUNDS {
        round(&mut client);
    }
    wait_for("the timers on the wheel", || client.statistic::<u64>("timerOffsetBehind") == 0);
    clock.elapse(0).unwrap();
    client.create_group("other");
    assert_eq!(client.commit("other", "T", 0, 0).code, SUCCESS);
    assert!(server.stop().success());
    server
}

/// Makes the offsets look as if they were saved an hour ago, and returns that time.
fn backdate_offsets(server: &Server) -> SystemTime {
    let saved = SystemTime::now() - HOUR;
    open(&server.table(OFFSETS)).set_modified(saved).unwrap();
    saved
}

#[track_caller]
fn assert_short_start(client: &mut Client) {
    let read: usize = client.statistic("storeBytesRead");
    println!("the start read {read} bytes");
    assert!(read < READ_BYTES_MAX);
}

#[test]
fn with_light_queues_a_start_reads_only_the_unsaved_pops() {
    let mut server = with_past("aged-light-pops", LIGHT_QUEUES, pop_one);
    pop_one(&mut server.resume());
    let mut client = server.kill_and_start();
    assert_short_start(&mut client);
    assert_eq!(client.committed("g", "T", 0), Some(ROUNDS as i64 + 1));
}

#[test]
fn a_start_that_disables_light_queues_reads_only_the_unsaved_pops() {
    let mut server = with_past("aged-former-light-pops", LIGHT_QUEUES, pop_one);
    pop_one(&mut server.resume());
    server.settings = SETTINGS.to_owned();
    let mut client = server.kill_and_start();
    assert_short_start(&mut client);
    assert_eq!(client.committed("g", "T", 0), Some(ROUNDS as i64 + 1));
}

#[test]
fn the_newer_offsets_file_says_whether_the_state_log_is_current() {
    let (mut server, mut client) = Server::start("aged-newer-offsets", "").with_topic("T", 1);
    client.send_many("T", 0, "", 5);
    client.create_group("g");
    assert_eq!(client.commit("g", "T", 0, 1).code, 0);
    server.settings = format!("replicateState=false{LIGHT_QUEUES}");
    let mut client = server.restart();
    assert_eq!(client.commit("g", "T", 0, 3).code, 0);
    client.create_topic("Later", 1);
    server.settings = String::new();
    let mut client = server.restart();
    assert_eq!((client.committed("g", "T", 0), client.has_topic("Later")), (Some(3), true));
}

#[test]
fn offsets_of_a_broker_that_was_killed_during_their_save_outdate_the_state_log() {
    // Apache's broker renames the file to its backup, and then writes a new one.
    for rest in [None, Some(""), Some("{\"offsetTable\":{")] {
        let (mut server, mut client) = Server::start("aged-foreign-backup", "").with_topic("T", 1);
        client.send_many("T", 0, "", 5);
        client.create_group("g");
        assert_eq!(client.commit("g", "T", 0, 1).code, 0);
        server.stop();
        std::fs::write(server.table("consumerOffset.json.bak"), r#"{"offsetTable":{"T@g":{0:3}}}"#).unwrap();
        match rest {
            Some(text) => std::fs::write(server.table(OFFSETS), text).unwrap(),
            None => std::fs::remove_file(server.table(OFFSETS)).unwrap(),
        }
        assert_eq!(server.resume().committed("g", "T", 0), Some(3), "{rest:?}");
    }
}

#[test]
fn a_start_does_not_read_a_piece_of_the_log_for_each_recent_pop() {
    const POPS: usize = 300;
    const PIECE_BYTES: usize = 64 << 10;
    let settings = format!("{SETTINGS}\nflushConsumerOffsetInterval=600000");
    let (mut server, mut client) = Server::start("aged-recent-pops", &settings).with_topic("T", 1);
    for _ in 0..POPS {
        client.sent("T", 0, "", &[7; 4096]);
        client.pop_all(&Pop::of("T", "g"), 1);
    }
    let mut client = server.kill_and_start();
    let read: usize = client.statistic("storeBytesRead");
    assert!(read < POPS * PIECE_BYTES / 2, "the start read {read} bytes");
    assert_eq!(client.stored_offset("g", "T", 0), Some(POPS as i64));
}

#[test]
fn old_offsets_do_not_make_a_start_read_the_timers() {
    let [with_small, with_large] = [1, ROUND_BYTES].map(|bytes| {
        let mut server = with_past(&format!("aged-old-offsets-{bytes}"), "", |client| send_timer(client, bytes));
        server.start_stopped();
        server.kill();
        backdate_offsets(&server);
        server.resume().statistic::<usize>("storeBytesRead")
    });
    println!("the start read {with_small} bytes with small timers, and {with_large} with large ones");
    assert!(with_large < with_small + READ_BYTES_MAX);
}

#[test]
fn unchanged_offsets_are_saved_again_when_the_log_has_grown() {
    let mut server = with_past("aged-renewed-offsets", "\nflushConsumerOffsetInterval=50", |_| {});
    let saved = backdate_offsets(&server);
    send_timer(&mut server.resume(), ROUND_BYTES);
    wait_for("a new save", || server.table(OFFSETS).metadata().unwrap().modified().unwrap() > saved);
}
