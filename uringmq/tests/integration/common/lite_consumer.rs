//! Sends to lite topics of the parent topic `P`, and consumes them in the group `g`. [`super::lite`] builds the
//! requests.
use super::Server;
use super::lite::{self, Who};
use serde_json::Value;
use uringmq_kit::{Client, Message, props};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::names::lite_queue;
pub(crate) const SETTINGS: &str = "enableLmq=true\nenableMultiDispatch=true\nflushConsumerOffsetInterval=100";
pub(crate) const ME: Who<'_> = ("P", "g", "me");
/// An invisible time in milliseconds that outlasts the test.
pub(crate) const AN_HOUR: &str = "3600000";
/// A poll time in milliseconds, for a pop that must wait for its messages.
pub(crate) const HELD: &str = "50000";
/// The response code of a pop without messages.
pub(crate) const NOTHING: i32 = response::POLLING_TIMEOUT;

/// Creates the parent topic and a group that is bound to it.
pub(crate) fn prepare(server: &Server) -> Client {
    let mut client = server.client();
    client.create_topic_with("P", "1", "+message.type=LITE,+lite.topic.expiration=10");
    client.bind_group("g", "P", &[]);
    client
}

pub(crate) fn of_lite(lite: &str) -> String {
    props(&[("__LITE_TOPIC", lite)])
}

/// Sends one message to each of the comma-separated `lites`, and waits until it is readable at `offset`.
pub(crate) fn send(client: &mut Client, lites: &str, offset: i64) {
    for lite in lites.split(',') {
        client.sent("P", 0, &of_lite(lite), format!("{lite}{offset}").as_bytes());
        client.await_end(&lite_queue("P", lite), 0, offset + 1);
    }
}

pub(crate) fn change(client: &mut Client, who: Who<'_>, action: &str, lites: &str) -> OwnedCommand {
    client.call(request::LITE_SUBSCRIPTION_CTL, &[], lite::change(who, action, lites, None).as_bytes())
}

pub(crate) fn subscribe(client: &mut Client, who: Who<'_>, lites: &str) {
    assert_eq!(change(client, who, "COMPLETE_ADD", lites).code, response::SUCCESS);
}

pub(crate) fn pop(client: &mut Client, who: Who<'_>, poll: &str) -> OwnedCommand {
    client.call(request::POP_LITE_MESSAGE, &lite::pop_ext(who, "32", AN_HOUR, poll), b"")
}

/// Acknowledges all messages of a pop response and returns their bodies.
pub(crate) fn ack(client: &mut Client, popped: &OwnedCommand) -> Vec<String> {
    assert_eq!(popped.code, response::SUCCESS, "{popped:?}");
    let one = |message: &Message| {
        let [name, offset] = ["__LITE_TOPIC", "INNER_MULTI_QUEUE_OFFSET"].map(|key| message.prop(key).expect(key));
        client.ok(request::ACK_MESSAGE, &lite::ack_ext("P", "g", name, offset, &lite::handle(popped)), b"");
        message.text()
    };
    Message::all(&popped.body).iter().map(one).collect()
}

/// Pops and acknowledges exactly the `expected` bodies, which are listed by lite topic and then in delivery order.
pub(crate) fn consume(client: &mut Client, expected: &[&str]) {
    let mut bodies = Vec::new();
    while bodies.len() < expected.len() {
        let popped = pop(client, ME, HELD);
        bodies.extend(ack(client, &popped));
    }
    bodies.sort_by_key(|body| body.as_bytes()[0]);
    assert_eq!(bodies, expected);
    assert_eq!(pop(client, ME, "0").code, NOTHING);
}

pub(crate) fn broker_info(client: &mut Client) -> Value {
    client.json(request::GET_BROKER_LITE_INFO, &[])
}
