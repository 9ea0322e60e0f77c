//! `sendRateByUser`, and the metrics of each user's sends.
use crate::common::Server;
use crate::common::http::{Http, PROM};
use crate::common::security::{add_user, as_acl_super_user, login, secured};
use uringmq_proto::codes::{request, response};

const MESSAGES: &str = "uringmq_user_sent_messages_total";
const METRICS: [&str; 3] = [MESSAGES, "uringmq_user_sent_bytes_total", "uringmq_user_rate_limited_messages_total"];

#[test]
fn a_users_traffic_is_counted_on_all_shards_until_the_user_is_deleted() {
    let _root = as_acl_super_user();
    let (server, mut root) = secured("user-traffic", &format!("{PROM}sendRateByUser=alice:1"));
    add_user(&mut root, "alice", &["Topic:* Pub"]);
    add_user(&mut root, "bob", &["Topic:* Pub"]);
    let http = Http::of(&server);
    let traffic_of = |user| METRICS.map(|name| http.metric(name, &[("username", user)]));

    // The first send creates the topic, and so passes its handler twice.
    for mut bob in [(); 4].map(|()| login(server.broker, "bob")) {
        bob.sent("T", 0, "", b"12345");
    }
    assert_eq!(traffic_of("bob"), [4.0, 20.0, 0.0].map(Some));
    let batch = vec![(&b"x"[..], ""); 1000];
    let codes = [(); 2].map(|()| login(server.broker, "alice").send_batch("T", 0, &batch).code);
    assert_eq!(codes, [response::SUCCESS, response::SYSTEM_BUSY]);
    let [passed, _, limited] = traffic_of("alice");
    assert_eq!([passed, limited], [Some(1000.0); 2]);

    root.ok(request::AUTH_DELETE_USER, &[("username", "bob")], b"");
    assert_eq!(traffic_of("bob"), [None; 3]);
    assert_eq!(http.metric(MESSAGES, &[]), Some(1000.0));
}

#[test]
fn without_authentication_a_claimed_name_is_neither_limited_nor_counted() {
    let server = Server::start("user-unverified", &format!("{PROM}sendRateByUser=*:1"));
    let mut alice = login(server.broker, "alice");
    for _ in 0..2 {
        assert_eq!(alice.send_batch("T", 0, &[(&b"x"[..], ""); 1000]).code, response::SUCCESS);
    }
    assert_eq!(Http::of(&server).metric(MESSAGES, &[]), None);
}
