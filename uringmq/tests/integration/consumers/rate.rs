//! The group attribute `consume.rate`. Only the ignored test has a lower bound on speed.
//!
//! It limits the messages per second that the group gets from a broker. The group earns *credit* at that rate, and
//! requests without credit wait in a *line*.
mod load;

use crate::common::tool::admin;
use crate::common::{Server, lite_consumer};
use serde_json::json;
use std::time::Instant;
use uringmq_kit::{Client, Pop, Pull, eventually, props, wait_for};
use uringmq_proto::codes::{request, response};

fn set_rate(client: &mut Client, group: &str, rate: usize) {
    client.update_group(json!({"groupName": group, "attributes": {"+consume.rate": rate.to_string()}}));
}

/// Asserts that no more was delivered than `rate` allows, with a burst of 0.2 s and one message.
#[track_caller]
fn assert_within(rate: usize, delivered: usize, since: Instant) {
    let seconds = since.elapsed().as_secs_f64();
    assert!(delivered as f64 <= rate as f64 * (seconds + 0.201) + 1.0, "{delivered} in {seconds} s at {rate}");
}

fn pull(topic: &str, queue: i32, offset: i64) -> Pull<'_> {
    Pull { group: "g", ..Pull::at(topic, queue, offset) }
}

/// Starts a broker whose topic `T` has 40 messages in queue 0, with group `g` limited to `rate`.
fn start(name: &str, rate: usize) -> (Server, Client) {
    let (server, mut client) = Server::start(name, "shards=2\nbrokerName=broker-a").with_topic("T", 4);
    client.send_many("T", 0, "", 40);
    set_rate(&mut client, "g", rate);
    (server, client)
}

/// As [`start`] at one message a second, with the next 1,000 seconds used up by one batch record.
fn exhausted(name: &str) -> (Server, Client) {
    let (server, mut client) = start(name, 1);
    client.create_batch_topic("B", "1");
    client.send_inner_batch("B", 0, "k", 1000);
    assert_eq!(client.pull(&pull("B", 0, 0)).next, 1000);
    wait_for("the limit as a cause", || names_limit(&server));
    (server, client)
}

fn names_limit(server: &Server) -> bool {
    let findings = admin(server.namesrv, "lag -g g")["findings"].to_string();
    findings.contains("held back by its rate limit on broker-a: consume.rate is ")
}

#[test]
fn requests_without_credit_are_held_and_end_without_an_error() {
    let (_server, mut client) = exhausted("rate-held");
    let begun = Instant::now();
    let pulled = client.pull(&pull("T", 0, 3).now());
    assert_eq!((pulled.code, pulled.next), (response::PULL_RETRY_IMMEDIATELY, 3));
    assert_eq!(client.pop(&Pop::of("T", "g")).code, response::POLLING_TIMEOUT);
    assert!(begun.elapsed().as_millis() >= 1990, "a client would spin");
    assert_eq!(client.pull(&pull("T", 0, 0).of("absent")).next, 40, "skipping needs no credit");
    assert_eq!(client.pull(&Pull::at("T", 0, 0)).messages.len(), 32, "another group");
}

#[test]
fn raising_or_removing_the_limit_serves_a_waiting_pop() {
    for (name, change) in [("rate-raised", "+consume.rate=1000000"), ("rate-removed", "-consume.rate")] {
        let (server, mut client) = exhausted(name);
        let waiting = client.ask_pop(&Pop { poll_ms: 600_000, ..Pop::of("T", "g") });
        admin(server.namesrv, &format!("updateSubGroup -c DefaultCluster -g g --merge --attributes={change}"));
        assert_eq!(client.popped(waiting, "g").messages.len(), 32);
        assert!(eventually(|| !names_limit(&server)));
    }
}

#[test]
fn waiting_pops_end_with_their_topic_or_broker_and_the_limit_survives_a_restart() {
    let (mut server, mut client) = exhausted("rate-ends");
    client.create_topic("Gone", 1);
    client.sent("Gone", 0, "", b"x");
    let [_, waiting] = ["T", "Gone"].map(|topic| client.ask_pop(&Pop { poll_ms: 600_000, ..Pop::of(topic, "g") }));
    server.client().delete_topic("Gone");
    assert_eq!(client.popped(waiting, "g").code, response::TOPIC_NOT_EXIST);
    assert_eq!(server.restart().pop(&Pop::of("T", "g")).bodies(), ["0"]);
}

