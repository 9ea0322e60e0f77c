//! Consumers of messages that have outlived the commit log. `mod.rs` describes the helpers from `use super::*`.
use super::*;
use crate::common::keeping::{SETTINGS, expire};

#[test]
fn a_message_that_only_its_lite_topic_has_kept_can_become_a_dead_letter() {
    let (server, grpc) = serve("grpc-kept-lite", &format!("{SETTINGS}\nenableLmq=true\nenableMultiDispatch=true"), &[]);
    let mut admin = server.client_with_topic("Filler", 1);
    admin.create_topic_with("t", "1", "+message.type=LITE");
    admin.bind_group("g", "t", &[]);
    grpc.await_route("t", 1);
    let subscription = SyncLiteSubscriptionRequest {
        action: LiteSubscriptionAction::PartialAdd.into(),
        topic: Resource::named("t"),
        group: Resource::named("g"),
        lite_topic_set: vec!["x".to_owned()],
        ..Default::default()
    };
    assert_eq!(grpc.status("SyncLiteSubscription", &subscription), Status::ok());
    grpc.send(&message("t", "failing", |s| s.lite_topic = Some("x".to_owned())));
    expire(&mut admin);
    assert_eq!(admin.bounds("t", 0), (1, 1));

    let got = grpc.receive_all(&ask("g", "t"), 1).remove(0);
    let request = ForwardMessageToDeadLetterQueueRequest {
        group: Resource::named("g"),
        topic: got.topic.clone(),
        message_id: system(&got).message_id.clone(),
        receipt_handle: system(&got).receipt_handle().to_owned(),
        lite_topic: Some("x".to_owned()),
        ..Default::default()
    };
    assert_eq!(grpc.status("ForwardMessageToDeadLetterQueue", &request), Status::ok());
    assert_eq!(admin.pull_all("%DLQ%g", 0, 0, 1)[0].text(), "failing");
}
