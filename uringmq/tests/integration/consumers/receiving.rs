//! gRPC clients through lost responses, crashes and restarts.
mod planned_changes;
mod routes;

use crate::common::grpc::{
    Grpc, ON, ask, ask_renewed, body, message, port_of, read_delivery, renewed, subscribing, system, wait,
};
use crate::common::{Server, clock};
use serde_json::json;
use uringmq_gateway::api::{
    ClientType, Code, Duration, Message, ReceiveMessageRequest, Resource, Status, SyncLiteSubscriptionRequest,
};
use uringmq_kit::{Relay, eventually};

/// Each names a topic of that type, and its group.
const KINDS: [&str; 3] = ["NORMAL", "FIFO", "LITE"];
const HOUR_MS: i64 = 3_600_000;

fn settings(invisible_ms: i64) -> String {
    format!("{ON}enableLmq=true\nenableMultiDispatch=true\ndefaultInvisibleTimeMills={invisible_ms}")
}

/// Creates the topics and groups of `KINDS`, and sends `count` messages to each.
fn fill(server: &Server, retries: i32, count: usize) {
    let producer = Grpc::connect(server);
    for kind in KINDS {
        server.client().create_topic_with(kind, "8", &format!("+message.type={kind}"));
        let attributes = if kind == "LITE" { json!({"+lite.bind.topic": kind}) } else { json!({}) };
        let is_ordered = kind != "NORMAL";
        server.client().update_group(json!({
            "groupName": kind, "consumeMessageOrderly": is_ordered, "retryMaxTimes": retries,
            "attributes": attributes,
        }));
        producer.await_route(kind, 8);
        for nth in 0..count {
            producer.send(&message(kind, &nth.to_string(), |system| {
                system.message_group = (kind == "FIFO").then(|| "key".into());
                system.lite_topic = (kind == "LITE").then(|| "key".into());
            }));
        }
    }
}

fn member(server: &Server, kind: &str) -> Grpc {
    let grpc = Grpc::connect(server);
    if kind == "LITE" {
        let (topic, group) = (Resource::named(kind), Resource::named(kind));
        let sync =
            SyncLiteSubscriptionRequest { topic, group, lite_topic_set: vec!["key".into()], ..Default::default() };
        assert_eq!(grpc.status("SyncLiteSubscription", &sync), Status::ok());
    }
    grpc
}

/// Receives and acknowledges `count` messages, and asserts that each is on its first attempt.
fn consume_first_attempts(grpc: &Grpc, kind: &str, request: &ReceiveMessageRequest, count: usize) {
    let mut numbers = Vec::<usize>::new();
    let has_all = eventually(|| {
        for got in grpc.receive(request) {
            assert_eq!((system(&got).delivery_attempt(), grpc.ack(kind, &got)), (1, Code::Ok), "{kind}");
            assert!(got.user_properties.is_empty(), "{got:?}");
            numbers.push(body(&got).parse().unwrap());
        }
        numbers.len() >= count
    });
    assert!(has_all && (kind == "NORMAL" || numbers.is_sorted()), "{kind}: {numbers:?}");
    numbers.sort();
    assert_eq!(numbers, Vec::from_iter(0..count), "{kind}");
}

#[test]
fn a_repeated_attempt_id_brings_back_the_messages_of_a_lost_response() {
    let server = Server::start("receiving-lost", &settings(HOUR_MS));
    fill(&server, 0, 3);
    for kind in KINDS {
        let grpc = member(&server, kind);
        let request = ReceiveMessageRequest { attempt_id: Some("repeated".into()), ..ask_renewed(kind, kind) };
        // The gateway cannot tell a response that is ignored from one that came too late.
        grpc.receive_all(&request, 3);
        consume_first_attempts(&grpc, kind, &request, 3);
    }
    assert!(eventually(|| renewed(&server) == 0));
}

