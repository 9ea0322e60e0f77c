//! Tests a killed broker's store with what format 12 adds: kept files of topics that are not compacted, a purge, a
//! topic's limit, and settings with the value `auto`.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::{check_store, fixtures, note_time, rewind_clock, write_store};
use crate::common::files::unpack;
use crate::common::keeping::{SETTINGS, assert_has, consume_to, expire, send_numbered};
use crate::common::tool::admin;
use crate::common::{End, Server};
use uringmq_proto::codes::request;

const NAME: &str = "store-kept";

fn stopped(name: &str) -> Server {
    Server::stopped(name, &format!("storePathRootDir=store\nmappedFileSizeConsumeQueue=2000\n{SETTINGS}"))
}

fn write(server: &mut Server) {
    server.start_stopped();
    let mut client = server.client_with_topic("Backlog", 1);
    client.create_topic("Filler", 1);
    client.create_topic_with("Year", "1", "+reserve.time=365d");
    client.create_topic_with("Purged", "1", "+max.age=7d");
    for topic in ["Backlog", "Year"] {
        send_numbered(&mut client, topic, 0..6, 10);
    }
    consume_to(&mut client, "g", "Backlog", 2);
    expire(&mut client);
    send_numbered(&mut client, "Purged", 0..3, 10);
    server.await_registration();
    admin(server.namesrv, "purgeTopic -t Purged --yes");
    send_numbered(&mut client, "Purged", 3..4, 10);
    End::Killed.apply(server);
    note_time(server);
}

fn verify(server: &mut Server) {
    let _clock = rewind_clock(server);
    let mut client = server.resume();
    assert_has(&mut client, "Backlog", 2..6);
    assert_has(&mut client, "Year", 0..6);
    assert_has(&mut client, "Purged", 3..4);
    assert!(client.text(request::GET_TOPIC_CONFIG, &[("topic", "Purged")]).contains(r#""max.age":"7d""#));
    assert!(client.text(request::GET_BROKER_CONFIG, &[]).lines().any(|line| line == "fileReservedTime=auto"));
    check_store(server);
}

#[test]
fn a_new_store_and_each_released_one_keep_what_must_stay_and_hide_what_is_dropped() {
    let mut written = stopped("release-new-kept");
    write_store(&mut written, NAME, write);
    verify(&mut written);
    for archive in fixtures(12, &format!("{NAME}.tar.gz")) {
        let mut released = stopped("release-kept");
        unpack(&archive, &released.dir);
        verify(&mut released);
    }
}
