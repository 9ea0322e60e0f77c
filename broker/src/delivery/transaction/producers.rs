//! Sends the check request for a half message to one of its group's producers.
use super::{HalfMessages, number_of};
use crate::access;
use crate::control::Control;
use crate::shard::Shard;
use crate::shard::appends::Receipt;
use std::rc::Rc;
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::held::Contents;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::record::{self, NewRecord, Record};
use uringmq_remoting::ConnId;

/// The connections of the half message's producer group that are authorized to send to its real topic.
fn producers_of(shard: &Shard, half: &Record<'_>) -> Vec<ConnId> {
    let property = |name| message::property(half.properties, name);
    let clients = shard.get::<Control>().clients.borrow();
    let may_see = |conn: &_| access::client_may_send(shard, *conn, property(prop::REAL_TOPIC).unwrap_or_default());
    property(prop::PGROUP)
        .and_then(|group| clients.producers(group))
        .map(|members| members.map(|member| member.conn).filter(may_see).collect())
        .unwrap_or_default()
}

/// Whether the message's producer group has no eligible connection right now. False for a message without a group: no
/// producer will ever appear for it, so its checks must count toward the limit.
pub(super) fn lacks_producer(shard: &Shard, half: &Record<'_>) -> bool {
    message::property(half.properties, prop::PGROUP).is_some() && producers_of(shard, half).is_empty()
}

/// Sends `CHECK_TRANSACTION_STATE` to one producer of the message's group. The producer replies with an
/// `END_TRANSACTION` request that names the copy's offsets.
pub(super) fn send_check(shard: &Rc<Shard>, half: &Record<'_>, properties: &str, copy: &Receipt) {
    let property = |name| message::property(properties, name);
    let service = shard.get::<HalfMessages>();
    let producers = producers_of(shard, half);
    let round_robin = service.round_robin.get();
    service.round_robin.set(round_robin.wrapping_add(1));
    let Some(conn) = producers.get(round_robin % producers.len().max(1)) else { return };
    let Some(body) = check_request_body(shard, half, properties, copy) else { return };
    service.checks.set(service.checks.get() + 1);
    let mut offset_id = String::new();
    message::write_offset_id(&mut offset_id, shard.store_host, copy.phy.0);
    let key = property(prop::UNIQ_KEY).unwrap_or_default().to_owned();
    let ext: Vec<(&'static str, Value<'static>)> = vec![
        ("topic", names::TRANS_HALF_TOPIC.into()),
        ("tranStateTableOffset", copy.queue_offset.0.into()),
        ("commitLogOffset", copy.phy.0.into()),
        ("msgId", key.clone().into()),
        ("transactionId", key.into()),
        ("offsetMsgId", offset_id.into()),
        ("bname", shard.config.borrow().broker_name.clone().into()),
    ];
    shard.push_oneway(*conn, request::CHECK_TRANSACTION_STATE, ext, body);
}

/// Encodes the body of a check request: the copy's record, with its real topic and queue id.
fn check_request_body(shard: &Shard, half: &Record<'_>, properties: &str, copy: &Receipt) -> Option<Vec<u8>> {
    let real = NewRecord {
        topic: message::property(properties, prop::REAL_TOPIC)?,
        queue_id: number_of(half, prop::REAL_QID)? as u32,
        flag: half.flag,
        sys_flag: half.sys_flag & !sys_flag::TRANSACTION_MASK,
        born_timestamp_ms: half.born_timestamp_ms,
        born_host: half.born_host,
        store_host: shard.store_host,
        reconsume_times: half.reconsume_times,
        prepared_transaction_offset: 0,
        body: &Contents::of(half).body,
        properties,
        more_properties: "",
    };
    let mut bytes = Vec::new();
    record::encode(&mut bytes, &real).ok()?;
    record::patch(&mut bytes, copy.queue_offset.0, copy.phy.0, copy.store_timestamp_ms);
    Some(bytes)
}
