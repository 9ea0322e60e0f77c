//! Tests a killed broker's store with journals of deletions, and a record of where timers wait, which format 10 adds.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::{check_store, fixtures, note_time, rewind_clock, write_store};
use crate::common::files::unpack;
use crate::common::state::bodies;
use crate::common::{End, Server};
use std::fs;
use uringmq_kit::props;

const NAME: &str = "store-aged";
/// A table with this many deletions has a journal.
const DELETIONS: usize = 70;

fn stopped(name: &str) -> Server {
    let sizes = "mappedFileSizeCommitLog=1048576\nmappedFileSizeConsumeQueue=20000\nmappedFileSizeTimerLog=65536";
    Server::stopped(name, &format!("storePathRootDir=store\nflushConsumerOffsetInterval=100\n{sizes}"))
}

fn write(server: &mut Server) {
    let mut client = server.resume();
    let in_an_hour = props(&[("TIMER_DELAY_SEC", "3600")]);
    for number in 0..DELETIONS {
        let topic = format!("Gone{number}");
        client.create_topic(&topic, 1);
        client.delete_topic(&topic);
    }
    client.sent("Recreated", 0, &props(&[("KEYS", "old")]), b"old");
    client.sent("Recreated", 0, &in_an_hour, b"old timer");
    client.delete_topic("Recreated");
    client.create_topic("Recreated", 1);
    client.sent("Timers", 0, &in_an_hour, b"waiting");
    server.await_saved("stateLog.json", r#""enqueued":2,"ranges""#);
    End::Killed.apply(server);
    note_time(server);
}

fn verify(server: &mut Server) {
    for journal in ["generations.json.journal", "deletedTopics.json.journal"] {
        assert!(fs::read_to_string(server.table(journal)).unwrap().contains("Recreated"), "{journal}");
    }
    let (clock, shift_s) = rewind_clock(server);
    assert_eq!(server.resume().bounds("Timers", 0), (0, 0));
    clock.elapse(shift_s + 3700).unwrap();
    let mut client = server.client();
    client.await_end("Timers", 0, 1);
    assert_eq!(bodies(&mut client, "Timers"), ["waiting"]);
    assert_eq!((client.bounds("Recreated", 0), client.query("Recreated", "old", &[]).1.len()), ((0, 0), 0));
    check_store(server);
}

#[test]
fn a_new_store_and_each_released_one_keep_their_journaled_deletions() {
    let mut written = stopped("release-new-aged");
    write_store(&mut written, NAME, write);
    verify(&mut written);
    for archive in fixtures(10, &format!("{NAME}.tar.gz")) {
        let mut released = stopped("release-aged");
        unpack(&archive, &released.dir);
        verify(&mut released);
    }
}
