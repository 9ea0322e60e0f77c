//! A message as one line of JSON: what `store dump`, `store export` and `admin export` write, and `admin import` reads.
pub(crate) mod read;

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::ValueEnum;
use serde::Serialize;
use std::collections::BTreeMap;
use uringmq_proto::message::{properties, write_offset_id};
use uringmq_proto::record::Record;

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// Omit the body
    None,
    /// As text, or as base64 if the body is not valid UTF-8
    Utf8,
    /// As base64
    Base64,
}

/// A record as it is printed.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Line<'a> {
    offset: u64,
    bytes: usize,
    topic: &'a str,
    /// Only a running cluster knows the broker's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<&'a str>,
    queue: i32,
    queue_offset: i64,
    msg_id: String,
    store_timestamp: i64,
    store_host: String,
    born_timestamp: i64,
    born_host: String,
    flag: i32,
    sys_flag: i32,
    reconsume_times: i32,
    prepared_transaction_offset: i64,
    properties: BTreeMap<&'a str, &'a str>,
    body_bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dropped: bool,
}

/// The line of a record that a limit or a purge has dropped. It has no properties and no body.
pub(crate) fn dropped_line<'a>(record: &Record<'a>) -> Line<'a> {
    Line { properties: BTreeMap::new(), dropped: true, ..line(record, Body::None) }
}

pub(crate) fn line<'a>(record: &Record<'a>, body: Body) -> Line<'a> {
    let mut msg_id = String::new();
    write_offset_id(&mut msg_id, record.store_host, record.phy_offset as u64);
    let text = if body == Body::Utf8 { std::str::from_utf8(record.body).ok() } else { None };
    Line {
        offset: record.phy_offset as u64,
        bytes: record.bytes,
        topic: record.topic,
        broker: None,
        queue: record.queue_id,
        queue_offset: record.queue_offset,
        msg_id,
        store_timestamp: record.store_timestamp_ms,
        store_host: record.store_host.to_string(),
        born_timestamp: record.born_timestamp_ms,
        born_host: record.born_host.to_string(),
        flag: record.flag,
        sys_flag: record.sys_flag,
        reconsume_times: record.reconsume_times,
        prepared_transaction_offset: record.prepared_transaction_offset,
        properties: properties(record.properties).collect(),
        body_bytes: record.body.len(),
        body: text,
        body_base64: (body != Body::None && text.is_none()).then(|| BASE64_STANDARD.encode(record.body)),
        dropped: false,
    }
}
