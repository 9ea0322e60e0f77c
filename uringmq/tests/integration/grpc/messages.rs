//! Tests gRPC sends of every message type, and messages that cross between gRPC and remoting clients.
//!
//! `serve` starts a server with topics of two queues, given as `name` or `name:TYPE`, on which the group `g` has
//! already fixed its start. `ask` is a simple consumer's receive request, and `system` gives a message's system
//! properties. The closure of `message` changes the system properties.
use super::*;
use crate::common::timers::await_pending_timers;
use std::io::Write;
use uringmq_kit::{Pull, props, send_ext, send_field, with_fields};
use uringmq_proto::codes::{request, response};

#[test]
fn a_message_keeps_its_properties_and_its_id_between_the_protocols() {
    let (server, grpc) = serve("grpc-both-ways", "", &["t"]);
    let mut sent = message("t", "by gRPC", |s| {
        (s.tag, s.keys, s.born_host) = (Some("täg".into()), vec!["k1".into(), "k2".into()], "producer".into());
        (s.born_timestamp, s.trace_context) = (Some(Timestamp::of_ms(1_700_000_000_123)), Some("00-ab".into()));
    });
    sent.user_properties.insert("colour".into(), "grün".into());
    let entry = grpc.send(&sent);
    let got = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    let (s, id) = (system(&got), &system(&sent).message_id);
    assert_eq!((&entry.message_id, &s.message_id, entry.offset, s.queue_offset), (id, id, 0, Some(0)));
    assert_eq!(
        (&got.user_properties, body(&got), s.tag(), &s.keys),
        (&sent.user_properties, "by gRPC", "täg", &system(&sent).keys)
    );
    assert_eq!(
        (&*s.born_host, s.trace_context(), &s.born_timestamp),
        ("producer", "00-ab", &system(&sent).born_timestamp)
    );
    assert_eq!(
        (s.message_type(), s.delivery_attempt, s.body_encoding()),
        (MessageType::Normal, Some(1), Encoding::Identity)
    );

    let mut remoting = server.client();
    let pulled = remoting.pull(&Pull::at("t", s.queue_id, 0)).messages.remove(0);
    let seen = ["UNIQ_KEY", "TAGS", "KEYS", "colour"].map(|name| pulled.prop(name).unwrap());
    assert_eq!(
        (seen, &*pulled.body, pulled.born_timestamp_ms),
        ([id, "täg", "k1 k2", "grün"], &b"by gRPC"[..], 1_700_000_000_123)
    );

    remoting.send("t", 0, &props(&[("UNIQ_KEY", "AB12"), ("TAGS", "x"), ("KEYS", "a b"), ("size", "9")]), b"abc");
    let got = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    let s = system(&got);
    assert_eq!((&*s.message_id, s.tag(), s.keys.join("|"), body(&got)), ("AB12", "x", "a|b".to_owned(), "abc"));
    assert_eq!(got.user_properties, [("size".to_owned(), "9".to_owned())].into());
    let digest = |kind: DigestType, checksum: &str| Some(Digest { kind: kind.into(), checksum: checksum.into() });
    assert_eq!(s.body_digest, digest(DigestType::Crc32, "352441C2"));
    let mut go = Grpc::connect(&server);
    go.0.set(header::LANGUAGE, "GO").unwrap();
    let got = go.receive_all(&ask("other", "t"), 2).into_iter().find(|got| body(got) == "abc").unwrap();
    assert_eq!(system(&got).body_digest, digest(DigestType::Md5, "900150983CD24FB0D6963F7D28E17F72"));
}

