//! The extra assignments of a concurrent push consumer. The gateway's unit tests have the rules by which it qualifies.
//!
//! An *assignment* is a queue on which the client keeps one receive open. Beside the main one, with id -1, the gateway
//! hands out extra ones, so that a fast consumer has several receives in flight. They stay empty until the consumer has
//! *qualified* by acknowledging quickly.
//!
//! `ask_renewed` is a push consumer's receive request. `mod.rs` describes the other helpers.
use super::*;

fn ids(queues: &[MessageQueue]) -> Vec<i32> {
    queues.iter().map(|queue| queue.id).collect()
}

/// A push consumer's receive request for this assignment, which waits up to `poll_ms` for messages.
fn from(queue: &MessageQueue, poll_ms: i64) -> ReceiveMessageRequest {
    let (message_queue, long_polling_timeout) = (Some(queue.clone()), Some(Duration::of_ms(poll_ms)));
    ReceiveMessageRequest { message_queue, long_polling_timeout, ..ask_renewed("g", "t") }
}

/// Acknowledges the messages in one call, and so in the same second.
fn acknowledge_all(grpc: &Grpc, messages: &[Message]) {
    let entry = |message| {
        let SystemProperties { message_id, receipt_handle, .. } = system(message).clone();
        AckMessageEntry { message_id, receipt_handle: receipt_handle.unwrap(), lite_topic: None }
    };
    let entries = messages.iter().map(entry).collect();
    let request = AckMessageRequest { group: Resource::named("g"), topic: Resource::named("t"), entries };
    assert_eq!(grpc.status("AckMessage", &request), Status::ok());
}

#[test]
fn extra_assignments_deliver_only_once_the_consumer_has_qualified() {
    let (server, _) = serve("grpc-extras", "", &["t", "u", "v"]);
    let with_cache_for_each = connect_as(&server, "CPP");
    assert_eq!(ids(&with_cache_for_each.assignments("g", "t")), [-1]);
    let grpc = connect_as(&server, "JAVA");
    let on_trial = grpc.assignments("g", "t");
    assert_eq!(ids(&on_trial), [-8, -7, -6, -5, -4, -3, -2, -1]);
    let (extra, main) = (&on_trial[0], &on_trial[7]);
    server.client().send_many("t", 0, "", 300);
    assert!(grpc.receive(&from(extra, 100)).is_empty());
    assert_eq!(ids(&grpc.assignments("g", "t")), [-1]);

    // At least 100 of these are acknowledged in one of the gateway's seconds.
    let held = Vec::from_iter((0..7).flat_map(|_| grpc.receive(&from(main, 0))));
    assert_eq!(held.len(), 7 * 32);
    acknowledge_all(&grpc, &held);
    assert_eq!(grpc.assignments("g", "t"), on_trial);
    assert!(!grpc.receive(&from(extra, 0)).is_empty());

    for topic in ["u", "v"] {
        grpc.receive(&ask_renewed("g", topic));
    }
    assert_eq!(ids(&grpc.assignments("g", "t")), [-2, -1], "three topics share the eight");
}

#[test]
fn a_push_consumer_gets_no_error_when_too_many_pops_wait() {
    let (_server, grpc) = serve("grpc-polling-full", "maxPopPollingSize=0", &["t"]);
    let push = ReceiveMessageRequest { long_polling_timeout: Some(Duration::of_ms(5000)), ..ask_renewed("g", "t") };
    assert_eq!(grpc.try_receive(&push).0.code(), Code::MessageNotFound);
    let simple = ReceiveMessageRequest { auto_renew: false, ..push };
    assert_eq!(grpc.try_receive(&simple).0.code(), Code::TooManyRequests);
}
