//! Receiving: filters, order, retries, dead letters, and the renewal of receipt handles.
//!
//! `serve` starts a server with topics of two queues, given as `name` or `name:TYPE`, on which the group `g` has
//! already fixed its start. `ask` is a simple consumer's receive request, and `system` gives a message's system
//! properties. `ask_renewed` is the request of a push consumer, whose invisible time the gateway renews. `grpc.change`
//! sets a new invisible time in ms, and `grpc.forward` makes a dead letter.
use super::*;
use crate::common::tiering;
use serde_json::{Value, json};
use uringmq_proto::codes::{request, response};

#[test]
fn settings_come_back_with_the_groups_order_and_retry_policy() {
    let (server, grpc) = serve("grpc-settings", "maxMessageSize=5000", &["t"]);
    // This client has called `ReceiveMessage`, so the gateway knows its type although it sent no settings.
    assert_eq!(grpc.status("Heartbeat", &HeartbeatRequest::default()), Status::ok());
    let connections = || server.client().call(request::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", "g")], b"");
    assert!(eventually(|| connections().code == response::SUCCESS));
    let grpc = Grpc::connect(&server);
    assert_eq!(grpc.status("Heartbeat", &HeartbeatRequest::default()).code(), Code::UnrecognizedClientType);
    let policy = json!({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [100, 2500]}});
    server.client().update_group(
        json!({"groupName": "o", "consumeMessageOrderly": true, "retryMaxTimes": 4, "groupRetryPolicy": policy}),
    );
    let (_stream, first) = grpc.telemetry(subscribing(ClientType::PushConsumer, "o", "t"));
    let Some(Command::Settings(settings)) = first.command else { panic!("{first:?}") };
    let next = vec![Duration::of_ms(100), Duration { seconds: 2, nanos: 500_000_000 }];
    let wanted =
        RetryPolicy { max_attempts: 5, strategy: Some(Strategy::CustomizedBackoff(CustomizedBackoff { next })) };
    assert_eq!(settings.backoff_policy, Some(wanted));
    assert!(matches!(settings.pub_sub, Some(PubSub::Subscription(Subscription { fifo: Some(true), .. }))));
    assert_eq!(grpc.status("Heartbeat", &HeartbeatRequest::default()), Status::ok());

    assert_eq!(Vec::from_iter(grpc.assignments("o", "t").iter().map(|queue| queue.id)), [0, 1]);

    let members = || server.client().call(request::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", "o")], b"");
    assert!(eventually(|| members().code == response::SUCCESS));
    let member = &serde_json::from_slice::<Value>(&members().body).unwrap()["connectionSet"][0];
    assert!(
        member["language"] == "RUST" && member["clientAddr"].as_str().unwrap().starts_with("127.0.0.1:"),
        "{member}"
    );
    let info = server.client().ok(
        request::GET_CONSUMER_RUNNING_INFO,
        &[("consumerGroup", "o"), ("clientId", member["clientId"].as_str().unwrap())],
        b"",
    );
    let info: Value = serde_json::from_slice(&info.body).unwrap();
    assert_eq!(info["subscriptionSet"][0]["topic"], "t");
    // `mqadmin consumerStatus` parses these two.
    assert_eq!(info["properties"]["PROP_CONSUME_TYPE"], "CONSUME_PASSIVELY");
    let started_ms: i64 = info["properties"]["PROP_CONSUMER_START_TIMESTAMP"].as_str().unwrap().parse().unwrap();
    assert!((1..=now_ms()).contains(&started_ms));
    grpc.terminate();
    assert!(eventually(|| members().code == response::CONSUMER_NOT_ONLINE));

    let Some(Command::Settings(settings)) = Grpc::connect(&server).telemetry(publishing("t")).1.command else {
        panic!()
    };
    assert!(matches!(
        settings.pub_sub,
        Some(PubSub::Publishing(Publishing { max_body_size: 5000, validate_message_type: true, .. }))
    ));
}

#[test]
fn tags_are_compared_as_text_and_sql_by_the_broker() {
    let (_server, grpc) = serve("grpc-filters", "", &["t"]);
    let filtered = |group, kind: FilterType, text: &str| ReceiveMessageRequest {
        filter_expression: Some(FilterExpression { kind: kind.into(), expression: text.into() }),
        ..ask(group, "t")
    };
    // "Aa" and "BB" have the same hash.
    for (tag, size) in [("BB", "1"), ("BB", "1"), ("Aa", "2"), ("c", "3")] {
        let user_properties = [("size".to_owned(), size.to_owned())].into();
        grpc.send(&Message { user_properties, ..message("t", size, |s| s.tag = Some(tag.into())) });
    }
    grpc.receive_all(&ask("g", "t"), 4);
    assert_eq!(body(&grpc.receive_all(&filtered("tags", FilterType::Tag, "Aa || z"), 1)[0]), "2");
    assert_eq!(body(&grpc.receive_all(&filtered("sql", FilterType::Sql, "size > 2"), 1)[0]), "3");
    for bad in [filtered("sql", FilterType::Sql, "size >"), filtered("tags", FilterType::Tag, "||")] {
        assert_eq!(grpc.try_receive(&bad).0.code(), Code::IllegalFilterExpression);
    }
}

#[test]
fn a_message_that_has_used_up_its_attempts_is_a_dead_letter() {
    let (server, grpc) = serve("grpc-retry", "", &["t"]);
    server.client().update_group(json!({"groupName": "twice", "retryMaxTimes": 1}));
    let id = grpc.send(&message("t", "poison", |_| {})).message_id;
    // The pause that a push consumer asks for after the last attempt is skipped.
    for (attempt, pause_ms) in [(1, 100), (2, 3_600_000)] {
        let got = grpc.receive_all(&ask_renewed("twice", "t"), 1).remove(0);
        assert_eq!((system(&got).delivery_attempt(), &got.topic), (attempt, &Resource::named("t")));
        assert!(grpc.change("twice", &got, pause_ms).status.unwrap().is_ok());
    }
    assert!(eventually(|| {
        assert!(grpc.receive(&ask("twice", "t")).is_empty());
        !grpc.route("%DLQ%twice").message_queues.is_empty()
    }));
    // A group that reads the dead-letter topic gets the message, even if it allows no retries.
    server.client().update_group(json!({"groupName": "reader", "retryMaxTimes": 0}));
    let dead = grpc.receive_all(&ask("reader", "%DLQ%twice"), 1).remove(0);
    assert_eq!(system(&dead).dead_letter_queue, Some(DeadLetterQueue { topic: "t".into(), message_id: id }));
    assert_eq!(system(&dead).delivery_attempt(), 3, "after two failures");
    let failures = server.client().ok(
        request::VIEW_BROKER_STATS_DATA,
        &[("statsName", "SNDBCK_PUT_NUMS"), ("statsKey", "t@twice")],
        b"",
    );
    assert_eq!(serde_json::from_slice::<Value>(&failures.body).unwrap()["statsDay"]["sum"], 2);
}

#[test]
fn an_ordered_group_gets_no_further_message_until_it_has_settled_the_last() {
    let (server, grpc) = serve("grpc-fifo", "", &["t:FIFO"]);
    server.client().update_group(json!({"groupName": "o", "consumeMessageOrderly": true}));
    for text in ["0", "1", "2"] {
        grpc.send(&in_order(text));
    }
    let one = ReceiveMessageRequest { batch_size: 1, ..ask("o", "t") };
    let first = grpc.receive_all(&one, 1).remove(0);
    assert_eq!((body(&first), system(&first).message_group(), grpc.receive(&one).len()), ("0", "order-7", 0));
    assert!(grpc.change("o", &first, 0).status.unwrap().is_ok());
    let again = grpc.receive_all(&one, 1).remove(0);
    assert_eq!((body(&again), system(&again).delivery_attempt()), ("0", 2));
    assert_eq!(grpc.forward("o", &again), Status::ok());
    for text in ["1", "2"] {
        let got = grpc.receive_all(&one, 1).remove(0);
        assert_eq!((body(&got), grpc.ack("o", &got)), (text, Code::Ok));
    }
    let dead = server.client().pull_all("%DLQ%o", 0, 0, 1).remove(0);
    assert_eq!((dead.body, dead.reconsume_times), (b"0".to_vec(), 2));
}

#[test]
fn acknowledgements_that_arrive_together_settle_their_own_messages_only() {
    let (_server, grpc) = serve("grpc-batch-ack", "", &["t"]);
    (0..20).for_each(|nth| drop(grpc.send(&message("t", &nth.to_string(), |_| {}))));
    grpc.receive_all(&ask("g", "t"), 20);
    let brief = ReceiveMessageRequest { invisible_duration: Some(Duration::of_ms(5000)), ..ask("acks", "t") };
    // In the second round, the messages come from the retry topic.
    for (count, kept) in [(20, &["7", "12", "19"][..]), (3, &["12"])] {
        let entry = |got: &Message| AckMessageEntry {
            receipt_handle: system(got).receipt_handle().to_owned(),
            ..Default::default()
        };
        let entries =
            grpc.receive_all(&brief, count).iter().filter(|got| !kept.contains(&body(got))).map(entry).collect();
        let request = AckMessageRequest { group: Resource::named("acks"), topic: Resource::named("t"), entries };
        let response: AckMessageResponse = grpc.call("AckMessage", &request);
        assert_eq!((response.status, response.entries.len()), (Some(Status::ok()), count - kept.len()));
    }
    assert_eq!(body(&grpc.receive_all(&ask("acks", "t"), 1)[0]), "12");
}

#[test]
fn an_expired_or_damaged_handle_is_refused_and_echoed_in_the_response() {
    let (_server, grpc) = serve("grpc-handles", "", &["t"]);
    grpc.send(&message("t", "x", |_| {}));
    let brief = ReceiveMessageRequest { invisible_duration: Some(Duration::of_ms(0)), ..ask("g", "t") };
    let mut got = grpc.receive_all(&brief, 1).remove(0);
    for handle in [system(&got).receipt_handle().to_owned(), "1 2 3".to_owned(), "9".repeat(600)] {
        got.system_properties.as_mut().unwrap().receipt_handle = Some(handle.clone());
        let changed = grpc.change("g", &got, 1000);
        assert_eq!((changed.status.unwrap().code(), changed.receipt_handle), (Code::InvalidReceiptHandle, handle));
        assert_eq!(grpc.ack("g", &got), Code::InvalidReceiptHandle);
    }
    // The longest invisible time is 12 hours, or 43,200,000 ms.
    let endless = ReceiveMessageRequest { invisible_duration: Some(Duration::of_ms(43_200_001)), ..ask("g", "t") };
    assert_eq!(grpc.try_receive(&endless).0.code(), Code::IllegalInvisibleTime);
}

#[test]
fn the_messages_of_a_push_consumer_that_has_gone_come_back_before_their_time() {
    let (server, other) = serve("grpc-gone", "defaultInvisibleTimeMills=3600000", &["t"]);
    for says_so in [true, false] {
        let grpc = Grpc::connect(&server);
        let stream = grpc.telemetry(subscribing(ClientType::PushConsumer, "g", "t"));
        let id = other.send(&message("t", "x", |_| {})).message_id;
        grpc.receive_all(&ask_renewed("g", "t"), 1);
        if says_so {
            grpc.terminate();
        }
        drop((grpc, stream));
        let again = other.receive_all(&ask("g", "t"), 1).remove(0);
        assert_eq!((&system(&again).message_id, system(&again).delivery_attempt()), (&id, 1));
    }
}

#[test]
fn a_long_poll_gets_a_new_message_and_a_cancelled_one_gives_it_back() {
    let (server, grpc) = serve("grpc-polls", "", &["t"]);
    let held = ReceiveMessageRequest { long_polling_timeout: Some(Duration::of_ms(20_000)), ..ask("g", "t") };
    let hold = || {
        let stream = wait(grpc.0.start("ReceiveMessage", &held)).unwrap();
        server.client().await_polling("t", "g", -1, 1);
        stream
    };
    let stream = hold();
    grpc.send(&message("t", "awaited", |_| {}));
    assert_eq!(body(&wait(read_delivery(stream)).1[0]), "awaited");

    drop(hold());
    // Once this call returns, the gateway has seen the cancellation.
    grpc.route("t");
    grpc.send(&message("t", "unseen", |_| {}));
    server.client().await_polling("t", "g", -1, 0);
    let got = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    assert_eq!((body(&got), system(&got).delivery_attempt()), ("unseen", 1));
}

#[test]
fn refusals_contain_the_texts_that_programs_match() {
    let (_server, grpc) = serve("grpc-texts", "minInvisibleTimeMillsForRecv=10000", &["t"]);
    for (ms, text) in [(9_999, "the invisibleTime is too small"), (43_200_001, "the invisibleTime is too large")] {
        let request = ReceiveMessageRequest { invisible_duration: Some(Duration::of_ms(ms)), ..ask("g", "t") };
        let (status, _) = grpc.try_receive(&request);
        assert!(status.message.contains(text), "{status:?}");
    }
    grpc.send(&message("t", "x", |_| {}));
    let got = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    let expired = AckMessageEntry { receipt_handle: grpc.change("g", &got, 0).receipt_handle, ..Default::default() };
    let late = AckMessageRequest { group: Resource::named("g"), topic: got.topic, entries: vec![expired] };
    let status = grpc.status("AckMessage", &late);
    assert!(status.message.contains("INVALID_RECEIPT_HANDLE"), "{status:?}");
}

#[test]
fn only_the_failed_message_of_an_ordered_batch_comes_again_and_is_a_dead_letter() {
    let (server, grpc) = serve("grpc-fifo-batch", "", &["t:FIFO"]);
    server.client().update_group(json!({"groupName": "o", "consumeMessageOrderly": true, "retryMaxTimes": 1}));
    for text in ["0", "1", "2"] {
        drop(grpc.send(&in_order(text)));
    }
    grpc.receive_all(&ask("g", "t"), 3);
    let batch = grpc.receive_all(&ask("o", "t"), 3);
    assert_eq!([grpc.ack("o", &batch[1]), grpc.ack("o", &batch[2])], [Code::Ok; 2]);
    assert!(grpc.change("o", &batch[0], 0).status.unwrap().is_ok());
    let again = grpc.receive_all(&ask("o", "t"), 1).remove(0);
    assert_eq!((body(&again), system(&again).delivery_attempt()), ("0", 2));
    assert!(grpc.change("o", &again, 0).status.unwrap().is_ok());
    grpc.send(&in_order("3"));
    assert_eq!(body(&grpc.receive_all(&ask("o", "t"), 1)[0]), "3");
    let dead = server.client().pull_all("%DLQ%o", 0, 0, 1).remove(0);
    assert_eq!((dead.body, dead.reconsume_times), (b"0".to_vec(), 2));
    assert_eq!(server.client().bounds("%DLQ%o", 0), (0, 1));
}

#[test]
fn a_dead_letter_is_accepted_with_an_expired_handle() {
    let (server, grpc) = serve("grpc-late-forward", "", &["t:FIFO"]);
    server.client().update_group(json!({"groupName": "o", "consumeMessageOrderly": true}));
    grpc.send(&in_order("poison"));
    for group in ["g", "o"] {
        let brief = ReceiveMessageRequest { invisible_duration: Some(Duration::of_ms(0)), ..ask(group, "t") };
        let got = grpc.receive_all(&brief, 1).remove(0);
        assert_eq!((grpc.ack(group, &got), grpc.forward(group, &got)), (Code::InvalidReceiptHandle, Status::ok()));
        assert_eq!(server.client().pull_all(&format!("%DLQ%{group}"), 0, 0, 1)[0].body, b"poison");
    }
    grpc.send(&in_order("next"));
    assert_eq!(body(&grpc.receive_all(&ask("o", "t"), 1)[0]), "next");
}

#[test]
fn an_ordered_push_consumer_of_1024_queues_has_calls_left_and_reaches_every_queue() {
    let (server, grpc) = serve("grpc-many-queues", "", &[]);
    server.client().update_group(json!({"groupName": "o", "consumeMessageOrderly": true}));
    server.client().create_topic("t", 1024);
    grpc.await_route("t", 1024);
    let _stream = grpc.telemetry(subscribing(ClientType::PushConsumer, "o", "t"));
    let queues = grpc.assignments("o", "t");
    assert_eq!(queues.len(), 64);
    server.client().send("t", 1023, "", b"last");
    let poll = |queue| {
        let request =
            ReceiveMessageRequest { message_queue: Some(queue), long_polling_timeout: None, ..ask_renewed("o", "t") };
        Box::pin(read_delivery(wait(grpc.0.start("ReceiveMessage", &request)).unwrap()))
    };
    let ((_, got), _, _waiting) = wait(futures_util::future::select_all(queues.into_iter().map(poll)));
    assert_eq!((body(&got[0]), grpc.ack("o", &got[0])), ("last", Code::Ok));
    assert_eq!(grpc.status("Heartbeat", &HeartbeatRequest::default()), Status::ok());

    // All of a client's topics share one connection's streams, so more topics mean fewer assignments per topic.
    (1..32).for_each(|nth| server.client().create_topic(&format!("t{nth}"), 1));
    for topic in (1..32).map(|nth| format!("t{nth}")) {
        grpc.await_route(&topic, 1);
        grpc.receive(&ask_renewed("o", &topic));
    }
    assert_eq!(grpc.assignments("o", "t").len(), 16);
}

#[test]
fn a_consumer_that_is_behind_the_log_receives_from_the_tier() {
    let (server, _) = tiering::start("grpc", ON);
    let (mut client, grpc) = (server.client(), Grpc::connect(&server));
    client.create_topic("t", 1);
    grpc.await_route("t", 1);
    assert!(grpc.receive(&ask("g", "t")).is_empty());
    for text in ["one", "two"] {
        drop(grpc.send(&message("t", text, |_| {})));
    }
    tiering::expire_log(&server);
    let received = grpc.receive_all(&ask("g", "t"), 2);
    assert_eq!(Vec::from_iter(received.iter().map(body)), ["one", "two"]);
    assert_eq!((grpc.ack("g", &received[0]), grpc.forward("g", &received[1])), (Code::Ok, Status::ok()));
    assert_eq!(client.pull_all("%DLQ%g", 0, 0, 1)[0].body, b"two");
}
