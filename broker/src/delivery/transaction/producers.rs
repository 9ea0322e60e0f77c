//! Sends the check request for a half message to a producer that can answer it.
//!
//! Only a producer that knows the transaction can answer. So the members of its group are ranked by closeness: the
//! client that sent it comes first, then those that send to its topic, then the others.
//! A farther member is asked only if all closer ones are *silent*, which means that they leave checks unanswered.
use super::{Transactions, age_ms};
use crate::access;
use uringmq_broker_rules::metadata::clients::Client;
use uringmq_broker_rules::metadata::senders::{Candidate, Member, Transaction, to_ask};
use uringmq_broker_rules::transaction::half::{next_to_ask, real_queue};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::Receipt;
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::held::Contents;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::record::{self, NewRecord, Record};
use uringmq_proto::types::ConnId;

/// The connections to ask about a half message: the closest members of its producer group that may send to its topic.
fn producers_of(transactions: &Transactions, half: &Record<'_>) -> Vec<ConnId> {
    let property = |name| message::property(half.properties, name).unwrap_or_default();
    let clients = transactions.control.local().clients.borrow();
    let members = clients.producers(property(prop::PGROUP)).into_iter().flatten();
    let members =
        members.filter(|member| access::client_may_send(transactions.access, member.conn, property(prop::REAL_TOPIC)));
    let Some(topic) = transactions.shard.topic(property(prop::REAL_TOPIC)) else {
        return members.map(|member| member.conn).collect();
    };
    let asked = Transaction {
        topic: topic.id,
        id: property(prop::UNIQ_KEY),
        born_host: half.born_host,
        sender: property(prop::TRAN_SENDER).parse().ok(),
    };
    let pass = transactions.totals.passes();
    let rank = |client: &Client| {
        let member = Member { conn: client.conn, peer: client.peer, client_id: &client.client_id };
        let closeness = clients.senders.closeness(&member, &asked)?;
        Some(Candidate { conn: client.conn, closeness, is_silent: clients.senders.is_silent(client.conn, pass) })
    };
    to_ask(&Vec::from_iter(members.filter_map(rank)), pass)
}

/// Whether the message's producer group has no eligible connection right now. False for a message without a group: no
/// producer will ever appear for it, so its checks must count toward the limit.
pub(super) fn lacks_producer(transactions: &Transactions, half: &Record<'_>) -> bool {
    message::property(half.properties, prop::PGROUP).is_some() && producers_of(transactions, half).is_empty()
}

/// Remembers a message that [`lacks_producer`] for a finding, if it is old enough to have missed a check.
pub(super) fn record_missed_check(transactions: &Transactions, half: &Record<'_>) {
    let config = transactions.shard.config.borrow();
    let first_check_ms = config.transaction_timeout_ms.saturating_add(config.transaction_check_ms);
    if age_ms(&transactions.shard, half) as u64 >= first_check_ms {
        transactions.stuck.add_unanswered(half);
    }
}

/// Sends `CHECK_TRANSACTION_STATE` to one producer of the message's group. The producer replies with an
/// `END_TRANSACTION` request that names the copy's offsets.
pub(super) fn send_check(transactions: &Transactions, half: &Record<'_>, properties: &str, copy: &Receipt) {
    let shard = &transactions.shard;
    let property = |name| message::property(properties, name);
    let producers = producers_of(transactions, half);
    let Some(conn) = next_to_ask(half, &producers) else { return };
    let Some(body) = check_request_body(shard, half, properties, copy) else { return };
    transactions.totals.add_check();
    transactions.control.local().clients.record_check(*conn, transactions.totals.passes());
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
        queue_id: real_queue(half)? as u32,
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
