//! Fuzzes the parsers of stored records, client batches, properties, receipt and recall handles, message ids, tag
//! expressions and SQL92.
use super::seeds::{Seeds, goldens, texts};
use uringmq_filter::Expression;
use uringmq_proto::receipt::Receipt;
use uringmq_proto::record::{self, Found};
use uringmq_proto::{message, recall};

pub fn seeds() -> Seeds {
    let more = texts(&[
        "TAGS\u{1}a\u{2}KEYS\u{1}k l\u{2}UNIQ_KEY\u{1}7F\u{2}DELAY\u{1}3\u{2}",
        "a BETWEEN -1 AND 0x7fL OR NOT (b IN ('x', 'y''z') AND c IS NOT NULL) OR d CONTAINS 'é' OR e <> 1.5e3 /* c */",
        "TAGS STARTSWITH 'a' AND TAGS NOT ENDSWITH 'b' AND a >= 017 AND b = TRUE -- c",
        "TagA || TagB",
        "7 1700000000000 60000 3 1 broker-a 0 9",
        "7F00000100002A9F0000000000000400",
        &recall::handle("T", "broker-a", 1_700_000_000_000, "7F00"),
    ]);
    [goldens(&["record-", "batch"]), more].concat()
}

pub fn check(input: &[u8]) {
    let _ = (record::store_timestamp_ms(input), record::stated_bytes(input), record::parse(input, true));
    if let Ok(Found::Record(found)) = record::parse(input, false) {
        assert!(found.bytes <= input.len());
        assert_eq!(record::stated_bytes(input), Some(found.bytes));
        assert_eq!(record::store_timestamp_ms(input), Some(found.store_timestamp_ms));
        record::index_key_hashes(found.topic, found.properties, found.sys_flag, drop);
    }
    let items: Vec<_> = message::batch_items(input).map_while(Result::ok).collect();
    let mut batch = Vec::new();
    for item in &items {
        message::push_batch_item(&mut batch, item);
    }
    assert_eq!(message::batch_items(&batch).map(Result::unwrap).collect::<Vec<_>>(), items);
    text(&String::from_utf8_lossy(input));
}

fn text(text: &str) {
    let rest = message::without(text, &["TAGS"]);
    assert!(message::properties(text).filter(|(name, _)| *name != "TAGS").eq(message::properties(&rest)));
    record::index_key_hashes("T", text, 0, drop);
    let _ = (recall::parse(text), message::parse_offset_id(text), Receipt::parse_at(text, "broker-a"));
    if let Ok(receipt) = Receipt::parse(text) {
        assert_eq!(Receipt::parse(&receipt.text()).map(|again| again.text()), Ok(receipt.text()));
    }
    let _ = uringmq_broker::handlers::pull::parse(text, "TAG", 0);
    // The text before the first NUL is the SQL expression; the rest is used as the value of every property.
    let (sql, value) = text.split_once('\0').unwrap_or((text, "5"));
    if let Ok(expression) = Expression::parse(sql) {
        for value in [None, Some(value), Some("true"), Some("-9223372036854775808")] {
            assert_eq!(expression.matches(|_| value), matches!(expression.evaluate(|_| value), Ok(Some(true))));
        }
    }
}
