//! How a concurrent push consumer's assignments and receives fit its cache.
use super::*;
use std::time::Instant;

const LAST_PLACE_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

fn asking_for(batch_size: i32) -> ReceiveMessageRequest {
    ReceiveMessageRequest { batch_size, long_polling_timeout: Some(Duration::of_ms(5000)), ..ask_renewed("g", "t") }
}

fn fill(server: &Server, count: usize) {
    let mut client = server.client();
    for _ in 0..count {
        client.send("t", 0, "", b"x");
    }
}

#[test]
fn a_consumers_topics_share_eight_assignments() {
    let (server, _) = serve("grpc-assignments", "", &["t", "u", "v"]);
    let grpc = Grpc::connect(&server);
    let _stream = grpc.telemetry(subscribing(ClientType::PushConsumer, "g", "t"));
    let ids = || Vec::from_iter(grpc.assignments("g", "t").iter().map(|queue| queue.id));
    assert_eq!(ids(), [-1, 0, 1, 2, 3, 4, 5, 6]);

    // The topic has two queues, but every assignment receives from both.
    fill(&server, 1);
    let last = ReceiveMessageRequest { message_queue: grpc.assignments("g", "t").pop(), ..asking_for(32) };
    assert_eq!(grpc.receive(&last).len(), 1);

    for topic in ["u", "v"] {
        grpc.receive(&ask_renewed("g", topic));
    }
    assert_eq!(ids(), [-1, 0]);
}

#[test]
fn a_consumer_with_a_small_cache_gets_one_assignment() {
    let (server, _) = serve("grpc-small-cache", "", &["t"]);
    let grpc = Grpc::connect(&server);
    grpc.receive(&ReceiveMessageRequest { batch_size: 1, ..ask_renewed("g", "t") });
    assert_eq!(grpc.assignments("g", "t").len(), 1);
}

#[test]
fn a_receive_leaves_a_push_consumer_one_free_place() {
    let (server, grpc) = serve("grpc-free-place", "", &["t"]);
    fill(&server, 80);
    assert_eq!([32, 5, 2].map(|size| grpc.receive(&asking_for(size)).len()), [31, 4, 1]);
    assert_eq!(grpc.receive(&ask("g", "t")).len(), 32, "a simple consumer has no cache");

    let began = Instant::now();
    assert_eq!(grpc.receive(&asking_for(1)).len(), 1);
    assert!(began.elapsed() >= LAST_PLACE_WAIT, "the last place was filled while nothing was settled");
}

#[test]
fn acknowledgements_end_the_wait_for_the_last_place() {
    let (server, grpc) = serve("grpc-last-place", "", &["t"]);
    assert!(eventually(|| {
        fill(&server, 2);
        let held = grpc.receive(&asking_for(2));
        let began = Instant::now();
        let waiting = wait(grpc.0.start("ReceiveMessage", &asking_for(1))).unwrap();
        assert_eq!(grpc.ack("g", &held[0]), Code::Ok);
        let (_, last) = wait(read_delivery(waiting));
        let has_ended_early = began.elapsed() < LAST_PLACE_WAIT;
        assert_eq!(grpc.ack("g", &last[0]), Code::Ok);
        has_ended_early
    }));
}

#[test]
fn a_push_consumer_gets_no_error_when_too_many_pops_wait() {
    let (_server, grpc) = serve("grpc-polling-full", "maxPopPollingSize=0", &["t"]);
    assert_eq!(grpc.try_receive(&asking_for(32)).0.code(), Code::MessageNotFound);
    let simple = ReceiveMessageRequest { auto_renew: false, ..asking_for(32) };
    assert_eq!(grpc.try_receive(&simple).0.code(), Code::TooManyRequests);
}
