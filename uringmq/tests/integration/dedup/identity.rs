//! Which sends count as resends: by id, by key, and never in doubt.
use super::*;
use crate::common::clock;
use crate::common::http::{Http, PROM};
use std::net::SocketAddr;
use uringmq_kit::send_field;
use uringmq_proto::codes::response;

const ID: (&str, &str) = (UNIQ_KEY, "A");

/// A client that connects from another loopback address, and so is another sender.
fn client_at(server: &Server, source: [u8; 4]) -> Client {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source, 0)).into()).unwrap();
    socket.connect(&server.broker.into()).unwrap();
    let mut client = server.client();
    socket.set_read_timeout(client.stream.read_timeout().unwrap()).unwrap();
    client.stream = socket.into();
    client
}

#[test]
fn a_resend_may_differ_in_what_clients_change_between_attempts() {
    for count in [1, 8] {
        let (server, mut client) = start(&format!("attempts-{count}"), &shards(count));
        let first = stored(&mut client, &[ID, ("a", "1"), ("b", "2")], "x");
        for name in [prop::WAIT, prop::BORN_TIMESTAMP, prop::TRANSACTION_ID, prop::TRACE_CONTEXT, "traceparent"] {
            resent(&mut server.client(), &[("b", "2"), (name, "true"), ("a", "1"), ID], "x", &first);
        }
        assert_eq!(bodies(&mut client, TOPIC), ["x"]);
    }
}

#[test]
fn a_reused_id_with_other_content_is_stored() {
    let (_server, mut client) = start("reused", "");
    // The last two have the same CRC-32.
    let texts = ["on", "off", "on", "plumless", "buckeroo"];
    for text in texts {
        let first = stored(&mut client, &[ID], text);
        resent(&mut client, &[ID], text, &first);
    }
    assert_eq!(bodies(&mut client, TOPIC), texts);
    let variants: [&Pairs<'_>; 8] = [
        &[ID, ("a", "1"), ("b", "2")],
        &[ID, ("a", "2"), ("b", "1")],
        &[ID, ("a", "bc")],
        &[ID, ("ab", "c")],
        // These two tags have the same hash in Java.
        &[ID, (prop::TAGS, "Aa")],
        &[ID, (prop::TAGS, "BB")],
        &[ID, (prop::KEYS, "k")],
        &[ID],
    ];
    for properties in variants {
        stored(&mut client, properties, "x");
    }
    assert!(!is_duplicate(&try_send(&mut client, &[(send_field::FLAG, "7")], &[ID], "x")), "another flag");
    assert_eq!(bodies(&mut client, TOPIC).len(), texts.len() + variants.len() + 1);
}

#[test]
fn an_id_belongs_to_its_sender_and_its_topic() {
    let (server, mut client) = start("senders", "");
    let mut other = client_at(&server, [127, 0, 0, 2]);
    let first = stored(&mut client, &[ID], "x");
    stored(&mut other, &[ID], "x");
    resent(&mut client, &[ID], "x", &first);
    let named = stored(&mut client, &[ID, (prop::BORN_HOST, "pod-1")], "x");
    stored(&mut client, &[ID, (prop::BORN_HOST, "pod-2")], "x");
    resent(&mut other, &[ID, (prop::BORN_HOST, "pod-1")], "x", &named);
    for address in ["2001:db8::1", "2001:db8::2"] {
        stored(&mut client, &[ID, (prop::BORN_HOST, address)], "x");
    }
    assert_eq!(bodies(&mut client, TOPIC).len(), 6);
    client.create_topic_with("Other", "1", WINDOW);
    client.sent("Other", 0, &props(&[ID]), b"x");
    assert_eq!(bodies(&mut client, "Other"), ["x"]);
}

#[test]
fn a_key_matches_any_sender_and_id_but_only_the_same_body_and_tag() {
    let (server, mut client) = start("keys", PROM);
    let key = (DEDUP_KEY, "order-7");
    let first = stored(&mut client, &[key, ID, ("attempt", "1")], "on");
    resent(&mut client_at(&server, [127, 0, 0, 2]), &[key, (UNIQ_KEY, "B"), ("attempt", "2")], "on", &first);
    resent(&mut client, &[key], "on", &first);
    stored(&mut client, &[key], "off");
    stored(&mut client, &[key], "on");
    for name in ["uringmq_dedup_duplicates_total", "uringmq_dedup_conflicts_total"] {
        assert!(eventually(|| Http::of(&server).metric(name, &[("topic", TOPIC)]) == Some(2.0)), "{name}");
    }
    stored(&mut client, &[key, (prop::TAGS, "paid")], "on");
    stored(&mut client, &[(DEDUP_KEY, "order-8"), ID, ("attempt", "1")], "on");
    assert_eq!(client.pull_all(TOPIC, 0, 0, 5)[0].prop("attempt"), Some("1"));
}

#[test]
fn a_send_that_is_not_checked_is_stored_each_time() {
    let (_server, mut client) = start("unchecked", "");
    let cases: [(&str, &Pairs<'_>); 5] = [
        (WINDOW, &[]),
        (WINDOW, &[(UNIQ_KEY, ""), (DEDUP_KEY, "")]),
        ("+dedup.window=0", &[ID, (DEDUP_KEY, "k")]),
        ("-dedup.window", &[ID]),
        ("+dedup.window=3600,+dedup.by=KEY", &[ID]),
    ];
    for (attributes, properties) in cases {
        client.create_topic_with(TOPIC, "2", attributes);
        stored(&mut client, properties, "x");
        stored(&mut client, properties, "x");
    }
    assert_eq!(bodies(&mut client, TOPIC).len(), 2 * cases.len());
    let first = stored(&mut client, &[(DEDUP_KEY, "k")], "x");
    resent(&mut client, &[(DEDUP_KEY, "k")], "x", &first);
}

#[test]
fn a_recreated_topic_and_a_refused_send_leave_no_trace() {
    let (_server, mut client) = start("no-trace", "");
    stored(&mut client, &[ID], "x");
    client.delete_topic(TOPIC);
    let mut client = with_topic(client);
    assert_ne!(try_send(&mut client, &[(send_field::QUEUE_ID, "9")], &[ID], "x").code, response::SUCCESS);
    let first = stored(&mut client, &[ID], "x");
    assert_ne!(try_send(&mut client, &[(send_field::QUEUE_ID, "9")], &[ID], "refused").code, response::SUCCESS);
    resent(&mut client, &[ID], "x", &first);
    assert_eq!(bodies(&mut client, TOPIC), ["x"]);
}

#[test]
fn a_resend_is_stored_if_the_queue_of_the_first_was_removed() {
    let (_server, mut client) = start("fewer-queues", "");
    client.sent(TOPIC, 1, &props(&[ID]), b"x");
    client.create_topic_with(TOPIC, "1", WINDOW);
    stored(&mut client, &[ID], "x");
}

#[test]
fn the_window_runs_from_the_first_store_and_ignores_clock_steps() {
    let (server, clock) = clock::start("dedup-window", "");
    let first = stored(&mut with_topic(server.client()), &[ID], "x");
    clock.set(7200).unwrap();
    clock.elapse(2000).unwrap();
    resent(&mut server.client(), &[ID], "x", &first);
    clock.elapse(4000).unwrap();
    stored(&mut server.client(), &[ID], "x");
}
