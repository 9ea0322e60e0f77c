//! The group's retry policy holds for every push consumer. Each test makes the calls of one published client, under its
//! language. The rules' tables are in the gateway's `calls/retries.rs` and `cluster/pauses.rs`.
//!
//! `mod.rs` describes the helpers `serve`, `ask`, `ask_renewed` and `in_order`.
use super::*;
use serde_json::{Value, json};
use std::io::Write;
use uringmq_gateway::client::Stream;
use uringmq_kit::{send_ext, send_field, with_fields};
use uringmq_proto::codes::request;
use uringmq_proto::receipt::Receipt;

/// What the Node.js client gives as its language.
const NODE_JS: &str = "HTTP";
const HOUR_MS: i64 = 3_600_000;
const MIB_4: usize = 4 << 20;

fn listed(next: &[i64]) -> Value {
    json!({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": next}})
}

fn put_group(server: &Server, name: &str, is_ordered: bool, retries: i32, policy: Value) {
    server.client().update_group(json!({
        "groupName": name, "consumeMessageOrderly": is_ordered, "retryMaxTimes": retries, "groupRetryPolicy": policy,
    }));
}

fn settings_in(command: TelemetryCommand) -> Settings {
    assert_eq!(command.status, Some(Status::ok()));
    let Some(Command::Settings(settings)) = command.command else { panic!("{command:?}") };
    *settings
}

/// Starts a push consumer of the topic `t`, and returns its telemetry stream and the policy that it got.
fn start(grpc: &Grpc, group: &str) -> (Stream, RetryPolicy) {
    let (stream, first) = grpc.telemetry(subscribing(ClientType::PushConsumer, group, "t"));
    (stream, settings_in(first).backoff_policy.unwrap())
}

/// Receives the next message as a push consumer, and asserts its body and its attempt.
#[track_caller]
fn expect(grpc: &Grpc, group: &str, text: &str, attempt: i32) -> Message {
    let got = grpc.receive_all(&ask_renewed(group, "t"), 1).remove(0);
    assert_eq!((body(&got), system(&got).delivery_attempt()), (text, attempt));
    got
}

/// Reports a failure as a concurrent consumer does, and returns the pause that the broker has set.
fn fail(grpc: &Grpc, group: &str, got: &Message, asked_ms: i64) -> i64 {
    let changed = grpc.change(group, got, asked_ms);
    assert_eq!(changed.status, Some(Status::ok()));
    Receipt::parse(&changed.receipt_handle).unwrap().invisible_ms
}

/// Asks for a dead letter as an ordered consumer does, once it has made the attempts that `policy` allows.
fn give_up(grpc: &Grpc, group: &str, got: &Message, policy: &RetryPolicy) {
    let request = ForwardMessageToDeadLetterQueueRequest {
        group: Resource::named(group),
        topic: got.topic.clone(),
        receipt_handle: system(got).receipt_handle().to_owned(),
        delivery_attempt: system(got).delivery_attempt(),
        max_delivery_attempts: policy.max_attempts,
        ..Default::default()
    };
    assert_eq!(grpc.status("ForwardMessageToDeadLetterQueue", &request), Status::ok());
}

/// The failed attempts of the group's only dead letter.
fn attempts_of_dead_letter(server: &Server, group: &str) -> i32 {
    let (mut client, topic) = (server.client(), format!("%DLQ%{group}"));
    let dead = client.pull_all(&topic, 0, 0, 1).remove(0);
    assert_eq!(client.bounds(&topic, 0), (0, 1));
    dead.reconsume_times
}

/// Sends FIFO messages, and waits until a single pop can get them all.
fn send_in_order(server: &Server, texts: &[&str]) {
    let (grpc, mut client) = (Grpc::connect(server), server.client());
    for text in texts {
        grpc.send(&in_order(text));
    }
    assert!(eventually(|| [0, 1].into_iter().any(|queue| client.bounds("t", queue).1 == texts.len() as i64)));
}

#[test]
fn a_concurrent_consumer_gets_the_groups_pauses_whatever_it_asks_for() {
    let (server, grpc) = serve("grpc-pauses", "", &["t"]);
    grpc.send(&message("t", "x", |_| {}));
    let node = connect_as(&server, NODE_JS);
    assert_eq!(fail(&node, "g", &expect(&node, "g", "x", 1), 0), 1000);
    assert_eq!(fail(&node, "g", &expect(&node, "g", "x", 2), 0), 5000);

    let growth = json!({"initial": 100, "max": HOUR_MS, "multiplier": 120});
    put_group(&server, "p", false, 16, json!({"type": "EXPONENTIAL", "exponentialRetryPolicy": growth}));
    let python = connect_as(&server, "PYTHON");
    assert_eq!(fail(&python, "p", &expect(&python, "p", "x", 1), 1000), 100);
    // The handle has all that is needed, so a gateway that does not renew the message decides alike.
    assert_eq!(fail(&connect_as(&server, "PYTHON"), "p", &expect(&python, "p", "x", 2), 1000), 12_000);

    let simple = grpc.receive_all(&ask("simple", "t"), 1).remove(0);
    assert_eq!(fail(&grpc, "simple", &simple, HOUR_MS), HOUR_MS);
}

#[test]
fn the_server_retries_ordered_messages_for_clients_that_cannot() {
    let (server, _) = serve("grpc-ordered-retries", "", &["t:FIFO"]);
    send_in_order(&server, &["poison", "slow", "last"]);
    for (group, language) in [("node", NODE_JS), ("go", "GO"), ("python", "PYTHON")] {
        put_group(&server, group, true, 2, listed(&[0]));
        let consumer = connect_as(&server, language);
        let (_stream, policy) = start(&consumer, group);
        assert_eq!(policy.max_attempts, 1);
        for attempt in 1..=3 {
            give_up(&consumer, group, &expect(&consumer, group, "poison", attempt), &policy);
        }
        assert_eq!(attempts_of_dead_letter(&server, group), 3);

        let slow = expect(&consumer, group, "slow", 1);
        put_group(&server, group, true, 2, listed(&[HOUR_MS]));
        consumer.assignments(group, "t");
        give_up(&consumer, group, &slow, &policy);
        assert_eq!(consumer.receive(&ask_renewed(group, "t")), [], "the queue waits for the retry");
        assert_eq!(server.client().bounds(&format!("%DLQ%{group}"), 0), (0, 1));
    }
}

#[test]
fn java_retries_ordered_messages_itself_and_gets_them_in_batches() {
    let (server, _) = serve("grpc-java-policy", "", &["t:FIFO"]);
    send_in_order(&server, &["poison", "next"]);
    put_group(&server, "j", true, 2, json!({"type": "EXPONENTIAL", "exponentialRetryPolicy": {"initial": 6000}}));
    let java = connect_as(&server, "JAVA");
    let (_stream, policy) = start(&java, "j");
    assert!(matches!(policy.strategy, Some(Strategy::ExponentialBackoff(_))), "{policy:?}");
    assert_eq!(policy.max_attempts, 3);

    let batch = java.receive(&ask_renewed("j", "t"));
    assert_eq!(batch.len(), 2);
    give_up(&java, "j", &batch[0], &policy);
    assert_eq!(attempts_of_dead_letter(&server, "j"), 3);
}

#[test]
fn a_limit_of_minus_one_allows_any_number_of_retries() {
    let (server, _) = serve("grpc-unlimited", "", &["t:FIFO"]);
    send_in_order(&server, &["x"]);
    put_group(&server, "o", true, -1, listed(&[0]));
    let node = connect_as(&server, NODE_JS);
    let (_stream, policy) = start(&node, "o");
    for attempt in 1..=20 {
        give_up(&node, "o", &expect(&node, "o", "x", attempt), &policy);
    }
    assert_eq!(start(&connect_as(&server, "JAVA"), "o").1.max_attempts, i32::MAX);
}

#[test]
fn a_raised_limit_reaches_a_running_consumer() {
    let (server, _) = serve("grpc-changed-policy", "", &["t:FIFO"]);
    send_in_order(&server, &["x"]);
    put_group(&server, "o", true, 0, listed(&[0]));
    let java = connect_as(&server, "JAVA");
    let (mut stream, old) = start(&java, "o");
    let got = expect(&java, "o", "x", 1);
    put_group(&server, "o", true, 16, listed(&[0]));
    give_up(&java, "o", &got, &old);
    expect(&java, "o", "x", 2);

    java.assignments("o", "t");
    let settings = settings_in(wait(stream.next()).unwrap().unwrap());
    assert_eq!((old.max_attempts, settings.backoff_policy.unwrap().max_attempts), (1, 17));
    let Some(PubSub::Subscription(subscription)) = settings.pub_sub else { panic!("{:?}", settings.pub_sub) };
    assert_eq!((subscription.fifo, subscription.receive_batch_size), (Some(true), Some(32)));
}

#[test]
fn a_message_that_is_too_large_for_the_client_is_a_dead_letter_alone() {
    let (server, _) = serve("grpc-too-large", "", &["t:FIFO"]);
    let (fitting, large) = ("f".repeat(MIB_4 - 1000), "l".repeat(MIB_4 - 100));
    send_in_order(&server, &[&fitting, &large, "next"]);
    put_group(&server, "o", true, 2, listed(&[HOUR_MS]));
    let node = connect_as(&server, NODE_JS);
    for bytes in [fitting.len(), "next".len()] {
        let got = node.receive_all(&ask_renewed("o", "t"), 1).remove(0);
        assert_eq!((got.body.len(), node.ack("o", &got)), (bytes, Code::Ok));
    }
    assert_eq!(attempts_of_dead_letter(&server, "o"), 0);
    server.await_log("message is too large for this gRPC client");
    assert!(server.log().contains(" bytes=4194"), "{}", server.log());

    // A group that reads its own dead letters must not store the message again.
    node.await_route("%DLQ%o", 1);
    assert_eq!(node.receive(&ask("o", "%DLQ%o")), []);
    assert_eq!(server.client().bounds("%DLQ%o", 0), (0, 1));
}

#[test]
fn a_batch_is_measured_after_decompression() {
    let (server, grpc) = serve("grpc-large-compressed", "", &["t"]);
    let mut remoting = server.client();
    // 769 is 0x301: bit 0 marks a compressed body, and 0x300 is zlib.
    let ext = with_fields(send_ext("t", "0", "", "0"), &[(send_field::SYS_FLAG, "769")]);
    for bytes in [1, 2, 3, MIB_4, 5, 6] {
        let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        zlib.write_all(&vec![b'x'; bytes]).unwrap();
        remoting.ok(request::SEND_MESSAGE_V2, &ext, &zlib.finish().unwrap());
    }
    assert_eq!(grpc.receive_all(&ask("g", "t"), 6)[3].body.len(), MIB_4, "other clients get it");
    let got = connect_as(&server, NODE_JS).receive_all(&ask_renewed("node", "t"), 5);
    assert_eq!(Vec::from_iter(got.iter().map(|message| message.body.len())), [1, 2, 3, 5, 6]);
    assert_eq!(attempts_of_dead_letter(&server, "node"), 0);
}

#[test]
fn a_check_that_is_too_large_for_the_producer_does_not_end_its_stream() {
    let (server, _) =
        serve("grpc-large-check", "transactionTimeOut=100\ntransactionCheckInterval=200", &["t:TRANSACTION"]);
    let node = connect_as(&server, NODE_JS);
    let (mut stream, _) = node.telemetry(publishing("t"));
    node.send(&half(&"l".repeat(MIB_4 - 100)));
    server.await_log("gets no check");
    node.send(&half("small"));
    let asked: TelemetryCommand = wait(stream.next()).unwrap().unwrap();
    let Some(Command::RecoverOrphanedTransaction(check)) = asked.command else { panic!("not a check") };
    assert_eq!(check.message.unwrap().body.len(), "small".len());
}

#[test]
fn node_js_gets_its_settings_again_while_it_may_be_waiting_for_routes() {
    let (server, _) = serve("grpc-repeated-settings", "", &["t", "u"]);
    let topics = ["t", "u"].into_iter().filter_map(Resource::named).collect();
    let pub_sub = Some(PubSub::Publishing(Publishing { topics, ..Default::default() }));
    let node = connect_as(&server, NODE_JS);
    let (mut stream, first) = node.telemetry(Settings { pub_sub, ..Default::default() });
    node.route("u");
    assert_eq!(settings_in(wait(stream.next()).unwrap().unwrap()), settings_in(first));
}

#[test]
fn the_retry_of_an_urgent_message_precedes_lower_priorities() {
    let (server, grpc) = serve("grpc-urgent-retry", "", &["t:PRIORITY"]);
    let one = ReceiveMessageRequest { batch_size: 1, ..ask_renewed("g", "t") };
    grpc.send(&message("t", "urgent", |s| s.priority = Some(1)));
    fail(&grpc, "g", &grpc.receive_all(&one, 1)[0], 0);
    for _ in 0..3 {
        grpc.send(&message("t", "low", |s| s.priority = Some(0)));
    }
    server.client().await_end("%RETRY%g_t", 1, 1);
    assert_eq!(body(&grpc.receive_all(&one, 1)[0]), "urgent");
}
