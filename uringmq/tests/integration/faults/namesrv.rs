//! Tests broker registration at the NameServer, and repeated unregistration of clients and brokers. The NameServer's
//! own crate tests the many event orderings; these tests check that the real process behaves the same way.
//!
//! The labels of `check_healthy`, such as `N01`, only tell the tests apart in failure messages. Some brokers and groups
//! are named after them.
use crate::common::{Server, Shared};
use uringmq_kit::{Client, topic_ext, wait_for};
use uringmq_proto::body::register::RegisterBrokerBody;
use uringmq_proto::body::topic::{DataVersion, TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::codes::{request, response};

static SERVER: Shared = Shared::new("faults-namesrv", "shards=2");

/// Registers a simulated broker with these topics. `counter` is the version of its table of topics.
fn register(client: &mut Client, broker: &str, id: &str, addr: &str, counter: i64, topics: &[&str]) {
    let table = topics.iter().map(|name| ((*name).to_owned(), TopicConfig::new(*name, 8))).collect();
    let body = RegisterBrokerBody {
        topic_config_serialize_wrapper: TopicConfigSerializeWrapper {
            data_version: DataVersion { counter, state_version: 0, timestamp: 7 },
            topic_config_table: table,
            ..TopicConfigSerializeWrapper::default()
        },
        ..RegisterBrokerBody::default()
    };
    let ext = [
        ("brokerName", broker),
        ("brokerAddr", addr),
        ("clusterName", "strange"),
        ("haServerAddr", "h:1"),
        ("brokerId", id),
    ];
    client.ok(request::REGISTER_BROKER, &ext, &body.encode_plain());
}

/// The route of a topic as text, `None` for "no route".
fn route(client: &mut Client, topic: &str) -> Option<String> {
    let answer = client.call(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)], b"");
    match answer.code {
        response::SUCCESS => Some(String::from_utf8(answer.body).expect("JSON")),
        response::TOPIC_NOT_EXIST => None,
        other => panic!("code {other}: {:?}", answer.remark),
    }
}

#[test]
fn closing_an_old_connection_keeps_a_newer_registration() {
    let server = SERVER.lease();
    let mut watcher = server.namesrv_client();
    for (old_id, new_id) in [("0", "0"), ("0", "1"), ("1", "0")] {
        let broker = format!("n01-{old_id}-{new_id}");
        let topic = format!("T-{broker}");
        let (mut old, mut new) = (server.namesrv_client(), server.namesrv_client());
        register(&mut old, &broker, old_id, "10.1.1.1:1", 1, &[&topic, "second"]);
        register(&mut new, &broker, new_id, "10.1.1.1:1", 2, &[&topic, "second"]);
        drop(old);
        // The NameServer handles the close before or during these queries. The route must exist throughout.
        for _ in 0..300 {
            let route = route(&mut watcher, &topic);
            assert!(route.is_some_and(|route| route.contains("10.1.1.1:1")), "{old_id} {new_id}: the route is gone");
        }
        register(&mut new, &broker, new_id, "10.1.1.1:1", 2, &[&topic, "second"]);
        assert!(route(&mut watcher, &topic).is_some());
    }
    server.check_healthy("N01");
}

#[test]
fn a_full_registration_applies_after_a_single_topic_one_with_the_same_version() {
    let server = SERVER.lease();
    let mut client = server.namesrv_client();
    register(&mut client, "n03", "0", "10.3.3.3:1", 5, &["n03-one"]);
    register(&mut client, "n03", "0", "10.3.3.3:1", 5, &["n03-one", "n03-two", "n03-three"]);
    for topic in ["n03-one", "n03-two", "n03-three"] {
        assert!(route(&mut client, topic).is_some_and(|route| route.contains("10.3.3.3:1")), "{topic}");
    }
    let mut single = server.namesrv_client();
    register(&mut single, "n03-small", "0", "10.3.3.4:1", 1, &["n03-only"]);
    assert!(route(&mut client, "n03-only").is_some_and(|route| route.contains("10.3.3.4:1")), "a broker of one topic");
    assert!(route(&mut client, "n03-none").is_none());
    server.check_healthy("N03");
}

#[test]
fn a_route_gets_added_queues_although_another_topic_is_registered_meanwhile() {
    let server = Server::start("faults-namesrv-resize", "shards=2");
    let (mut resizer, mut creator) = (server.client_with_topic("T", 1), server.client());
    // The broker sets each group's offsets in the added queues before it registers them.
    for group in (0..100).map(|n| format!("group-{n}")) {
        creator.create_group(&group);
        assert_eq!(creator.commit(&group, "T", 0, 0).code, response::SUCCESS);
    }
    let mut namesrv = server.namesrv_client();
    for queues in 2..10 {
        let resize = resizer.ask(request::UPDATE_AND_CREATE_TOPIC, 0, &topic_ext("T", &queues.to_string(), &[]), b"");
        creator.create_topic(&format!("other-{queues}"), 1);
        assert_eq!(resizer.answer_to(resize).code, response::SUCCESS);
        let wanted = format!(r#""readQueueNums":{queues}"#);
        wait_for(&wanted, || route(&mut namesrv, "T").is_some_and(|route| route.contains(&wanted)));
    }
}

#[test]
fn unregistering_twice_is_harmless() {
    let server = SERVER.lease();
    let mut client = server.client_with_topic("N05", 1);
    let leave = |client: &mut Client, id: &str, producer: Option<&str>, consumer: Option<&str>| {
        let mut ext = vec![("clientID", id)];
        ext.extend(producer.map(|group| ("producerGroup", group)));
        ext.extend(consumer.map(|group| ("consumerGroup", group)));
        client.ok(request::UNREGISTER_CLIENT, &ext, b"");
    };
    client.subscribe("n05", "N05");
    assert!(client.text(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "n05")]).contains("client-of-n05"));
    for _ in 0..2 {
        leave(&mut client, "client-of-n05", Some("p05"), Some("n05"));
        let left = client.call(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "n05")], b"");
        assert!(!String::from_utf8_lossy(&left.body).contains("client-of-n05"), "{left:?}");
    }
    for (id, producer, consumer) in [
        ("nobody", Some("nothing"), Some("nothing")),
        ("nobody", Some(""), Some("")),
        ("nobody", None, None),
        ("", None, None),
        ("client-of-n05", None, Some("")),
    ] {
        leave(&mut client, id, producer, consumer);
    }
    // An unregistered client can register again.
    client.subscribe("n05", "N05");
    assert!(client.text(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "n05")]).contains("client-of-n05"));
    // A repeated `UNREGISTER_BROKER` at the NameServer is harmless too.
    let mut namesrv = server.namesrv_client();
    let ext = [("brokerName", "n05"), ("brokerAddr", "10.5.5.5:1"), ("clusterName", "strange"), ("brokerId", "0")];
    (0..2).for_each(|_| drop(namesrv.ok(request::UNREGISTER_BROKER, &ext, b"")));
    server.check_healthy("N05");
}
