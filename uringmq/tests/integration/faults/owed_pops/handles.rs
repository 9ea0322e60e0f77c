//! Tests POP receipt handles: renewals, superseded handles, and out-of-order acknowledgements.
//!
//! `fill` creates a topic with these bodies. `take` pops an exact number of messages. `drain` waits for due revivals,
//! and returns the sorted bodies that the group then gets. `ordered(id)` is an ordered pop with a new attempt id. A
//! change of the invisible time gives a new handle, and a change to 0 makes the message visible at once.
//!
//! The `counts` of an ordered pop has entries with a retry flag, a key and the number of earlier deliveries. The key is
//! a queue id, or `qoQUEUE%OFFSET` for one message.
use super::{LATER_S, LONG_MS, SETTINGS, drain, fill, ordered, pop, start, take};
use crate::common::{Server, clock};
use uringmq_kit::{Client, Pop, longest_accepted, now_ms, props};
use uringmq_proto::codes::response;

/// A message stays acknowledged, even if the acknowledgement used a handle from before its renewals. `between` runs
/// between the steps, and returns a new client.
fn acknowledgements_outlast_renewals(name: &str, between: fn(&mut Server) -> Client) {
    let (mut server, clock) = clock::start(name, SETTINGS);
    let mut client = server.client();
    fill(&mut client, "T", &["acknowledged first", "alone", "in a batch", "left"]);
    let first = take(&mut client, &pop("T", "g"), 4);
    client.acked("g", &first[0]);
    for popped in &first[1..] {
        let renewed = client.change_invisible("g", popped, LONG_MS);
        client.change_invisible("g", &renewed, LONG_MS);
    }
    let mut client = between(&mut server);
    let renewed = client.try_change("g", &first[0], 1, &[]).code;
    client.acked("g", &first[1]);
    client.batch_ack("g", &first[2..3]);
    let mut client = between(&mut server);
    clock.elapse(LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["left"]);
    assert_eq!([renewed, client.try_change("g", &first[3], 1, &[]).code], [response::NO_MESSAGE; 2]);
}

#[test]
fn acknowledgements_outlast_renewals_in_one_run() {
    acknowledgements_outlast_renewals("owed-renewed", |server| server.client());
}

#[test]
fn acknowledgements_outlast_renewals_and_restarts() {
    acknowledgements_outlast_renewals("owed-renewed-restart", Server::restart);
}

#[test]
fn acknowledgements_outlast_renewals_and_kills() {
    acknowledgements_outlast_renewals("owed-renewed-kill", Server::kill_and_start);
}

/// The gateway renews a message automatically with the field `renews`, which has the pop time from the consumer's
/// handle. Once the consumer has changed the invisible time itself, without that field, such a renewal is refused.
#[test]
fn a_renewal_does_not_overrule_the_consumer() {
    let (_server, mut client) = start("owed-overruled", &["unordered", "ordered"]);
    for pop in [pop("T", "g"), ordered("a")] {
        let popped = take(&mut client, &pop, 1).remove(0);
        let renews = [("renews", popped.handle.split(' ').nth(1).unwrap())];
        let changes = [&renews[..], &renews, &[("renews", "soon")], &[], &renews];
        let codes = changes.map(|more| client.try_change("g", &popped, LONG_MS, more).code);
        assert_eq!(
            codes,
            [
                response::SUCCESS,
                response::SUCCESS,
                response::INVALID_PARAMETER,
                response::SUCCESS,
                response::NO_MESSAGE
            ],
            "{pop:?}"
        );
    }
}

#[test]
fn an_ordered_pop_does_not_repeat_what_was_acknowledged_out_of_order() {
    let (mut server, mut client) = start("owed-out-of-order", &["0", "1", "2", "3", "4"]);
    let batch = take(&mut client, &ordered("a"), 4);
    for at in [1, 3] {
        client.acked("g", &batch[at]);
    }
    for at in [0, 2] {
        drop(client.change_invisible("g", &batch[at], 0));
    }
    let smaller = client.pop(&Pop { count: 1, ..ordered("b") });
    assert_eq!((smaller.bodies(), smaller.counts.as_str()), (vec!["0".to_owned()], "0 qo0%0 1;0 0 1"));
    let mut client = server.restart();
    client.acked("g", &smaller.messages[0]);
    for (attempt, body) in [("c", "2"), ("d", "4")] {
        let next = client.pop(&ordered(attempt));
        assert_eq!(next.bodies(), [body]);
        client.batch_ack("g", &next.messages);
    }
    assert_eq!(client.committed("g", "T", 0), Some(5));
}