#[test]
fn a_response_that_is_lost_with_its_connection_costs_no_attempt() {
    let server = Server::start("receiving-broken", &settings(12_000));
    fill(&server, 0, 1);
    let (kind, relay) = ("NORMAL", Relay::to(port_of(&server)));
    let grpc = member(&server, kind);
    let broken = grpc.again_at(relay.address);
    let _stream = broken.telemetry(subscribing(ClientType::PushConsumer, kind, kind));
    relay.lose_responses();
    let _call = wait(broken.0.start("ReceiveMessage", &ask_renewed(kind, kind))).unwrap();
    assert!(eventually(|| renewed(&server) == 1));
    drop(relay);
    consume_first_attempts(&grpc, kind, &ask(kind, kind), 1);
}

#[test]
fn the_prefetched_messages_of_a_dead_push_consumer_cost_no_attempt() {
    let server = Server::start("receiving-dead", &settings(HOUR_MS));
    fill(&server, 0, 30);
    for kind in KINDS {
        let dying = member(&server, kind);
        let client_type = if kind == "LITE" { ClientType::LitePushConsumer } else { ClientType::PushConsumer };
        let _stream = dying.telemetry(subscribing(client_type, kind, kind));
        dying.receive_all(&ask_renewed(kind, kind), 30);
    }
    for (kind, heir) in KINDS.map(|kind| (kind, member(&server, kind))) {
        consume_first_attempts(&heir, kind, &ask(kind, kind), 30);
    }
}

#[test]
fn a_message_that_ends_a_second_consumer_has_had_an_attempt() {
    let server = Server::start("receiving-poison", &settings(HOUR_MS));
    fill(&server, 1, 1);
    let rounds = [1, 1, 2].map(|attempt| (attempt, KINDS.map(|kind| (kind, member(&server, kind)))));
    for (attempt, members) in rounds {
        for (kind, grpc) in members {
            let got = grpc.receive_all(&ask_renewed(kind, kind), 1).remove(0);
            assert_eq!(system(&got).delivery_attempt(), attempt, "{kind}");
            grpc.terminate();
        }
    }
}

#[test]
fn a_waiting_receive_gets_its_response_when_its_client_or_the_broker_ends() {
    let mut server = Server::start("receiving-ended", &settings(HOUR_MS));
    fill(&server, 0, 0);
    let kind = "NORMAL";
    for stops_broker in [false, true] {
        let grpc = member(&server, kind);
        let request = ReceiveMessageRequest { long_polling_timeout: None, ..ask(kind, kind) };
        let call = wait(grpc.0.start("ReceiveMessage", &request)).unwrap();
        server.client().await_polling(kind, kind, -1, 1);
        if stops_broker {
            assert!(server.stop().success());
        } else {
            grpc.terminate();
        }
        assert_eq!(wait(read_delivery(call)).0.code(), Code::MessageNotFound);
    }
}

/// Returns once the broker has redelivered every message that is due within `ms`.
fn outlast(server: &Server, ms: i64) {
    let (grpc, request) = (Grpc::connect(server), ask("witness", "NORMAL"));
    grpc.receive_all(&ReceiveMessageRequest { invisible_duration: Some(Duration::of_ms(ms)), ..request.clone() }, 1);
    grpc.receive_all(&request, 1);
}

#[test]
fn a_push_consumer_keeps_its_messages_over_a_clean_restart() {
    const INVISIBLE_MS: i64 = 12_000;
    let (mut server, clock) = clock::start("receiving-restart", &settings(INVISIBLE_MS));
    fill(&server, 1, 1);
    let held: [(_, _, Message); 3] = KINDS.map(|kind| {
        let holder = member(&server, kind);
        let job = holder.receive_all(&ask_renewed(kind, kind), 1).remove(0);
        (kind, holder, job)
    });
    assert!(server.stop().success());
    clock.elapse(120).unwrap();
    server.start_stopped();
    assert_eq!(renewed(&server), held.len());
    outlast(&server, INVISIBLE_MS + 2000);
    assert_eq!(renewed(&server), held.len());
    for (kind, holder, job) in held {
        assert_eq!(member(&server, kind).receive(&ask(kind, kind)), [], "{kind}");
        assert_eq!(holder.again_at(port_of(&server)).ack(kind, &job), Code::Ok, "{kind}");
    }
    assert_eq!(renewed(&server), 0);
}
