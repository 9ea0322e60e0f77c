//! Tests a killed broker's store with what format 11 adds: a group's time of creation and its choice of order, a topic
//! that has had a `DEDUP_KEY`, a half message's sender, and the id of a user's login.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::{check_store, fixtures, note_time, rewind_clock, write_store};
use crate::common::files::unpack;
use crate::common::halves::{next_check, producer, send_half};
use crate::common::security::{ACL, add_user, as_acl_super_user, login};
use crate::common::{End, Server};
use serde_json::json;
use uringmq_kit::{Pop, now_ms, props, wait_for};
use uringmq_proto::codes::request;

const NAME: &str = "store-defaults";
const PRODUCERS: [&str; 2] = ["shop", "bank"];

fn stopped(name: &str) -> Server {
    let own = "storePathRootDir=store\nmappedFileSizeCommitLog=1048576\nmappedFileSizeConsumeQueue=2000\n\
        initPopOffsetByCheckMsgInMem=false\ntransactionTimeOut=0\ntransactionCheckInterval=3000";
    Server::stopped(name, &format!("{ACL}{own}"))
}

/// Returns the queue offset of a message that is known by its key.
fn send_by_key(server: &Server) -> i64 {
    server.client().sent("T", 0, &props(&[("DEDUP_KEY", "order-1")]), b"keyed").queue_offset
}

fn write(server: &mut Server) {
    server.start_stopped();
    let mut client = server.client_with_topic("T", 1);
    client.sent("T", 0, "", b"before");
    let sent_ms = now_ms();
    wait_for("a later millisecond", || now_ms() > sent_ms + 1);
    client.update_group(json!({"groupName": "g", "ignoresOrder": true}));
    send_by_key(server);
    client.sent("T", 0, "", b"last");
    add_user(&mut client, "app", &["Topic:T Get"]);
    for name in PRODUCERS {
        send_half(&mut producer(server, name), "T", 0, "p", name, &[]);
    }
    End::Killed.apply(server);
    note_time(server);
}

fn verify(server: &mut Server) {
    let _clock = rewind_clock(server);
    server.start_stopped();
    let producers = PRODUCERS.map(|name| (name, producer(server, name)));
    assert_eq!(send_by_key(server), 1);
    let mut client = server.client();
    assert_eq!(client.pop(&Pop { init_mode: 1, ..Pop::of("T", "g") }).bodies(), ["keyed", "last"]);
    assert_eq!(client.json(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "g")])["ignoresOrder"], true);
    assert_eq!(login(server.broker, "app").bounds("T", 0), (0, 3));
    assert!(server.await_saved("accessControl.json", "app").contains("uringmqLoginId"));
    for (name, mut producer) in producers {
        assert_eq!(next_check(&mut producer).0.key, name);
    }
    check_store(server);
}

#[test]
fn a_new_store_and_each_released_one_keep_what_the_defaults_need() {
    let _login = as_acl_super_user();
    let mut written = stopped("release-new-defaults");
    write_store(&mut written, NAME, write);
    verify(&mut written);
    for archive in fixtures(11, &format!("{NAME}.tar.gz")) {
        let mut released = stopped("release-defaults");
        unpack(&archive, &released.dir);
        verify(&mut released);
    }
}
