//! The traces of gRPC messages, as `uringmq admin queryMsgTraceById` shows them. `mod.rs` describes the helpers from
//! `use super::*`.
use super::*;
use crate::common::security::{add_user, secured};
use crate::common::tool::run_admin;
use serde_json::{Value, json};
use uringmq_proto::names::TRACE_TOPIC;

const TRACED: &str = "traceTopicEnable=true\nrecallMessageEnable=true";

/// The kind, group and outcome of each event.
fn trace_of(namesrv: SocketAddr, id: &str) -> Vec<String> {
    let Ok(printed) = run_admin(namesrv, &format!("queryMsgTraceById -i {id} --json")).into_result() else {
        return Vec::new();
    };
    let line = |event: &Value| {
        Vec::from_iter(["event", "group", "outcome"].iter().filter_map(|name| event[name].as_str())).join(" ")
    };
    serde_json::from_str::<Vec<Value>>(&printed).unwrap().iter().map(line).collect()
}

#[track_caller]
pub(super) fn await_trace(namesrv: SocketAddr, id: &str, wanted: &[&str]) {
    assert!(eventually(|| trace_of(namesrv, id) == wanted), "{:?}, not {wanted:?}", trace_of(namesrv, id));
}

#[test]
fn a_trace_shows_the_send_and_each_delivery_with_its_outcome() {
    let (server, grpc) = serve("grpc-traces", TRACED, &["t"]);
    server.client().update_group(json!({"groupName": "once", "consumeEnable": true, "retryMaxTimes": 0}));
    let id = grpc.send(&message("t", "x", |s| s.keys = vec!["k1".into(), "k2".into()])).message_id;
    assert_eq!(grpc.ack("g", &grpc.receive_all(&ask("g", "t"), 1)[0]), Code::Ok);

    let push = connect_as(&server, "JAVA");
    let got = push.receive_all(&ask_renewed("once", "t"), 1).remove(0);
    assert!(push.change("once", &got, 0).status.unwrap().is_ok());
    // The gateway makes it a dead letter when it comes again.
    let mut admin = server.client();
    assert!(eventually(|| push.receive(&ask_renewed("once", "t")).is_empty() && admin.has_topic("%DLQ%once")));

    assert!(grpc.forward("other", &grpc.receive_all(&ask("other", "t"), 1)[0]).is_ok());
    let wanted = [
        "sent t success",
        "received g",
        "consumed g success",
        "received once",
        "consumed once failure",
        "consumed once dead letter",
        "received other",
        "consumed other dead letter",
    ];
    await_trace(server.namesrv, &id, &wanted);
}

#[test]
fn a_trace_shows_a_failed_send_the_end_of_a_transaction_and_a_recall() {
    let (server, grpc) = serve("grpc-producer-traces", TRACED, &["t:TRANSACTION", "later:DELAY"]);
    let SendResultEntry { message_id, transaction_id, .. } = grpc.send(&half("x"));
    let commit = EndTransactionRequest {
        topic: Resource::named("t"),
        message_id: message_id.clone(),
        transaction_id,
        resolution: TransactionResolution::Commit.into(),
        ..Default::default()
    };
    assert!(grpc.status("EndTransaction", &commit).is_ok());

    let later =
        grpc.send(&message("later", "x", |s| s.delivery_timestamp = Some(Timestamp::of_ms(now_ms() + 600_000))));
    let recall = RecallMessageRequest { topic: Resource::named("later"), recall_handle: later.recall_handle };
    assert!(grpc.status("RecallMessage", &recall).is_ok());

    server.client().update_config("rejectTransactionMessage=true");
    let refused = half("x");
    assert_eq!(grpc.try_send(&refused).unwrap().status.unwrap().code(), Code::Forbidden);

    await_trace(server.namesrv, &message_id, &["sent t success", "transaction ended t COMMIT_MESSAGE"]);
    await_trace(server.namesrv, &later.message_id, &["sent later success", "recalled later success"]);
    await_trace(server.namesrv, &system(&refused).message_id, &["sent t failure"]);
}

#[test]
fn a_clean_stop_stores_the_traces_of_a_user_without_rights_on_their_topic() {
    let (mut server, mut root) = secured("grpc-traces-stop", &format!("{ON}{TRACED}\nmaxMessageSize=4096"));
    add_user(&mut root, "alice", &["Topic:t Pub"]);
    let alice = guards::signing(&server, "alice", "alice-s3cret");
    alice.await_route_of_new_topic("t");
    let messages = Vec::from_iter((0..100).map(|_| message("t", "x", |_| {})));
    assert!(alice.status("SendMessage", &SendMessageRequest { messages }).is_ok());
    server.restart();
    let batches = crate::common::security::login(server.broker, "root").stored_messages(TRACE_TOPIC, 0);
    let records: usize = batches.iter().map(|batch| batch.text().matches("Pub\u{1}").count()).sum();
    assert_eq!(records, 100);
    assert!(batches.len() < 20, "{} messages", batches.len());
}

#[test]
fn nothing_is_traced_without_trace_on() {
    let (mut server, grpc) = serve("grpc-traces-off", &format!("{TRACED}\ntraceOn=false"), &["t"]);
    grpc.send(&message("t", "x", |_| {}));
    // The stop would store the trace.
    assert_eq!(server.restart().bounds(TRACE_TOPIC, 0), (0, 0));
}
