//! A first gRPC send creates its topic. `mod.rs` describes the helpers from `use super::*`.
use super::*;
use crate::common::group::Group;
use crate::common::routes::{brokers_of, master, name_server, routed};
use crate::common::security::{add_user, secured};
use crate::common::test_dir;
use uringmq_kit::free_port;
use uringmq_proto::codes::{request, response::SUCCESS};
use uringmq_proto::names::AUTO_CREATE_TOPIC;

fn of_type(topic: &str, kind: MessageType) -> Message {
    message(topic, "x", |s| match kind {
        MessageType::Fifo => s.message_group = Some("order-7".into()),
        MessageType::Delay => s.delivery_timestamp = Some(Timestamp::of_ms(now_ms())),
        MessageType::Lite => s.lite_topic = Some("a".into()),
        MessageType::Priority => s.priority = Some(1),
        _ => s.set_message_type(kind),
    })
}

fn status_of(grpc: &Grpc, message: &Message) -> Status {
    grpc.try_send(message).unwrap().status.unwrap()
}

fn accepted_types(grpc: &Grpc, topic: &str) -> Vec<MessageType> {
    grpc.route(topic).message_queues[0].accept_message_types().collect()
}

#[test]
fn a_first_send_creates_a_topic_of_its_type() {
    use MessageType::*;
    let (server, grpc) = serve("grpc-new-topics", "enableLmq=true\nenableMultiDispatch=true", &[]);
    for kind in [Normal, Fifo, Delay, Transaction, Lite, Priority] {
        let topic = format!("{kind:?}");
        assert!(accepted_types(&grpc, &topic).contains(&kind));
        grpc.send(&of_type(&topic, kind));
        assert_eq!((accepted_types(&grpc, &topic), grpc.route(&topic).message_queues.len()), (vec![kind], 4));
    }
    assert_eq!(status_of(&grpc, &of_type("Fifo", Normal)).code(), Code::MessagePropertyConflictWithType);
    grpc.receive_all(&ask("g", "Fifo"), 1);

    // A send by the cached route of a deleted topic must not create it without a type.
    for (topic, kind) in [("Fifo", Fifo), ("Normal", Delay)] {
        server.client().delete_topic(topic);
        assert!(eventually(|| status_of(&grpc, &of_type(topic, kind)).is_ok()));
        assert_eq!(accepted_types(&grpc, topic), [kind]);
    }

    // An earlier Java client would fail on a route with a type that it does not know.
    let mut java = connect_as(&server, "JAVA");
    for (version, count) in [("5.0.8", 4), ("5.2.2", 6)] {
        java.0.set(header::VERSION, version).unwrap();
        assert_eq!(accepted_types(&java, "new").len(), count, "{version}");
    }
}

#[test]
fn only_a_valid_send_creates_a_topic() {
    let (server, grpc) = serve("grpc-no-new-topic", "", &[]);
    let mut admin = server.client();
    assert_eq!(grpc.route("t").message_queues.len(), 4);
    let (_, reply) = Grpc::connect(&server).telemetry(subscribing(ClientType::PushConsumer, "g", "t"));
    assert!(reply.status.unwrap().is_ok());
    // The broker must know a producer by its first half message, to send it the checks.
    let _stream = grpc.telemetry(publishing("t"));
    assert!(eventually(
        || admin.call(request::GET_PRODUCER_CONNECTION_LIST, &[("producerGroup", "t")], b"").code == SUCCESS
    ));
    assert_eq!(grpc.try_receive(&ask("g", "t")).0.code(), Code::TopicNotFound);
    let plain = || of_type("t", MessageType::Normal);
    for (messages, code) in [
        (vec![plain(), message("t", "", |_| {})], Code::MessageBodyEmpty),
        (vec![plain(), of_type("t", MessageType::Fifo)], Code::MessagePropertyConflictWithType),
        (vec![of_type("t", MessageType::Lite)], Code::Unsupported),
        (vec![of_type("%DLQ%g", MessageType::Normal)], Code::TopicNotFound),
    ] {
        assert_eq!(grpc.status("SendMessage", &SendMessageRequest { messages }).code(), code);
    }
    admin.update_config("autoCreateTopicEnable=false");
    assert!(eventually(|| grpc.route("t").status.unwrap().code() == Code::TopicNotFound));
    assert_eq!(status_of(&grpc, &plain()).code(), Code::TopicNotFound);
    assert!(!admin.has_topic("t") && !admin.has_topic("%DLQ%g"));
}