#[test]
fn a_compressed_body_is_readable_by_the_other_protocol() {
    let (server, grpc) = serve("grpc-compressed", "maxMessageSize=100000", &["t"]);
    let (text, mut remoting) = ("abc".repeat(10_000), server.client());
    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), Default::default());
    zlib.write_all(text.as_bytes()).unwrap();
    // 769 is 0x301: bit 0 marks a compressed body, and 0x300 is zlib.
    let ext = with_fields(send_ext("t", "0", "", "0"), &[(send_field::SYS_FLAG, "769")]);
    remoting.ok(request::SEND_MESSAGE_V2, &ext, &zlib.finish().unwrap());
    let got = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    assert_eq!((body(&got), system(&got).body_encoding()), (&*text, Encoding::Identity));

    let gzipped = |text: &str| {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), Default::default());
        gzip.write_all(text.as_bytes()).unwrap();
        Message { body: gzip.finish().unwrap().into(), ..message("t", "", |s| s.set_body_encoding(Encoding::Gzip)) }
    };
    let offset = grpc.send(&gzipped(&text)).offset;
    let queue = system(&grpc.receive_all(&ask("g", "t"), 1)[0]).queue_id;
    let pulled = remoting.pull(&Pull::at("t", queue, offset)).messages.remove(0);
    assert_eq!((pulled.body, pulled.sys_flag & 1), (text.clone().into_bytes(), 0));
    assert_eq!(grpc.try_send(&gzipped(&text.repeat(4))).unwrap().status.unwrap().code(), Code::MessageBodyTooLarge);
    let batch =
        |count| grpc.status("SendMessage", &SendMessageRequest { messages: vec![gzipped(&text); count] }).code();
    assert_eq!((batch(3), batch(30)), (Code::Ok, Code::MessageBodyTooLarge));
}

#[test]
fn an_invalid_message_is_refused_by_its_code_and_nothing_of_its_request_is_stored() {
    let (server, grpc) = serve("grpc-invalid", "maxMessageSize=2048\nautoCreateTopicEnable=false", &["t"]);
    let with = |change: fn(&mut SystemProperties)| message("t", "x", change);
    let user = |key: &str, value: &str| Message {
        user_properties: [(key.to_owned(), value.to_owned())].into(),
        ..with(|_| {})
    };
    let cases = [
        (with(|s| s.message_id.clear()), Code::IllegalMessageId, "message_id"),
        (with(|s| s.message_id = "a\u{2}REAL_TOPIC\u{1}b".into()), Code::IllegalMessageId, "control character"),
        (with(|s| s.born_host = "a\u{2}DELAY\u{1}3".into()), Code::BadRequest, "born_host"),
        (with(|s| s.tag = Some("a|b".into())), Code::IllegalMessageTag, "'|'"),
        (with(|s| s.keys = vec![" ".into()]), Code::IllegalMessageKey, "blank"),
        (with(|s| s.message_group = Some("g".repeat(64))), Code::IllegalMessageGroup, "limit 63"),
        (with(|s| s.message_group = Some("g".into())), Code::MessagePropertyConflictWithType, "takes no FIFO"),
        (with(|s| s.lite_topic = Some("a b".into())), Code::IllegalLiteTopic, "1 to 64"),
        (with(|s| s.priority = Some(-1)), Code::BadRequest, "priority"),
        (
            with(|s| s.delivery_timestamp = Some(Timestamp { seconds: i64::MAX, nanos: 0 })),
            Code::IllegalDeliveryTime,
            "timerMaxDelaySec",
        ),
        (with(|s| s.set_body_encoding(Encoding::Gzip)), Code::MessageCorrupted, "gzip"),
        (user("__STARTDELIVERTIME", "soon"), Code::IllegalDeliveryTime, "not a Unix time"),
        (user("__STARTDELIVERTIME", "9000000000000"), Code::IllegalDeliveryTime, "timerMaxDelaySec"),
        (user("DELAY", "3"), Code::IllegalMessagePropertyKey, "used by system"),
        (user("TIMER_DELAY_SEC", "3"), Code::IllegalMessagePropertyKey, "used by system"),
        (user("TIMER_DELAY_MS", "3"), Code::IllegalMessagePropertyKey, "used by system"),
        (user("TIMER_DELIVER_MS", "3"), Code::IllegalMessagePropertyKey, "used by system"),
        (user("TAGS", "x"), Code::IllegalMessagePropertyKey, "TAGS"),
        (user("k", "a\u{2}b"), Code::IllegalMessagePropertyKey, "control character"),
        (user("k", &"v".repeat(16_384)), Code::MessagePropertiesTooLarge, "limit 16384"),
        (message("t", "", |_| {}), Code::MessageBodyEmpty, "empty"),
        (message("t", &"x".repeat(2049), |_| {}), Code::MessageBodyTooLarge, "2048 bytes"),
        (message("t", &"x".repeat(1 << 20), |_| {}), Code::MessageBodyTooLarge, "2048 bytes"),
        (message("other", "x", |_| {}), Code::MessageCorrupted, "same topic"),
    ];
    for (bad, code, words) in cases {
        let status = grpc.status("SendMessage", &SendMessageRequest { messages: vec![with(|_| {}), bad] });
        assert!(status.code() == code && status.message.contains(words), "{code:?} {words}: {status:?}");
    }
    for (topic, code) in [("missing", Code::TopicNotFound), ("a b", Code::IllegalTopic), ("TBW102", Code::IllegalTopic)]
    {
        assert_eq!(grpc.try_send(&message(topic, "x", |_| {})).unwrap().status.unwrap().code(), code, "{topic}");
    }
    let many = SendMessageRequest { messages: vec![Message::default(); 1025] };
    assert_eq!(grpc.status("SendMessage", &many).code(), Code::PayloadTooLarge);

    let both: SendMessageResponse =
        grpc.call("SendMessage", &SendMessageRequest { messages: vec![with(|_| {}), with(|_| {})] });
    assert!(both.status.unwrap().is_ok() && both.entries.len() == 2);
    grpc.receive_all(&ask("g", "t"), 2);
    assert_eq!([0, 1].map(|queue| server.client().bounds("t", queue).1), [1, 1]);
}

