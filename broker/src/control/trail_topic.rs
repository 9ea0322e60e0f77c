//! Appends [audit records](uringmq_proto::audit) to their topic, and creates that. Runs on a master's shard 0.
use crate::control::{Control, confirm, ensure_saved_topic};
use uringmq_broker_rules::metadata::attributes::RESERVE_TIME;
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::writer::sync_log;
use uringmq_proto::audit::Record;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::response;
use uringmq_proto::command::Response;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names::{AUDIT_TOPIC, perm};

/// The `reserve.time` with which the topic is created: 90 days.
const RESERVE_HOURS: u32 = 90 * 24;
/// The most records in one write or one relay.
pub(super) const BATCH_MAX: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    ForDisk,
    ForReplicas,
}

pub(super) async fn store(control: &Control, records: &[Record], wait: Wait) -> Result<(), BrokerError> {
    let shard = &control.shard;
    if control.topics.borrow().get(AUDIT_TOPIC).is_none() {
        let attributes = [(RESERVE_TIME.to_owned(), RESERVE_HOURS.to_string())].into();
        control.topics.store(TopicConfig { perm: perm::READ, attributes, ..TopicConfig::new(AUDIT_TOPIC, 1) });
        control.settle(control.topics_changed(&[AUDIT_TOPIC.into()])).await?;
    }
    let topic = ensure_saved_topic(control, AUDIT_TOPIC).await?;
    let wait_durable = wait == Wait::ForReplicas && confirm::is_replicated(shard);
    let gather = |record: &Record| {
        let mut properties = String::new();
        message::push_property(&mut properties, prop::UNIQ_KEY, &record.id.to_string());
        let body = record.to_json();
        shard.gather_in(
            &NewMessage { wait_durable, ..NewMessage::own(shard, &topic, &properties, body.as_bytes()) },
            &[],
        )
    };
    let gathered = Vec::from_iter(records.iter().map(gather));
    shard.push_appends();
    for message in gathered {
        message?.stored().await?;
    }
    Ok(sync_log(shard).await?)
}

/// Stores the records in the body of a `RELAY_AUDIT_RECORDS`. Its sender repeats the request if this fails.
pub(crate) async fn take_relayed(control: &Control, body: &[u8], from: &str) -> Result<Response, BrokerError> {
    if control.shard.is_slave() || !control.shard.holds_lease() {
        return Err(BrokerError::refused(response::SLAVE_NOT_AVAILABLE, "only a master stores audit records"));
    }
    let mut records: Vec<Record> =
        serde_json::from_slice(body).map_err(|error| BrokerError::Body(error.to_string()))?;
    if records.len() > BATCH_MAX {
        return Err(BrokerError::Body(format!("it has {} records, limit {BATCH_MAX}", records.len())));
    }
    for record in &mut records {
        record.relayed_by = Some(from.to_owned());
    }
    store(control, &records, Wait::ForReplicas).await?;
    Ok(Response::ok())
}
