//! Tests `uringmq admin drain`, which stops sends to a broker and reports when it is safe to shut down.
use crate::common::Server;
use crate::common::group::{ALL_ACK, Group, NAME, NAME_SERVER};
use crate::common::halves::{self, COMMIT};
use crate::common::state::json_of;
use crate::common::tool::{admin, run_admin};
use serde_json::{Value, json};
use uringmq_kit::{Pop, Pull, props, until, wait_for};
use uringmq_proto::codes::request::{CONSUMER_SEND_MSG_BACK, GET_ROUTEINFO_BY_TOPIC, HEART_BEAT};
use uringmq_proto::codes::response::{SERVICE_NOT_AVAILABLE, SUCCESS};

fn counts(status: &Value) -> [u64; 6] {
    ["lag", "retries", "timers", "delayed", "halves", "unread"].map(|name| status[name].as_u64().expect(name))
}

#[test]
fn a_drain_lasts_over_a_failover_and_a_restart_until_it_is_undone() {
    let mut group = Group::synced("drain-lasts", 2, ALL_ACK);
    let (namesrv, mut client) = (group.servers[NAME_SERVER].addr, group.client_of_master());
    client.create_topic("T", 1);
    client.sent("T", 0, &props(&[("TIMER_DELAY_SEC", "3600")]), b"timer");
    client.sent("T", 0, &props(&[("DELAY", "18")]), b"delayed");
    let assert_state = |group: &Group, code, perm: i32| {
        group.await_take_over();
        assert_eq!(group.client_of_master().send("T", 0, "", b"x").code, code);
        let fields = [("topic", "T"), ("acceptStandardJsonOnly", "true")];
        let route = || {
            Some(group.servers[NAME_SERVER].client().call(GET_ROUTEINFO_BY_TOPIC, &fields, b""))
                .filter(|it| it.code == SUCCESS)
        };
        until("the route", || (json_of(&route()?)["queueDatas"][0]["perm"] == perm).then_some(()));
    };
    let status = admin(namesrv, &format!("drain -b {NAME}"));
    assert_eq!((counts(&status), &status["safeToStop"]), ([0, 0, 1, 1, 0, 0], &false.into()));
    assert_state(&group, SERVICE_NOT_AVAILABLE, 4);
    group.brokers[0].kill();
    assert_state(&group, SERVICE_NOT_AVAILABLE, 4);
    group.brokers[1].stop();
    group.brokers[1].start();
    assert_state(&group, SERVICE_NOT_AVAILABLE, 4);
    assert_eq!(admin(namesrv, &format!("drain -b {NAME} --undo"))["draining"], false);
    assert_state(&group, 0, 6);
}

#[test]
fn stopping_is_safe_only_when_nothing_is_left() {
    let server = Server::start("drain-left", "brokerName=old\nmessageDelayLevel=1s\ntransactionOpBatchInterval=100");
    let client = &mut server.client();
    let await_counts = |wanted: [u64; 6]| {
        let status = || admin(server.namesrv, "drain -b old --status --ignoreDifferences");
        let status = until(&format!("{wanted:?}"), || Some(status()).filter(|status| counts(status) == wanted));
        assert_eq!(status["safeToStop"], wanted == [0; 6]);
    };
    assert!(!run_admin(server.namesrv, "drain -b old --status --wait").is_success());
    assert!(run_admin(server.namesrv, "drain -b other").stderr.contains("does not exist"));
    for topic in ["Pulled", "Popped"] {
        client.create_topic(topic, 1);
        client.sent(topic, 0, "", b"x");
    }
    let offset = client.pull_all("Pulled", 0, 0, 1)[0].phy_offset.to_string();
    client.commit("test-group", "Pulled", 0, 0);
    let half = halves::send_half(client, "Pulled", 0, "producers", "key", &[]);
    admin(server.namesrv, "drain -b old");
    await_counts([1, 0, 0, 0, 1, 1]);
    halves::end(client, "producers", &half, COMMIT);
    let fields = [("offset", &*offset), ("group", "test-group"), ("delayLevel", "1"), ("maxReconsumeTimes", "16")];
    client.ok(CONSUMER_SEND_MSG_BACK, &fields, b"");
    await_counts([2, 1, 0, 0, 0, 1]);
    client.commit("test-group", "Pulled", 0, 2);
    client.commit("test-group", "%RETRY%test-group", 0, 1);
    await_counts([0, 0, 0, 0, 0, 1]);
    let last_group = run_admin(server.namesrv, "drain -b old --wait --ignoreUnread");
    assert!(!last_group.is_success() && last_group.stdout.contains("no other broker group"));
    assert_eq!(admin(server.namesrv, "drain -b old --wait --ignoreUnread --ignoreDifferences")["safeToStop"], true);
    client.commit("test-group", "Popped", 0, 1);
    await_counts([0; 6]);
    let consumer = json!({"groupName": "all", "messageModel": "BROADCASTING"});
    let mut listener = server.client();
    listener.ok(HEART_BEAT, &[], json!({"clientID": "one", "consumerDataSet": [consumer]}).to_string().as_bytes());
    assert_eq!(listener.pull(&Pull { group: "all", ..Pull::at("Pulled", 0, 0) }).code, SUCCESS);
    await_counts([0, 0, 0, 0, 0, 2]);
    drop(listener);
    wait_for("it is offline", || !run_admin(server.namesrv, "consumerConnection -g all").is_success());
    await_counts([0, 0, 0, 0, 0, 2]);
    admin(server.namesrv, "deleteSubGroup -g all");
    await_counts([0; 6]);
    client.pop_all(&Pop::of("Popped", "poppers"), 1);
    await_counts([1, 0, 1, 0, 0, 0]);
}