#[test]
fn a_delayed_message_comes_at_its_time_unless_it_is_recalled() {
    let (_server, grpc) = serve("grpc-delay", "recallMessageEnable=true", &["t:DELAY"]);
    let at = |text, ms| message("t", text, |s| s.delivery_timestamp = Some(Timestamp::of_ms(ms)));
    let due_ms = now_ms() + 2000;
    grpc.send(&at("kept", due_ms));
    let recalled = grpc.send(&at("recalled", due_ms + 600_000));
    let request = RecallMessageRequest { topic: Resource::named("t"), recall_handle: recalled.recall_handle };
    let response: RecallMessageResponse = grpc.call("RecallMessage", &request);
    assert_eq!((response.status.unwrap().code(), response.message_id), (Code::Ok, recalled.message_id));
    let got = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    // The timer wheel's precision is 1 s.
    assert!(now_ms() >= due_ms - 1000);
    let s = system(&got);
    assert_eq!(
        (body(&got), s.message_type(), s.delivery_timestamp.as_ref().map(Timestamp::ms)),
        ("kept", MessageType::Delay, Some(due_ms))
    );
}

#[test]
fn the_vendors_start_time_delays_a_message_of_either_protocol() {
    const START: &str = "__STARTDELIVERTIME";
    let mut server = Server::stopped("grpc-start-time", ON);
    let clock = server.use_clock();
    let mut remoting = server.resume();
    remoting.create_topic("t", 1);
    let grpc = Grpc::connect(&server);
    grpc.await_route("t", 1);
    let due_ms = now_ms() + 600_000;
    let due = due_ms.to_string();
    for (text, date) in [("by gRPC", &*due), ("past", "1")] {
        grpc.send(&Message { user_properties: [(START.into(), date.into())].into(), ..message("t", text, |_| {}) });
    }
    let dated = props(&[(START, &due)]);
    remoting.sent("t", 0, &dated, b"by remoting");
    assert_eq!(remoting.send_batch("t", 0, &[(b"x", &dated)]).code, response::MESSAGE_ILLEGAL);
    assert_eq!(remoting.send("t", 0, &props(&[(START, "soon")]), b"x").code, response::MESSAGE_ILLEGAL);
    await_pending_timers(&mut remoting, "t", 2);
    let past = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    assert_eq!((body(&past), grpc.ack("g", &past)), ("past", Code::Ok));

    clock.elapse(600).unwrap();
    for got in Grpc::connect(&server).receive_all(&ask("g", "t"), 2) {
        let date = system(&got).delivery_timestamp.as_ref().map(Timestamp::ms);
        assert_eq!((date, &got.user_properties[START]), (Some(due_ms), &due), "{}", body(&got));
    }
}

fn end(grpc: &Grpc, id: &str, resolution: TransactionResolution, source: TransactionSource) -> Code {
    let (transaction_id, resolution, source) = (id.to_owned(), resolution.into(), source.into());
    let request =
        EndTransactionRequest { topic: Resource::named("t"), transaction_id, resolution, source, ..Default::default() };
    grpc.status("EndTransaction", &request).code()
}

