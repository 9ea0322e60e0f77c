//! Topics with `dedup.window` store a resent message once, and every other message too.
//!
//! - A *resend* repeats an earlier send, and *twins* are two such sends in flight at once.
//! - A message's *name* is its property `DEDUP_KEY`, or else its sender and its id, `UNIQ_KEY`. The broker's *table*
//!   has the latest record of each name, for as long as the *window* lasts.
//! - The broker puts a *stamp* on each record that it has checked. A message that arrives with a stamp is a copy, and
//!   is stored unless its sender has given it a new key.
//! - A *list* is a record with a part of the table. A start loads the lists, and scans only the log behind them.
//!
//! Tests use [`stored`] for a send that must count as new, and [`resent`] for one that must not.
mod batches;
mod copies;
mod distinct;
mod doubt;
mod gateway;
mod identity;
mod pressure;
pub(crate) mod recovery;
mod responses;
mod waiting;

use crate::common::Server;
use crate::common::state::{bodies, shards};
use uringmq_kit::{Client, eventually, props, send_ext, send_field, with_fields};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::message::prop::{self, DEDUP_KEY, DEDUP_STAMP, UNIQ_KEY};

const TOPIC: &str = "T";
const WINDOW: &str = "+dedup.window=3600";

type Pairs<'a> = [(&'a str, &'a str)];

/// Creates [`TOPIC`] with two queues and [`WINDOW`].
fn with_topic(mut client: Client) -> Client {
    client.create_topic_with(TOPIC, "2", WINDOW);
    client
}

fn start(name: &str, settings: &str) -> (Server, Client) {
    let server = Server::start(&format!("dedup-{name}"), settings);
    let client = with_topic(server.client());
    (server, client)
}

/// Sends to queue 0 of [`TOPIC`], unless `fields` replaces those fields of the header.
fn try_send(client: &mut Client, fields: &Pairs<'_>, properties: &Pairs<'_>, body: &str) -> OwnedCommand {
    let properties = props(properties);
    let ext = with_fields(send_ext(TOPIC, "0", &properties, "0"), fields);
    client.call(request::SEND_MESSAGE_V2, &ext, body.as_bytes())
}

#[track_caller]
fn is_duplicate(response: &OwnedCommand) -> bool {
    assert_eq!(response.code, response::SUCCESS, "{response:?}");
    response.get("duplicate") == Some("true")
}

/// Sends a message, and asserts that the broker takes it for a new one.
#[track_caller]
fn stored(client: &mut Client, properties: &Pairs<'_>, body: &str) -> OwnedCommand {
    let response = try_send(client, &[], properties, body);
    assert!(!is_duplicate(&response), "{properties:?} {body} was taken for a resend");
    response
}

/// Sends a message as a client's retry does, to queue 1 and with a new born time. Asserts that it gets the response
/// `first`, and that this queue stays empty.
#[track_caller]
fn resent(client: &mut Client, properties: &Pairs<'_>, body: &str, first: &OwnedCommand) {
    let response = try_send(
        client,
        &[(send_field::QUEUE_ID, "1"), (send_field::BORN_TIMESTAMP, "1700000003000")],
        properties,
        body,
    );
    assert!(is_duplicate(&response), "{properties:?} {body} was stored again");
    for field in ["queueId", "queueOffset", "msgId", "transactionId", "recallHandle"] {
        assert_eq!(response.get(field), first.get(field), "{field}");
    }
    assert_eq!(client.bounds(TOPIC, 1).1, 0);
}

#[track_caller]
fn await_bodies(client: &mut Client, wanted: &[&str]) {
    assert!(eventually(|| bodies(client, TOPIC) == wanted), "{:?}", bodies(client, TOPIC));
}
