//! Tests the automatic renewal of a push consumer's receipt handles, with several gateways and changing connections.
//!
//! A receipt handle names one delivery of a message. The gateway renews the invisible time until the consumer *settles*
//! the message: it acknowledges it, or changes that time itself. The consumer keeps its first handle throughout.
//!
//! The helpers are in `common/grpc.rs` and `mod.rs`:
//!
//! - `serve` starts a server with the given topics, and returns it with a client. The settings `ON` open a broker's
//!   gRPC port.
//! - `ask` is a simple consumer's receive request. `ask_renewed` is a push consumer's, for which the gateway renews the
//!   invisible time `defaultInvisibleTimeMills`. `renewed` counts the messages that it is renewing.
//! - `again_at` opens another connection with the same client id.
//! - `in_order` is a FIFO message for the topic `t`. All have the same message group, so they go to one queue.
use super::*;
use crate::common::routes::master;
use serde_json::json;
use uringmq_kit::Relay;

/// The gateway renews a message when two thirds of this time are left. So the message stays invisible even if a slow
/// machine makes its renewal 8 s late.
const INVISIBLE_MS: i64 = 12_000;

/// Waits until the broker has redelivered every message that becomes visible within `INVISIBLE_MS`. It does so by
/// waiting for a later redelivery on the topic `witness`.
fn outlast_invisible_time(grpc: &Grpc) {
    grpc.send(&message("witness", "x", |_| {}));
    let invisible_duration = Some(Duration::of_ms(INVISIBLE_MS + 2000));
    grpc.receive_all(&ReceiveMessageRequest { invisible_duration, ..ask("g", "witness") }, 1);
    grpc.receive_all(&ask("g", "witness"), 1);
}

#[test]
fn a_message_that_is_settled_at_another_gateway_stays_settled() {
    let settings = format!("defaultInvisibleTimeMills={INVISIBLE_MS}");
    // Ordered messages need a topic of the type FIFO. The group `c` pops them concurrently, and `o` in order, so that
    // both kinds of pop are tested. Each group gets all four messages.
    let (server, first) = serve("grpc-two-gateways", &settings, &["t:FIFO", "witness"]);
    server.client().update_group(json!({"groupName": "o", "consumeMessageOrderly": true}));
    server.client().update_group(json!({"groupName": "c", "ignoresOrder": true}));
    // A gateway runs inside a broker, so a second gateway needs a second broker. That one does not have `t`. Its
    // gateway finds the first broker through the common NameServer.
    let other = master(&server.dir, "other", &[server.namesrv.to_string()], ON).started();
    let second = first.again_at(port_of(&other));
    (0..4).for_each(|nth| drop(first.send(&in_order(&nth.to_string()))));
    // All four are received at the first gateway, which renews them. They are then settled in these ways:
    // - 0 is acknowledged at the second gateway at once.
    // - 1 is acknowledged there after renewals, by a handle whose own invisible time is over.
    // - 2 is acknowledged at the first gateway, which knows its current handle.
    // - 3 gets a new invisible time at the second gateway. That must end its renewal, so it alone comes again.
    let held = ["c", "o"].map(|group| (group, first.receive_all(&ask_renewed(group, "t"), 4)));
    for (group, got) in &held {
        assert_eq!(second.ack(group, &got[0]), Code::Ok);
    }
    // Of the 8 deliveries, 2 are acknowledged. The first gateway drops those when the broker refuses their renewal.
    assert!(eventually(|| renewed(&server) == 6));
    outlast_invisible_time(&first);
    for (group, got) in &held {
        assert_eq!([second.ack(group, &got[1]), first.ack(group, &got[2])], [Code::Ok; 2], "{group}");
        assert!(second.change(group, &got[3], INVISIBLE_MS).status.unwrap().is_ok(), "{group}");
    }
    outlast_invisible_time(&first);
    assert!(eventually(|| renewed(&server) == 0));
    for (group, _) in held {
        let again = first.receive_all(&ask(group, "t"), 1).remove(0);
        assert_eq!((body(&again), system(&again).delivery_attempt()), ("3", 2), "{group}");
    }
}

#[test]
fn a_message_is_renewed_behind_a_proxy_that_closes_its_connection_after_each_call() {
    let settings = format!("defaultInvisibleTimeMills={INVISIBLE_MS}");
    let (server, other) = serve("grpc-short-connections", &settings, &["t", "witness"]);
    let consumer = Grpc::connect(&server);
    // Behind such a proxy, only the telemetry stream stays open. The tests of `Presence` show how long that keeps the
    // consumer alive.
    let _stream = consumer.telemetry(subscribing(ClientType::PushConsumer, "g", "t"));
    other.send(&message("t", "slow", |_| {}));
    // This connection closes after the call has ended, so the gateway must count the message as received.
    let got = consumer.again_at(port_of(&server)).receive_all(&ask_renewed("g", "t"), 1).remove(0);
    outlast_invisible_time(&other);
    assert_eq!(other.receive(&ask("g", "t")), []);
    assert_eq!(consumer.again_at(port_of(&server)).ack("g", &got), Code::Ok);
}

#[test]
fn a_message_that_was_lost_with_its_connection_is_not_renewed() {
    // The test waits for the invisible time to end, so that time is short. The first renewal is due after 2 s.
    let (server, grpc) = serve("grpc-lost-delivery", "defaultInvisibleTimeMills=6000", &["t"]);
    let relay = Relay::to(port_of(&server));
    let broken = grpc.again_at(relay.address);
    // A connection that has carried a telemetry stream counts as broken when it closes, even with no call open.
    let _stream = broken.telemetry(subscribing(ClientType::PushConsumer, "g", "t"));
    grpc.send(&message("t", "lost", |_| {}));
    relay.lose_responses();
    // Without a timeout, the gateway polls for as long as it allows, so this one call finds the message.
    let held = ReceiveMessageRequest { long_polling_timeout: None, ..ask_renewed("g", "t") };
    // The relay withholds the response, so a blocking receive would not return. The async client only starts the call.
    let _call = wait(broken.0.start("ReceiveMessage", &held)).unwrap();
    assert!(eventually(|| renewed(&server) == 1));
    drop(relay);
    // `grpc` has the same client id, so its calls keep the consumer alive. If the renewal went on, the message would
    // stay invisible, and `receive_all` would panic at its deadline.
    assert_eq!(body(&grpc.receive_all(&ask_renewed("g", "t"), 1)[0]), "lost");
}
