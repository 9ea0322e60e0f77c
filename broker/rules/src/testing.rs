//! Helpers shared by the unit tests of several modules.
use uringmq_proto::record::{self, NewRecord};

/// A small stored record of queue 0 with the body `x`.
pub fn record(topic: &str, properties: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    record::encode(&mut bytes, &new_record(topic, properties, b"x")).expect("a small record");
    bytes
}

pub fn new_record<'a>(topic: &'a str, properties: &'a str, body: &'a [u8]) -> NewRecord<'a> {
    let host = "127.0.0.1:1".parse().expect("an address");
    NewRecord {
        topic,
        queue_id: 0,
        flag: 0,
        sys_flag: 0,
        born_timestamp_ms: 1,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        properties,
        more_properties: "",
    }
}