#[test]
fn an_acknowledgement_holds_when_a_new_filter_skips_the_message_before_it() {
    let server = Server::start("owed-new-filter", SETTINGS);
    let mut client = server.client_with_topic("T", 1);
    for (tag, body) in [("old", "skipped"), ("new", "acknowledged"), ("new", "failing")] {
        client.sent("T", 0, &props(&[("TAGS", tag)]), body.as_bytes());
    }
    client.await_end("T", 0, 3);
    let batch = take(&mut client, &ordered("a"), 2);
    client.acked("g", &batch[1]);
    client.change_invisible("g", &batch[0], 0);
    for attempt in ["b", "c"] {
        let next = take(&mut client, &Pop { expression: "new", ..ordered(attempt) }, 1);
        assert_eq!(next[0].body(), "failing", "attempt {attempt}");
        client.change_invisible("g", &next[0], 0);
    }
}

#[test]
fn an_unordered_pop_goes_on_where_ordered_pops_stopped() {
    let (_server, mut client) = start("owed-unordered", &["0", "1", "2"]);
    let batch = take(&mut client, &ordered("a"), 2);
    client.acked("g", &batch[1]);
    client.change_invisible("g", &batch[0], 0);
    assert_eq!(client.pop(&pop("T", "g")).bodies(), ["0", "2"]);
}

#[test]
fn an_ordered_acknowledgement_after_a_kill_skips_no_earlier_message() {
    let (mut server, clock) = clock::start("owed-ordered-kill", SETTINGS);
    let mut client = server.client();
    fill(&mut client, "T", &["0", "1"]);
    let batch = take(&mut client, &ordered("a"), 2);
    let mut client = server.kill_and_start();
    client.acked("g", &batch[1]);
    clock.elapse(LATER_S).unwrap();
    fill(&mut client, "T", &["2"]);
    assert_eq!(take(&mut client, &ordered("b"), 1)[0].body(), "0");
}

/// A change of the invisible time with `suspend=true` gives the message back without counting a failure.
#[test]
fn a_suspended_ordered_delivery_is_not_an_attempt() {
    let (_server, mut client) = start("owed-suspended", &["0"]);
    let counts = [("a", "true"), ("b", "false"), ("c", "true"), ("d", "false")].map(|(attempt, suspend)| {
        let answer = client.pop(&ordered(attempt));
        assert_eq!(client.try_change("g", &answer.messages[0], 0, &[("suspend", suspend)]).code, response::SUCCESS);
        answer.counts.chars().next_back().unwrap()
    });
    assert_eq!(counts, ['0', '0', '1', '1']);
}

#[test]
fn a_timer_message_that_looks_like_a_checkpoint_moves_no_offset() {
    let (mut server, mut client) = start("owed-lookalike", &["a"]);
    // The body and the tag of a POP checkpoint, which claims that `g` has popped offset 0 of `T`.
    let body = format!(r#"{{"t":"T","c":"g","q":0,"so":0,"n":1,"pt":{}}}"#, now_ms() + LONG_MS);
    client.sent("T", 0, &props(&[("TAGS", "ck"), ("TIMER_DELAY_SEC", "600")]), body.as_bytes());
    assert_eq!(server.kill_and_start().pop(&pop("T", "g")).bodies(), ["a"]);
}

#[test]
fn a_held_pop_ends_although_the_clients_clock_is_ahead() {
    let (server, clock) = clock::start("owed-skew", SETTINGS);
    let mut client = server.client_with_topic("T", 1);
    clock.set(-3600).unwrap();
    assert_eq!(client.pop(&Pop { poll_ms: 200, born_ms: now_ms(), ..pop("T", "g") }).code, response::POLLING_TIMEOUT);
}

#[test]
fn a_message_whose_properties_are_at_the_limit_is_retried() {
    let (_server, mut client) = Server::start("owed-long-properties", SETTINGS).with_topic("T", 1);
    let long = longest_accepted(|long| client.send("T", 0, &props(&[("long", long)]), b"long").code);
    assert!(long.len() >= 32_500, "only {} bytes were accepted", long.len());
    super::fail(&mut client, "T", "g", 1);
    assert_eq!(drain(&mut client, "T", "g"), ["long"]);
}