#[test]
fn a_new_topic_needs_the_right_to_send_and_counts_against_the_limit() {
    let (server, mut root) = secured("grpc-new-topic-rights", ON);
    add_user(&mut root, "alice", &["Topic:mine* Pub", "Topic:read Sub"]);
    let alice = guards::signing(&server, "alice", "alice-s3cret");
    alice.await_route_of_new_topic("mine");
    alice.send(&of_type("mine", MessageType::Fifo));
    for topic in ["read", "other"] {
        assert_eq!(status_of(&alice, &of_type(topic, MessageType::Normal)).code(), Code::Unauthorized);
    }
    let topics = root.json(request::GET_ALL_TOPIC_CONFIG, &[])["topicConfigTable"].as_object().unwrap().len();
    root.update_config(&format!("maxTopics={topics}"));
    let refusal = status_of(&alice, &of_type("mine-too", MessageType::Normal));
    assert!(refusal.message.contains("maxTopics"), "{refusal:?}");
    assert!(!["read", "other", "mine-too"].iter().any(|topic| root.has_topic(topic)));
}

#[test]
fn first_sends_at_two_gateways_put_a_message_group_in_one_queue() {
    let dir = test_dir("grpc-new-topic-groups");
    let names = name_server(&dir, "names", [127, 0, 0, 1], free_port()).started();
    let mut brokers = ["a", "b"].map(|name| master(&dir, name, &[names.addr.to_string()], ON).started());
    routed(&names, AUTO_CREATE_TOPIC, &["a", "b"]);
    let gateways = brokers.each_ref().map(|broker| Grpc::connect(broker));
    // The ranking puts the topics 1 and 2 on `b`, and 9 on `a`.
    for (topic, home) in [("1", 1), ("9", 0)] {
        std::thread::scope(|scope| {
            for grpc in gateways.iter().cycle().take(8) {
                scope.spawn(|| grpc.send(&of_type(topic, MessageType::Fifo)));
            }
        });
        for grpc in &gateways {
            grpc.send(&of_type(topic, MessageType::Fifo));
        }
        assert_eq!(brokers_of(&names, topic), [["a", "b"][home]]);
        let ends = [0, 1, 2, 3].map(|queue| brokers[home].client().bounds(topic, queue).1);
        assert!(ends.contains(&10), "{ends:?}");
    }

    brokers[1].client().create_topic("unused", 1);
    routed(&names, "unused", &["b"]);
    brokers[1].kill();
    routed(&names, AUTO_CREATE_TOPIC, &["a"]);
    for (topic, kind, code) in [
        ("unused", MessageType::Normal, Code::HaNotAvailable),
        ("2", MessageType::Fifo, Code::HaNotAvailable),
        ("2", MessageType::Normal, Code::Ok),
    ] {
        assert_eq!(status_of(&gateways[0], &of_type(topic, kind)).code(), code, "{topic} {kind:?}");
    }
    assert!(!brokers[0].client().has_topic("unused"));
}

#[test]
fn a_slaves_gateway_creates_and_traces_on_the_master() {
    let group = Group::synced("grpc-new-topic-slave", 2, "grpcPort=0\ntraceTopicEnable=true");
    let slave = &group.brokers[1 - group.master().0];
    let grpc = Grpc::connect(slave);
    grpc.await_route_of_new_topic("t");
    let id = grpc.send(&in_order("x")).message_id;
    assert_eq!(accepted_types(&grpc, "t"), [MessageType::Fifo]);
    traces::await_trace(group.servers[crate::common::group::NAME_SERVER].addr, &id, &["sent t success"]);
}
