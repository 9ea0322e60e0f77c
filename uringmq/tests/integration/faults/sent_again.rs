//! A send does what its client asked for, or is refused: also after its connection has closed, in a batch, and with the
//! properties of a message that was received.
use crate::common::{Server, timers};
use uringmq_kit::{Client, assert_remark, batch_of, now_ms, props, send_ext, send_field, texts, wait_for, with_fields};
use uringmq_proto::codes::request::{SEND_BATCH_MESSAGE, SEND_MESSAGE_V2};
use uringmq_proto::codes::response::{MESSAGE_ILLEGAL, SUCCESS};
use uringmq_proto::message::prop::{self, Owner};

#[test]
fn a_send_to_a_new_topic_is_stored_although_its_connection_has_closed() {
    let server = Server::start("faults-closed-early", "shards=2");
    let topics = Vec::from_iter((0..10).map(|number| format!("New{number}")));
    for topic in &topics {
        server.client().ask_send(topic, 0, "", b"last words");
    }
    let mut client = server.client();
    for topic in &topics {
        wait_for(topic, || client.has_topic(topic) && client.bounds(topic, 0).1 == 1);
    }
}

#[test]
fn a_batch_is_refused_if_one_of_its_messages_has_to_wait() {
    let (_server, mut client) = Server::start("faults-batch-waits", "").with_topic("T", 1);
    client.create_batch_topic("Inner", "1");
    let (soon, past) = ((now_ms() + 600_000).to_string(), (now_ms() - 1).to_string());
    let mut send = |topic, pair: (&str, &str)| {
        let batch = batch_of(&[(b"plain", ""), (b"other", &props(&[pair]))]);
        let properties = props(&[("UNIQ_KEY", "batch")]);
        let header = with_fields(send_ext(topic, "0", &properties, "0"), &[(send_field::BATCH, "true")]);
        client.call(SEND_BATCH_MESSAGE, &header, &batch)
    };
    for topic in ["T", "Inner"] {
        for pair in [
            ("TIMER_DELAY_SEC", "1800"),
            ("TIMER_DELAY_MS", "soon"),
            ("TIMER_DELIVER_MS", &soon),
            ("TIMER_DEL_UNIQKEY", "key"),
            ("DELAY", "3"),
            ("TRAN_MSG", "true"),
        ] {
            assert_remark(&send(topic, pair), MESSAGE_ILLEGAL, pair.0);
        }
        for pair in [("TIMER_DELIVER_MS", past.as_str()), ("DELAY", "0")] {
            assert_eq!(send(topic, pair).code, SUCCESS, "{pair:?} asks for no delay");
        }
    }
    assert_eq!([client.bounds("T", 0).1, client.bounds("Inner", 0).1], [4, 4]);
}

fn send_as(client: &mut Client, group: &str, properties: &[(&str, &str)], body: &str) {
    let properties = props(properties);
    let header = with_fields(send_ext("T", "0", &properties, "0"), &[(send_field::PRODUCER_GROUP, group)]);
    assert_eq!(client.call(SEND_MESSAGE_V2, &header, body.as_bytes()).code, SUCCESS);
}

/// Apache's escape bridge passes on a timer that is already due, which must not wait again. The broker recognizes it by
/// the producer group: `InnerProducerGroup_*`, or the message's own `PGROUP` if it lacks the `MAX_OFFSET` that a
/// consumer adds.
#[test]
fn a_received_timer_message_waits_for_its_new_delay_unless_a_broker_passes_it_on() {
    let (_server, mut client) = Server::start("faults-timer-again", "").with_topic("T", 1);
    client.sent("T", 0, &props(&[("TIMER_DELAY_MS", "50")]), b"first");
    let received = client.pull_all("T", 0, 0, 1).remove(0);
    let delivered = [
        ("TIMER_OUT_MS", received.prop("TIMER_OUT_MS").unwrap()),
        ("REAL_TOPIC", "T"),
        ("REAL_QID", "0"),
        ("TIMER_DELAY_SEC", "1800"),
    ];
    let with = |more: &[(&'static str, &'static str)]| [&delivered[..], more].concat();
    send_as(&mut client, "application", &delivered, "delayed again");
    send_as(&mut client, "orders", &with(&[("PGROUP", "orders"), ("MAX_OFFSET", "1")]), "delayed again by its group");
    send_as(&mut client, "InnerProducerGroup_broker-b_1", &delivered, "escaped");
    send_as(&mut client, "orders", &with(&[("PGROUP", "orders")]), "escaped with a group");
    assert_eq!(texts(&client.stored_messages("T", 0)), ["first", "escaped", "escaped with a group"]);
    assert_eq!(client.bounds(timers::TIMER, 0).1, 3);
}

/// The properties with this [`Owner`], which says who may set them.
fn owned_by(owner: Owner) -> impl Iterator<Item = &'static str> {
    prop::ALL.iter().copied().filter(move |name| prop::owner(name) == owner)
}

#[test]
fn a_batch_is_refused_for_every_property_that_needs_a_single_message() {
    let server = Server::start("faults-batch-alone", "enableLmq=true\nenableMultiDispatch=true");
    let mut client = server.client();
    client.create_topic_with("T", "4", "+message.type=PRIORITY");
    let later = (now_ms() + 600_000).to_string();
    for name in owned_by(Owner::ClientAlone) {
        let value = match name {
            prop::TRAN_MSG => "true",
            prop::TIMER_DELIVER_MS => &later,
            prop::INNER_MULTI_DISPATCH => "%LMQ%a",
            _ => "3",
        };
        let header = with_fields(send_ext("T", "0", "", "0"), &[(send_field::BATCH, "true")]);
        let response = client.call(SEND_BATCH_MESSAGE, &header, &batch_of(&[(b"x", &props(&[(name, value)]))]));
        assert_remark(&response, MESSAGE_ILLEGAL, name);
    }
    assert_eq!(client.send_batch("T", 3, &[(b"x", &props(&[(prop::PRIORITY, "3")]))]).code, SUCCESS);
}

#[test]
fn what_a_broker_wrote_is_removed_from_a_single_message_and_from_a_batch() {
    let (_server, mut client) = Server::start("faults-arrival", "").with_topic("T", 1);
    let of_brokers = Vec::from_iter(owned_by(Owner::Broker).chain(owned_by(Owner::Delivery)));
    let sent = props(&Vec::from_iter(of_brokers.iter().chain(&["mine"]).map(|name| (*name, "7"))));
    client.sent("T", 0, &sent, b"alone");
    assert_eq!(client.send_batch("T", 0, &[(b"item", &sent)]).code, SUCCESS);
    for message in client.pull_all("T", 0, 0, 2) {
        assert_eq!(message.prop("mine"), Some("7"));
        let kept = Vec::from_iter(of_brokers.iter().filter(|name| message.prop(name) == Some("7")));
        assert!(kept.is_empty(), "{}: {kept:?}", message.text());
    }
}
