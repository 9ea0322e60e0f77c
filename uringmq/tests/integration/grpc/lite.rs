//! The subscriptions of lite consumers in an exclusive group, through evictions, restarts and elections. The group `g`
//! is bound to the topic `t`. `mod.rs` describes the helpers from `use super::*`.
use super::*;
use crate::common::group::Group;
use LiteSubscriptionAction::{CompleteAdd, PartialAdd, PartialRemove};
use uringmq_gateway::client::Stream;

const LITE: &str = "enableLmq=true\nenableMultiDispatch=true\n";

fn prepare(admin: &mut uringmq_kit::Client, grpc: &Grpc) {
    admin.create_topic_with("t", "1", "+message.type=LITE");
    admin.bind_group("g", "t", &[("lite.sub.model", "Exclusive")]);
    grpc.await_route("t", 1);
}

#[track_caller]
fn sync(grpc: &Grpc, action: LiteSubscriptionAction, names: &[&str]) {
    let request = SyncLiteSubscriptionRequest {
        action: action.into(),
        topic: Resource::named("t"),
        group: Resource::named("g"),
        lite_topic_set: names.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };
    assert_eq!(grpc.status("SyncLiteSubscription", &request), Status::ok());
}

/// Sends a message to each of `names`, and returns the lite topics that one receive of each consumer gets, sorted.
#[track_caller]
fn delivered<const N: usize>(names: &[&str], consumers: [&Grpc; N]) -> [String; N] {
    for name in names {
        consumers[0].send(&message("t", name, |s| s.lite_topic = Some(name.to_string())));
    }
    consumers.map(|consumer| {
        let all = consumer.receive(&ask("g", "t"));
        assert!(all.iter().all(|got| consumer.ack("g", got) == Code::Ok));
        String::from_iter(std::collections::BTreeSet::from_iter(all.iter().map(body)))
    })
}

fn await_eviction(stream: &mut Stream) {
    let notice: TelemetryCommand = wait(stream.next()).unwrap().unwrap();
    assert!(matches!(notice.command, Some(Command::NotifyUnsubscribeLite(_))), "{notice:?}");
}

/// Starts a server, and the consumers A and B. A has subscribed to `x` and `y`, and B has then taken `x`.
fn after_eviction(name: &str) -> (Server, [Grpc; 2]) {
    let (server, a) = serve(name, LITE, &[]);
    let b = Grpc::connect(&server);
    prepare(&mut server.client(), &a);
    let (mut stream, _) = a.telemetry(subscribing(ClientType::LiteSimpleConsumer, "g", "t"));
    sync(&a, PartialAdd, &["x", "y"]);
    sync(&b, PartialAdd, &["x"]);
    await_eviction(&mut stream);
    (server, [a, b])
}

#[test]
fn only_a_new_subscription_undoes_an_eviction() {
    let (server, [a, b]) = after_eviction("grpc-lite-exclusive");
    sync(&a, CompleteAdd, &["x", "y"]);
    assert_eq!(delivered(&["x", "y"], [&a, &b]), ["y", "x"]);

    // No gateway knows of an eviction of this client.
    let c = Grpc::connect(&server);
    let (mut stream, _) = c.telemetry(subscribing(ClientType::LiteSimpleConsumer, "g", "t"));
    sync(&c, CompleteAdd, &["x", "z"]);
    await_eviction(&mut stream);
    assert_eq!(delivered(&["x", "z"], [&c, &b]), ["z", "x"]);

    sync(&b, PartialRemove, &["x"]);
    sync(&a, CompleteAdd, &["x", "y"]);
    assert_eq!(delivered(&["x", "y"], [&a, &b]), ["y", ""]);
    sync(&a, PartialAdd, &["x"]);
    sync(&a, CompleteAdd, &["x", "y"]);
    assert_eq!(delivered(&[], [&a, &b]), ["x", ""]);
}

#[test]
fn the_next_receive_after_a_clean_restart_gets_the_same_lite_topics() {
    let (mut server, consumers) = after_eviction("grpc-lite-restart");
    server.restart();
    let [a, b] = consumers.map(|consumer| consumer.again_at(port_of(&server)));
    a.await_route("t", 1);
    // Neither a list with the lost name, nor a subscription that precedes the receive, may displace the saved ones.
    sync(&a, CompleteAdd, &["x", "y"]);
    sync(&b, PartialAdd, &["z"]);
    assert_eq!(delivered(&["x", "y", "z"], [&a, &b]), ["y", "xz"]);
}

#[test]
fn a_new_master_gets_the_lite_topics_with_the_next_receive() {
    let group = Group::synced("grpc-lite-election", 2, &format!("{LITE}grpcPort=0\nallAckInSyncStateSet=true"));
    let (old, _) = group.master();
    let grpc = Grpc::connect(&group.brokers[1 - old]);
    prepare(&mut group.client_of_master(), &grpc);
    sync(&grpc, PartialAdd, &["x"]);
    assert_eq!(delivered(&["x"], [&grpc]), ["x"]);
    group.elect(1 - old);
    group.await_other_master(old);
    let sent = message("t", "after", |s| s.lite_topic = Some("x".into()));
    assert!(eventually(|| grpc.try_send(&sent).is_ok_and(|response| response.status.unwrap().is_ok())));
    let has_arrived = || {
        let (_, all) = grpc.try_receive(&ask("g", "t"));
        for got in &all {
            grpc.ack("g", got);
        }
        all.iter().any(|got| body(got) == "after")
    };
    assert!(eventually(has_arrived));
}
