//! A simple consumer's waiting receive, for a topic on two broker groups. Every receive names the broker `a`.
use super::*;
use crate::common::routes::{master, name_server};
use crate::common::{Node, test_dir};
use uringmq_gateway::client::Stream;
use uringmq_kit::{free_port, props};

struct Two {
    _names: Node,
    brokers: [Node; 2],
    grpc: Grpc,
}

impl Two {
    /// Each broker has one queue of the topic `t`, and `a` has the gateway.
    fn start(name: &str, kind: &str, more: &str) -> Self {
        let dir = test_dir(name);
        let names = name_server(&dir, "names", [127, 0, 0, 1], free_port()).started();
        let list = [names.addr.to_string()];
        let brokers =
            [("a", ON), ("b", "")].map(|(name, own)| master(&dir, name, &list, &[own, more].concat()).started());
        for broker in &brokers {
            broker.client().create_topic_with("t", "1", &format!("+message.type={kind}"));
        }
        let grpc = Grpc::connect(&brokers[0]);
        grpc.await_route("t", 2);
        Two { _names: names, brokers, grpc }
    }

    fn request(&self, poll_ms: i64) -> ReceiveMessageRequest {
        let broker = Some(Broker { name: "a".into(), ..Default::default() });
        let message_queue = Some(MessageQueue { topic: Resource::named("t"), broker, ..Default::default() });
        let long_polling_timeout = Some(Duration::of_ms(poll_ms));
        ReceiveMessageRequest { message_queue, batch_size: 1, long_polling_timeout, ..ask("g", "t") }
    }

    fn begin(&self) -> Stream {
        wait(self.grpc.0.start("ReceiveMessage", &self.request(20_000))).unwrap()
    }

    /// Waits until the gateway watches both brokers, each with one request.
    fn await_watches(&self) {
        self.brokers.iter().for_each(|broker| broker.client().await_polling("t", "g", -1, 1));
    }

    fn send(&self, broker: usize, text: &str) {
        self.brokers[broker].client().sent("t", 0, "", text.as_bytes());
    }
}

#[track_caller]
fn only_message(receive: Stream) -> Message {
    let (status, mut messages) = wait(read_delivery(receive));
    assert_eq!(messages.len(), 1, "{status:?}");
    messages.remove(0)
}

#[test]
fn a_waiting_receive_gets_a_message_of_either_broker_and_takes_no_other() {
    let two = Two::start("grpc-any-broker", "NORMAL", "");
    for (broker, other) in [(1, 0), (0, 1)] {
        let receive = two.begin();
        two.await_watches();
        two.send(broker, "awaited");
        let got = only_message(receive);
        assert_eq!((body(&got), two.grpc.ack("g", &got)), ("awaited", Code::Ok));
        // A pop that was left waiting would hide this message for ten minutes.
        two.send(other, "later");
        let got = only_message(two.begin());
        assert_eq!((body(&got), system(&got).delivery_attempt()), ("later", 1));
    }
}

#[test]
fn waiting_receives_share_their_watches_and_all_get_messages() {
    let two = Two::start("grpc-shared-watches", "NORMAL", "");
    let receives = [(); 4].map(|()| two.begin());
    two.await_watches();
    for (broker, text) in [(1, "0"), (1, "1"), (1, "2"), (0, "3")] {
        two.send(broker, text);
    }
    let mut bodies = receives.map(|receive| body(&only_message(receive)).to_owned());
    bodies.sort();
    assert_eq!(bodies, ["0", "1", "2", "3"]);
}

#[test]
fn an_ordered_queue_of_the_other_broker_waits_for_its_acknowledgement() {
    let two = Two::start("grpc-any-fifo", "FIFO", "");
    let receive = two.begin();
    two.await_watches();
    for text in ["first", "second"] {
        two.send(1, text);
    }
    let first = only_message(receive);
    assert_eq!(body(&first), "first");
    assert_eq!(two.grpc.receive(&two.request(200)), []);
    let receive = two.begin();
    two.await_watches();
    assert_eq!(two.grpc.ack("g", &first), Code::Ok);
    assert_eq!(body(&only_message(receive)), "second");
}

#[test]
fn a_receive_with_an_attempt_id_or_of_a_push_consumer_stays_at_its_broker() {
    let two = Two::start("grpc-own-broker", "NORMAL", "");
    assert_eq!(two.grpc.receive(&two.request(200)), []);
    two.send(1, "elsewhere");
    assert_eq!(two.grpc.receive(&ReceiveMessageRequest { auto_renew: true, ..two.request(200) }), []);
    assert_eq!(two.grpc.receive(&ReceiveMessageRequest { attempt_id: Some("one".into()), ..two.request(200) }), []);
    assert_eq!(body(&only_message(two.begin())), "elsewhere");
}

#[test]
fn a_silent_broker_does_not_hold_up_a_waiting_receive() {
    let two = Two::start("grpc-any-silent", "NORMAL", "");
    let receive = two.begin();
    two.await_watches();
    two.brokers[1].signal("STOP");
    two.send(0, "served");
    assert_eq!(body(&only_message(receive)), "served");
}

#[test]
fn a_lite_consumer_gets_a_message_of_the_other_broker() {
    let two = Two::start("grpc-any-lite", "LITE", "enableLmq=true\nenableMultiDispatch=true");
    two.brokers.iter().for_each(|broker| broker.client().bind_group("g", "t", &[]));
    let (topic, group) = (Resource::named("t"), Resource::named("g"));
    let sync = SyncLiteSubscriptionRequest { topic, group, lite_topic_set: vec!["x".into()], ..Default::default() };
    assert_eq!(two.grpc.status("SyncLiteSubscription", &sync), Status::ok());
    let receive = two.begin();
    two.brokers[1].client().sent("t", 0, &props(&[(uringmq_proto::message::prop::LITE_TOPIC, "x")]), b"lite");
    assert_eq!(body(&only_message(receive)), "lite");
}