#[test]
fn a_transaction_can_be_ended_after_a_restart() {
    let (mut server, grpc) = serve("grpc-transaction", "transactionTimeOut=3600000", &["t:TRANSACTION"]);
    let [rolled_back, committed] = ["rolled back", "committed"].map(|text| grpc.send(&half(text)).transaction_id);
    server.kill_and_start();
    let grpc = Grpc::connect(&server);
    grpc.await_route("t", 2);
    assert_eq!(
        end(&grpc, "01AB", TransactionResolution::Commit, TransactionSource::Client),
        Code::InvalidTransactionId
    );
    assert_eq!(end(&grpc, &rolled_back, TransactionResolution::Rollback, TransactionSource::Client), Code::Ok);
    assert_eq!(end(&grpc, &committed, TransactionResolution::Commit, TransactionSource::Client), Code::Ok);
    assert_eq!(body(&grpc.receive_all(&ask("g", "t"), 1)[0]), "committed");
}

#[test]
fn an_open_transaction_is_checked_even_if_the_settings_lack_its_topic() {
    let (server, _) =
        serve("grpc-check", "transactionTimeOut=500\ntransactionCheckInterval=1000", &["t:TRANSACTION", "other"]);
    let grpc = Grpc::connect(&server);
    let (mut stream, _) = grpc.telemetry(publishing("other"));
    let sent = grpc.send(&half("open"));
    let asked: TelemetryCommand = wait(stream.next()).unwrap().unwrap();
    let Some(Command::RecoverOrphanedTransaction(check)) = asked.command else { panic!("{asked:?}") };
    let shown = check.message.as_ref().unwrap();
    assert_eq!(
        (&shown.topic, body(shown), &system(shown).message_id),
        (&Resource::named("t"), "open", &sent.message_id)
    );
    assert_eq!(
        end(&grpc, &check.transaction_id, TransactionResolution::Commit, TransactionSource::ServerCheck),
        Code::Ok
    );
    assert_eq!(body(&grpc.receive_all(&ask("g", "t"), 1)[0]), "open");
}

#[test]
fn the_higher_priority_comes_first() {
    let (_server, grpc) = serve("grpc-priority", "", &["t:PRIORITY"]);
    for priority in [0, 7] {
        grpc.send(&message("t", "x", |s| s.priority = Some(priority)));
    }
    // Receiving both messages with another group ensures that they are in their queues.
    grpc.receive_all(&ask("g", "t"), 2);
    let one = ReceiveMessageRequest { batch_size: 1, ..ask("late", "t") };
    assert_eq!([(); 2].map(|()| system(&grpc.receive_all(&one, 1)[0]).priority), [Some(7), Some(0)]);
}

#[test]
fn a_lite_message_is_refused_where_it_would_never_be_delivered() {
    let (_server, grpc) = serve("grpc-lite-off", "", &["t:LITE"]);
    let status = grpc.try_send(&message("t", "x", |s| s.lite_topic = Some("a".into()))).unwrap().status.unwrap();
    assert!(status.code() == Code::Unsupported && status.message.contains("enableLmq"), "{status:?}");
}

#[test]
fn a_lite_consumer_gets_only_the_lite_topics_that_it_has_subscribed() {
    let server = Server::start("grpc-lite", &format!("{ON}enableLmq=true\nenableMultiDispatch=true"));
    let (grpc, mut admin) = (Grpc::connect(&server), server.client());
    admin.create_topic_with("t", "2", "+message.type=LITE");
    admin.bind_group("lite", "t", &[]);
    grpc.await_route("t", 2);
    let refused = grpc.telemetry(subscribing(ClientType::PushConsumer, "lite", "t")).1;
    assert_eq!(refused.status.unwrap().code(), Code::IllegalConsumerGroup);
    let (_stream, first) = grpc.telemetry(subscribing(ClientType::LitePushConsumer, "lite", "t"));
    assert!(first.status.unwrap().is_ok());
    let sync = SyncLiteSubscriptionRequest {
        topic: Resource::named("t"),
        group: Resource::named("lite"),
        lite_topic_set: vec!["b".into()],
        ..Default::default()
    };
    assert_eq!(grpc.status("SyncLiteSubscription", &sync), Status::ok());
    let one = ReceiveMessageRequest { batch_size: 1, auto_renew: true, ..ask("lite", "t") };
    for (offset, text) in ["b0", "b1"].into_iter().enumerate() {
        for (lite, text) in [("a", "other"), ("b", text)] {
            grpc.send(&message("t", text, |s| s.lite_topic = Some(lite.into())));
        }
        let got = grpc.receive_all(&one, 1).remove(0);
        assert_eq!(
            (body(&got), system(&got).lite_topic(), system(&got).queue_offset),
            (text, "b", Some(offset as i64))
        );
        assert_eq!(grpc.ack("lite", &got), Code::Ok);
    }
}
