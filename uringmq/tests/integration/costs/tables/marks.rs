//! A repeated count of a group's redriven dead letters reads only the new marks.
use crate::common::Server;
use serde_json::{Value, json};
use uringmq_kit::Client;
use uringmq_proto::codes::request;

const LETTERS: &str = "%DLQ%g";

fn mark(client: &mut Client, offset: u64) {
    let body = json!({"ranges": [[offset, offset + 1]]}).to_string();
    client.ok(request::MARK_REDRIVEN, &[("group", "g"), ("queueId", "0")], body.as_bytes());
}

/// The ranges of each page.
fn pages(client: &mut Client) -> Vec<Value> {
    let (mut pages, mut from) = (Vec::new(), Some(0));
    while let Some(offset) = from {
        let page =
            client.json(request::GET_REDRIVEN, &[("group", "g"), ("queueId", "0"), ("from", &offset.to_string())]);
        from = page["next"].as_u64();
        pages.push(page["ranges"].clone());
    }
    pages
}

#[test]
fn a_second_query_gets_all_marks_as_one_range_in_one_page() {
    let (_server, mut client) = Server::start("costs-marks", "shards=2").with_topic(LETTERS, 1);
    client.send_many(LETTERS, 0, "", 310);
    (0..300).for_each(|offset| mark(&mut client, offset));
    assert_eq!(pages(&mut client).len(), 2);
    mark(&mut client, 305);
    assert_eq!(pages(&mut client), [json!([[0, 300], [305, 306]])]);

    client.delete_topic(LETTERS);
    client.create_topic(LETTERS, 1);
    client.send_many(LETTERS, 0, "", 3);
    mark(&mut client, 1);
    assert_eq!(pages(&mut client), [json!([]), json!([[1, 2]])], "the marks of the deleted topic do not count");
}
