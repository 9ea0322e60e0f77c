//! What `purgeTopic` says of the retries that it drops.
use crate::common::Server;
use crate::common::keeping::{SETTINGS, consume_to, expire, send_numbered};
use crate::common::tool::{admin, run_admin};
use uringmq_kit::{Pop, eventually};

#[test]
fn a_purge_counts_retries_also_after_their_messages_have_expired() {
    let settings = format!("{SETTINGS}\nshards=2\ntimerPrecisionMs=100\nmessageDelayLevel=0s 1h");
    let (server, mut client) = Server::start("purge-counts", &settings).with_topic("T", 1);
    client.create_topic("Filler", 1);
    client.create_topic("Other", 1);
    server.namesrv_client().await_route("T");
    send_numbered(&mut client, "T", 0..4, 10);
    send_numbered(&mut client, "Other", 0..1, 10);
    let messages = client.pull_all("T", 0, 0, 4);
    let long_pop = |group| Pop { invisible_ms: 3_600_000, ..Pop::of("T", group) };

    // Three messages and four retries are in flight, two retries are ready, and one waits.
    let leased = client.pop_all(&long_pop("leasing"), 4);
    client.acked("leasing", &leased[1]);
    for popped in client.pop_all(&long_pop("failing"), 4) {
        client.change_invisible("failing", &popped, 1);
    }
    client.pop_all(&long_pop("failing"), 4);
    consume_to(&mut client, "pulling", "T", 4);
    let other = client.pull_all("Other", 0, 0, 1).remove(0);
    for (message, level) in [(&messages[0], "1"), (&other, "1"), (&messages[1], "1"), (&messages[2], "2")] {
        client.send_back(message, "pulling", level, "16");
    }
    client.await_end("%RETRY%pulling", 0, 3);
    let await_note = |end: &str| {
        let said = || run_admin(server.namesrv, "purgeTopic -t T --dry-run").said();
        assert!(eventually(|| said().lines().any(|line| line.ends_with(end))), "{}", said());
    };
    await_note("messages: 4, retries: 7");

    // The retry that waits becomes a timer.
    expire(&mut client);
    assert_eq!(client.bounds("T", 0), (4, 4));
    await_note("messages: 0, retries: 9 or more");
    let purge = || admin(server.namesrv, "purgeTopic -t T --yes")[0]["retries"].clone();
    assert_eq!(purge(), 9);
    send_numbered(&mut client, "Other", 1..2, 10);
    assert_eq!(purge(), 0);
}
