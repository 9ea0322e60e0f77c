//! A message as one line of JSON: what `store dump`, `store export` and `admin export` write, and `admin import` reads.
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uringmq_proto::message::{NAME_END, VALUE_END, properties, push_property, write_offset_id};
use uringmq_proto::record::{PROPERTIES_BYTES_MAX, Record};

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
    }
}

/// The members of a [`Line`] that an import uses. Only a body is required.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", expecting = "a JSON object")]
pub(crate) struct ReadLine {
    pub topic: Option<String>,
    pub broker: Option<String>,
    pub store_host: Option<String>,
    pub queue: u16,
    pub born_timestamp: Option<i64>,
    pub flag: i32,
    pub sys_flag: i32,
    properties: BTreeMap<String, String>,
    body: Option<String>,
    body_base64: Option<String>,
}

impl ReadLine {
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(text).map_err(|error| error.to_string().replace(" at line 1 column", " at column"))
    }

    pub fn take_body(&mut self) -> Result<Vec<u8>, String> {
        let body = match (self.body.take(), &self.body_base64) {
            (Some(text), None) => text.into_bytes(),
            (None, Some(text)) => BASE64_STANDARD.decode(text).map_err(|error| format!("bodyBase64: {error}"))?,
            _ => return Err("it needs exactly one of body and bodyBase64".to_owned()),
        };
        if body.is_empty() { Err("the body is empty".to_owned()) } else { Ok(body) }
    }

    pub fn encoded_properties(&self) -> Result<String, String> {
        let mut text = String::new();
        for (name, value) in &self.properties {
            if [name, value].iter().any(|part| part.contains([NAME_END, VALUE_END])) {
                return Err(format!("the property {name:?} holds the byte 1 or 2"));
            }
            push_property(&mut text, name, value);
        }
        match text.len() {
            ..=PROPERTIES_BYTES_MAX => Ok(text),
            bytes => Err(format!("the properties have {bytes} bytes, limit {PROPERTIES_BYTES_MAX}")),
        }
    }
}