#[test]
fn a_new_limit_applies_to_long_polls_that_began_before_it() {
    let (server, mut client) = start("rate-parked", 1_000_000);
    let pop = Pop { queue: 1, ..Pop::of("T", "g").held() };
    let mut members = [(); 3].map(|()| server.client());
    let waiting = members.each_mut().map(|member| member.ask_pop(&pop));
    client.await_polling("T", "g", 1, 3);
    set_rate(&mut client, "g", 5);
    let begun = Instant::now();
    client.send_batch("T", 1, &[(&b"x"[..], ""); 10]);
    for (member, opaque) in members.iter_mut().zip(waiting) {
        assert_eq!(member.popped(opaque, "g").messages.len(), 1);
    }
    assert_within(5, 3, begun);
}

#[test]
fn a_member_whose_polls_are_shorter_than_the_line_gets_its_turn() {
    let (server, mut eager) = start("rate-places", 4);
    let mut impatient = server.client();
    let is_served = std::sync::atomic::AtomicBool::new(false);
    let order = std::sync::atomic::Ordering::Relaxed;
    // These pulls start a line, and three more members keep it up.
    (0..3).for_each(|_| _ = eager.ask_pull(&pull("T", 0, 0)));
    std::thread::scope(|scope| {
        for _ in 0..3 {
            let mut member = server.client();
            let is_served = &is_served;
            scope.spawn(move || {
                eventually(|| member.pull(&pull("T", 0, 0)).code == response::SUCCESS && is_served.load(order))
            });
        }
        let brief = Pull { suspend_ms: 150, ..pull("T", 0, 0) };
        is_served.store((0..200).any(|_| impatient.pull(&brief).code == response::SUCCESS), order);
    });
    assert!(is_served.load(order));
}

#[test]
fn filtered_out_messages_do_not_count() {
    let (_server, mut client) = start("rate-filter", 2);
    for _ in 0..2 {
        client.send_many("T", 1, "", 700);
        client.sent("T", 1, &props(&[("TAGS", "a")]), b"wanted");
    }
    assert!(eventually(|| client.pull(&pull("T", 1, 0).of("a")).next == 701));
    assert_eq!(client.pop_all(&Pop { expression: "a", ..Pop::of("T", "g").held() }, 2).len(), 2);
}

#[test]
fn pops_take_turns_among_queues_and_retries_count() {
    let (_server, mut client) = start("rate-retries", 10);
    (1..4).for_each(|queue| client.send_many("T", queue, "", 4));
    let popped = client.pop_all(&Pop::of("T", "g").held(), 4);
    assert_eq!(Vec::from_iter(popped.iter().map(|it| it.queue)), [0, 1, 2, 3]);

    client.create_topic("R", 1);
    client.send_many("R", 0, "", 8);
    assert_eq!(client.pop(&Pop { invisible_ms: 1, ..Pop::of("R", "h") }).messages.len(), 8);
    assert!(eventually(|| client.bounds("%RETRY%h_R", 0).1 == 8));
    set_rate(&mut client, "h", 10);
    let begun = Instant::now();
    assert_within(10, client.pop_all(&Pop::of("R", "h").held(), 8).len(), begun);
}

#[test]
fn lite_pops_are_limited() {
    let server = Server::start("rate-lite", &format!("{}\nshards=2", lite_consumer::SETTINGS));
    let mut client = lite_consumer::prepare(&server);
    set_rate(&mut client, "g", 5);
    lite_consumer::subscribe(&mut client, lite_consumer::ME, "a,b");
    (0..3).for_each(|offset| lite_consumer::send(&mut client, "a,b", offset));
    let begun = Instant::now();
    lite_consumer::consume(&mut client, &["a0", "a1", "a2", "b0", "b1", "b2"]);
    assert_within(5, 6, begun);
}

#[test]
fn invalid_limits_are_refused() {
    let (_server, mut client) = start("rate-invalid", 1);
    for (group, rate, why) in [("g", "0", "1000000000"), ("g", "0.5", "0.5"), ("TOOLS_CONSUMER", "9", "searches")] {
        let config = json!({"groupName": group, "attributes": {"+consume.rate": rate}}).to_string();
        let refusal = client.call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.as_bytes());
        assert!(refusal.code != response::SUCCESS && refusal.remark.as_ref().unwrap().contains(why), "{refusal:?}");
    }
}
