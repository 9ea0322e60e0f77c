//! Tests a killed broker's store with the additions of format 3: pending and popped messages that have outlived their
//! segments, the generation of a recreated topic, and an offset reset that no consumer has seen yet.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::store::{HOUR_S, expect, send_named};
use super::{check_store, fixtures, read_notes, rewind_clock, write_notes, write_store};
use crate::common::files::unpack;
use crate::common::halves::{self, COMMIT, Half};
use crate::common::{End, Server, compaction};
use serde_json::json;
use uringmq_kit::{Pop, Pull};
use uringmq_proto::codes::response;

const NAME: &str = "store-carried";
const IN_AN_HOUR: (&str, &str) = ("TIMER_DELAY_SEC", "3600");

fn stopped(name: &str) -> Server {
    let settings = format!(
        "{}\nstorePathRootDir=store\nmappedFileSizeConsumeQueue=400\nmappedFileSizeTimerLog=4096\nmaxHashSlotNum=100\n\
         maxIndexNum=400\nmessageDelayLevel=1s 1h\ntransactionTimeOut=3600000",
        compaction::SETTINGS
    );
    Server::stopped(name, &settings)
}

fn write(server: &mut Server) {
    let mut client = server.resume();
    for topic in ["Delayed", "Timed", "Transactions", "Popped", "Recreated", "Reset", "Filler"] {
        client.create_topic(topic, 1);
    }
    send_named(&mut client, "Delayed", "delayed", ("DELAY", "2"));
    send_named(&mut client, "Timed", "timed", IN_AN_HOUR);
    let half = halves::send_half(&mut client, "Transactions", 0, "producers", "open", &[]);
    client.sent("Popped", 0, "", b"acknowledged");
    client.sent("Popped", 0, "", b"abandoned");
    let popped = client.pop_all(&Pop { invisible_ms: HOUR_S * 1000, ..Pop::of("Popped", "g") }, 2);
    compaction::expire(&mut client, &server.store());
    client.acked("g", &popped[0]);
    client.change_invisible("g", &popped[1], HOUR_S * 1000);

    send_named(&mut client, "Recreated", "old", IN_AN_HOUR);
    client.delete_topic("Recreated");
    client.create_topic("Recreated", 1);
    send_named(&mut client, "Recreated", "new", IN_AN_HOUR);

    client.send_many("Reset", 0, "", 3);
    assert_eq!(client.commit("g", "Reset", 0, 2).code, response::SUCCESS);
    client.reset_offsets("g", "Reset", 0);
    End::Killed.apply(server);
    write_notes(server, json!({"openHalf": [half.offset, half.phy]}));
}

fn verify(server: &mut Server) {
    let [offset, phy] = serde_json::from_value(read_notes(server)["openHalf"].take()).expect("two numbers");
    let (clock, shift_s) = rewind_clock(server);
    let mut client = server.resume();
    assert_eq!(["Popped", "Timed", "Delayed"].map(|topic| client.bounds(topic, 0)), [(2, 2), (0, 0), (0, 0)]);
    let pulled = client.pull(&Pull { group: "g", ..Pull::at("Reset", 0, 2) });
    assert_eq!((pulled.code, pulled.next), (response::PULL_OFFSET_MOVED, 0));
    halves::end(&mut client, "producers", &Half { offset, phy, key: "open".into() }, COMMIT);
    expect(&mut client, "Transactions", &["open"]);

    clock.elapse(shift_s + HOUR_S + 10).expect("set");
    let mut client = server.client();
    for (topic, body) in
        [("Delayed", "delayed"), ("Timed", "timed"), ("Recreated", "new"), ("%RETRY%g_Popped", "abandoned")]
    {
        expect(&mut client, topic, &[body]);
    }
    check_store(server);
}

#[test]
fn a_released_store_with_carried_messages_opens_whole() {
    for archive in fixtures(3, &format!("{NAME}.tar.gz")) {
        let mut server = stopped("release-carried");
        unpack(&archive, &server.dir);
        verify(&mut server);
    }
}

#[test]
fn a_newly_written_store_passes_the_same_checks() {
    let mut server = stopped("release-new-carried");
    write_store(&mut server, NAME, write);
    verify(&mut server);
}
