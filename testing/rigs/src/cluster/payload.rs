//! The content of the messages that the producers of the cluster rig send, and the check that a broker returns it
//! unaltered.
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;
use uringmq_bench::support::body::{id_of, is_intact};
use uringmq_proto::message::{self, push_property};
use uringmq_proto::record::Record;

pub(super) const TAG: &str = "paid";

fn fields(id: u64) -> [(&'static str, String); 4] {
    [
        ("UNIQ_KEY", format!("{id:032X}")),
        ("KEYS", format!("order-{id}")),
        ("TAGS", TAG.to_owned()),
        ("amount", (100 + id % 900).to_string()),
    ]
}

pub(super) fn properties(id: u64) -> String {
    let mut text = String::new();
    for (name, value) in &fields(id) {
        push_property(&mut text, name, value);
    }
    push_property(&mut text, "WAIT", "true");
    text
}

/// Compares each delivery with what was sent. Fields that the broker fills in are compared with the first delivery.
pub(super) struct Originals {
    /// Largest body, in bytes.
    pub(super) size: usize,
    first_hashes: Mutex<HashMap<u64, u64>>,
}

impl Originals {
    pub(super) fn new(size: usize) -> Originals {
        Originals { size, first_hashes: Mutex::default() }
    }

    /// Returns the id of the record's message, or says how it is altered.
    pub(super) fn check(&self, record: &Record<'_>) -> Result<u64, String> {
        let id = id_of(record.body);
        let altered = |how: String| Err(format!("message {id} at log offset {} is altered: {how}", record.phy_offset));
        if !is_intact(record.body, self.size) {
            return altered("its body differs".to_owned());
        }
        for (name, sent) in fields(id) {
            let found = message::property(record.properties, name);
            if found != Some(sent.as_str()) {
                return altered(format!("{name} is {found:?}, but {sent:?} was sent"));
            }
        }
        let hash = hash_without_body(record);
        if *self.first_hashes.lock().expect("nobody panics holding it").entry(id).or_insert(hash) != hash {
            return altered(format!("its first delivery differed from {:?}", Record { body: &[], ..*record }));
        }
        Ok(id)
    }
}

fn hash_without_body(record: &Record<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.topic, record.queue_id, record.queue_offset, record.phy_offset, record.properties).hash(&mut hasher);
    (record.flag, record.sys_flag, record.reconsume_times, record.prepared_transaction_offset).hash(&mut hasher);
    (record.born_timestamp_ms, record.born_host, record.store_timestamp_ms, record.store_host).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_bench::support::body::write_body;

    #[test]
    fn a_changed_body_property_or_field_is_an_alteration() {
        let (originals, properties, mut body) = (Originals::new(64), properties(900), Vec::new());
        write_body(&mut body, 900, originals.size);
        let host = "127.0.0.1:1".parse().unwrap();
        let sent = Record {
            bytes: 0,
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            phy_offset: 0,
            sys_flag: 0,
            born_timestamp_ms: 1,
            born_host: host,
            store_timestamp_ms: 2,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &body,
            topic: "T",
            properties: &properties,
        };
        assert_eq!(originals.check(&sent), Ok(900));
        let raised = properties.replace("\u{1}100", "\u{1}900");
        for (record, expected) in [
            (Record { body: &body[..9], ..sent }, "its body differs"),
            (Record { properties: &raised, ..sent }, r#"amount is Some("900"), but "100" was sent"#),
            (Record { store_timestamp_ms: 3, ..sent }, "its first delivery differed"),
        ] {
            let why = originals.check(&record).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
        assert_eq!(originals.check(&sent), Ok(900));
    }
}
