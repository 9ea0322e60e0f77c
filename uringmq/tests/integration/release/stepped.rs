//! Tests a killed lone broker's store with the additions of format 5: a clock that has stepped, waiting messages with
//! steady times, and a state log without a slave. From format 9 on, it also has the downtime of a reboot.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::store::{HOUR_S, expect, send_named};
use super::{check_store, fixtures, note_time, rewind_clock, write_store};
use crate::common::clock::reboot;
use crate::common::files::unpack;
use crate::common::{End, Server};
use serde_json::{Value, json};
use uringmq_kit::{Pop, eventually, now_ms, stays};

const NAME: &str = "store-stepped";
const WAITING: [&str; 4] = ["Delayed", "Timed", "Dated", "%RETRY%g_Popped"];

fn stopped(name: &str) -> Server {
    let settings = "storePathRootDir=store\nmappedFileSizeCommitLog=1048576\nmappedFileSizeConsumeQueue=400\n\
                    mappedFileSizeTimerLog=4096\nmaxHashSlotNum=100\nmaxIndexNum=400\nmessageDelayLevel=1s 1h";
    Server::stopped(name, settings)
}

fn pop<'a>(group: &'a str, attempt: &'a str) -> Pop<'a> {
    Pop { attempt, invisible_ms: HOUR_S * 1000, ..Pop::of("Popped", group) }
}

fn saved_clock(server: &Server) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(server.table("clock.json")).ok()?).ok()
}

/// The broker starts with a clock that is a day behind, after a reboot.
fn write(server: &mut Server) {
    let clock = server.use_clock();
    clock.set(-25 * HOUR_S).expect("set");
    server.start_stopped();
    End::Stopped.apply(server);
    reboot(server);
    clock.set(-24 * HOUR_S).expect("set");
    let mut client = server.resume();
    for topic in ["Delayed", "Timed", "Dated", "Popped"] {
        client.create_topic(topic, 1);
    }
    send_named(&mut client, "Delayed", "waiting", ("DELAY", "2"));
    client.sent("Popped", 0, "", b"waiting");
    client.pop_all(&pop("g", ""), 1);
    clock.set(0).expect("set");
    send_named(&mut client, "Timed", "waiting", ("TIMER_DELAY_SEC", "3600"));
    send_named(&mut client, "Dated", "waiting", ("TIMER_DELIVER_MS", &(now_ms() + HOUR_S * 1000).to_string()));
    assert!(eventually(|| saved_clock(server).is_some_and(|saved| saved["own"]["steps"] != json!([]))));
    assert!(saved_clock(server).is_some_and(|saved| saved["downtimes"][0].is_object()));
    client.pop_all(&pop("orderly", "first"), 1);
    End::Killed.apply(server);
    note_time(server);
}

fn verify(server: &mut Server) {
    let (clock, shift_s) = rewind_clock(server);
    let mut client = server.resume();
    assert!(client.pop(&pop("orderly", "second")).messages.is_empty());
    assert!(stays(|| WAITING.iter().all(|topic| client.bounds(topic, 0).1 <= 0)));
    clock.elapse(shift_s + HOUR_S + 10).expect("set");
    let mut client = server.client();
    for topic in WAITING {
        expect(&mut client, topic, &["waiting"]);
    }
    assert_eq!(client.pop(&pop("orderly", "third")).bodies(), ["waiting"]);
    check_store(server);
}

#[test]
fn a_released_store_keeps_its_waits_after_a_reboot() {
    for archive in fixtures(5, &format!("{NAME}.tar.gz")) {
        let mut server = stopped("release-stepped");
        unpack(&archive, &server.dir);
        // The fixture may have been written since this machine's boot.
        reboot(&server);
        verify(&mut server);
    }
}

#[test]
fn a_newly_written_store_passes_the_same_checks() {
    let mut server = stopped("release-new-stepped");
    write_store(&mut server, NAME, write);
    verify(&mut server);
}
