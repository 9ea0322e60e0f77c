//! A batch is judged by item, unless it is stored as one record. [`super`] defines the terms.
use super::*;
use uringmq_kit::frames::json_frame;
use uringmq_kit::{batch_of, send_field};
use uringmq_proto::codes::response;

/// Sends a batch of `(name, body)` items, whose property `by` has the name. Returns the offset id of each.
fn send_batch(client: &mut Client, by: &str, items: &Pairs<'_>) -> Vec<String> {
    let properties = Vec::from_iter(items.iter().map(|(name, _)| props(&[(by, *name)])));
    let items = Vec::from_iter(items.iter().zip(&properties).map(|(item, text)| (item.1.as_bytes(), text.as_str())));
    let sent = client.send_batch(TOPIC, 0, &items);
    assert_eq!(sent.code, response::SUCCESS, "{sent:?}");
    sent.msg_id.split(',').map(str::to_owned).collect()
}

#[test]
fn a_regrouped_batch_stores_its_new_items_and_names_all() {
    for by in [UNIQ_KEY, DEDUP_KEY] {
        let (_server, mut client) = start(&format!("batch-{by}"), "shards=2");
        let alone = stored(&mut client, &[(by, "A")], "a");
        let first = send_batch(&mut client, by, &[("B", "b"), ("C", "c")]);
        assert_eq!(send_batch(&mut client, by, &[("B", "b"), ("C", "c")]), first);
        let ids = send_batch(&mut client, by, &[("C", "c"), ("D", "d"), ("A", "a"), ("E", "e")]);
        assert_eq!(bodies(&mut client, TOPIC), ["a", "b", "c", "d", "e"]);
        let messages = client.pull_all(TOPIC, 0, 0, 5);
        let host = &alone.get("msgId").unwrap()[..16];
        assert_eq!(ids, [2, 3, 0, 4].map(|offset| format!("{host}{:016X}", messages[offset].phy_offset)));
    }
}

#[test]
fn items_with_one_name_or_none_are_stored_in_their_order() {
    let (_server, mut client) = start("batch-order", "");
    stored(&mut client, &[(UNIQ_KEY, "A")], "on");
    send_batch(&mut client, UNIQ_KEY, &[("A", "off"), ("A", "on"), ("B", "plumless")]);
    // Its body has the same CRC-32.
    send_batch(&mut client, UNIQ_KEY, &[("B", "buckeroo"), ("C", "c")]);
    send_batch(&mut client, "other", &[("D", "d"), ("D", "d")]);
    assert_eq!(bodies(&mut client, TOPIC), ["on", "off", "on", "plumless", "buckeroo", "c", "d", "d"]);
}

#[test]
fn a_send_that_overtakes_a_batch_with_a_resend_is_stored() {
    let (_server, mut client) = start("batch-overtaken", "");
    let [old, lamp] = ["old", "lamp"].map(|key| props(&[(DEDUP_KEY, key)]));
    client.sent(TOPIC, 0, &old, b"x");
    client.sent(TOPIC, 0, &lamp, b"on");
    let ext = with_fields(send_ext(TOPIC, "0", "", "0"), &[(send_field::BATCH, "true")]);
    let items = batch_of(&[(b"x".as_slice(), old.as_str()), (b"off".as_slice(), lamp.as_str())]);
    let batch = json_frame(request::SEND_BATCH_MESSAGE, 1000, 0, &ext, &items);
    let single = json_frame(request::SEND_MESSAGE_V2, 1001, 0, &send_ext(TOPIC, "0", &lamp, "0"), b"on");
    client.write(&[batch, single].concat());
    assert_eq!([(); 2].map(|()| is_duplicate(&client.receive().unwrap())), [false; 2]);
    assert_eq!(client.bounds(TOPIC, 0).1, 4);
}

#[test]
fn an_inner_batch_is_one_message() {
    let (_server, mut client) = start("inner-batch", "");
    client.create_topic_with("Inner", "1", &format!("+queue.type=BatchCQ,{WINDOW}"));
    let sends = [("A", 3), ("B", 2), ("B", 2), ("A", 3), ("A", 4)];
    assert_eq!(sends.map(|(id, count)| client.send_inner_batch("Inner", 0, id, count)), [0, 3, 3, 0, 5]);
    assert_eq!(client.bounds("Inner", 0).1, 9);
}
