//! A reply reaches its requester through any broker of the reply topic.
use crate::common::halves::join;
use crate::common::routes::{master, name_servers, routed};
use crate::common::test_dir;
use uringmq_kit::{props, send_ext};
use uringmq_proto::codes::request::{PUSH_REPLY_MESSAGE_TO_CLIENT, SEND_REPLY_MESSAGE_V2};
use uringmq_proto::codes::response::{SUCCESS, SYSTEM_ERROR};
use uringmq_proto::command::{Response, write_response};
use uringmq_proto::message::prop;

const REPLIES: &str = "DefaultCluster_REPLY_TOPIC";

#[test]
fn a_broker_that_does_not_know_the_requester_passes_the_reply_on() {
    let dir = test_dir("several-replies");
    let [names, _] = name_servers(&dir);
    let start = |name| master(&dir, name, &[names.addr.to_string()], "storeReplyMessageEnable=true").started();
    let [knows, other] = ["a", "b"].map(start);
    routed(&names, REPLIES, &["a", "b"]);
    let mut requester = knows.client();
    join(&mut requester, "asker");
    let mut replier = other.client();
    let mut reply_to = |client_id: &str| {
        let properties = props(&[(prop::REPLY_TO_CLIENT, client_id), (prop::CORRELATION_ID, "7")]);
        replier.call(SEND_REPLY_MESSAGE_V2, &send_ext(REPLIES, "0", &properties, "0"), b"answer").code
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let pushed = requester.receive().expect("the reply");
            assert_eq!((pushed.code, &pushed.body[..]), (PUSH_REPLY_MESSAGE_TO_CLIENT, &b"answer"[..]));
            let mut frame = Vec::new();
            write_response(&mut frame, pushed.opaque, &Response::ok());
            requester.write(&frame);
        });
        assert_eq!(reply_to("producer-of-asker"), SUCCESS);
    });
    assert_eq!(reply_to("nobody"), SYSTEM_ERROR);
    assert_eq!([&knows, &other].map(|broker| broker.client().bounds(REPLIES, 0).1), [0, 2]);
}
