//! Finishes a move that `mqadmin remappingStaticTopic` has left undecided, because the messages in the new part reach
//! nobody until then. The new leader takes the steps that `mqadmin` would have taken, with the same result, so an
//! `mqadmin` that was only slow does no harm.
//!
//! A static topic's logical queue is a list of *parts* (items, in Apache's mapping), each a physical queue on one
//! broker. The broker with the last part is its *leader*. A move adds a part whose logical start is *undecided*, stops
//! the writes to the old part, and then decides that start from the old part's end.
use super::moves::physical_end;
use crate::handlers::Services;
use std::time::Duration;
use tracing::info;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::metadata::mappings::{Part, PhysicalQueue, is_decided};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::mapping::{LogicQueueMappingItem, TopicQueueMappingDetail};
use uringmq_proto::body::topic::TopicConfigAndMapping;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::Value;
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::{body, fastjson};

const FINDING: &str = "staticTopics";
/// A move takes less than a second. One that two looks in a row find undecided has been interrupted.
const WATCH_PERIOD: Duration = Duration::from_secs(5);
/// A new part starts at a multiple of this.
const OFFSET_BLOCK: i64 = 10_000;

/// A master's task, on shard 0.
pub(crate) async fn watch_moves(services: &Services) {
    let shard = &services.shard;
    let mut before = Vec::new();
    while !shard.stopping.is_closed() {
        let now = undecided_mappings(services);
        let mut failure = None;
        for mapping in now.iter().filter(|mapping| before.contains(*mapping)) {
            if let Err(error) = advance(services, mapping).await {
                failure = Some(format!(
                    "the move of static topic {} to this broker was interrupted, so its new messages are not delivered. \
                     The broker finishes it once it can change the old leader's mapping; the last attempt failed: {error}",
                    mapping.topic
                ));
            }
        }
        match failure {
            Some(text) => shard.findings.set(FINDING, Level::Fault, text),
            None => shard.findings.clear(FINDING),
        }
        before = now;
        shard.sleep(WATCH_PERIOD).await;
    }
}

/// The mappings in which this broker leads a queue whose start is undecided.
fn undecided_mappings(services: &Services) -> Vec<TopicQueueMappingDetail> {
    let (published, stored) = (services.shard.mappings.borrow(), services.control.local().mappings.borrow());
    let undecided = published.iter().filter(|(_, mapping)| mapping.is_undecided());
    undecided.filter_map(|(topic, _)| stored.get(topic).cloned()).collect()
}

/// Takes the next step for each undecided queue: stops the old leader's writes, or else decides the start. The second
/// step waits for the next look, which finds out whether another broker's change has overwritten the first.
async fn advance(services: &Services, own: &TopicQueueMappingDetail) -> Result<(), BrokerError> {
    let (own_name, topic) = (services.shard.config().broker_name.clone(), own.topic.as_str());
    for (&queue, items) in own.hosted_queues.iter() {
        let [.., old, new] = &items[..] else { continue };
        if new.bname != own_name || is_decided(new) {
            continue;
        }
        let theirs = fetch(services, &old.bname, topic).await?;
        let their_items = theirs.mapping_detail.as_ref().and_then(|mapping| mapping.hosted_queues.get(&queue));
        let their_last = their_items.and_then(|items| items.last());
        let old_still_leads = their_last.is_some_and(|last| last.generation < new.generation);
        if old_still_leads {
            info!(topic, queue, old_leader = old.bname, "stopping the old part of a queue whose move was interrupted");
            replace_items(services, &old.bname, theirs, own.epoch, (queue, items.clone())).await?;
            continue;
        }
        let place = PhysicalQueue { queue: old.queue_id as u32, delta: old.delta() };
        let end = physical_end(services, topic, &Part { broker: Some(old.bname.clone()), place, end: None }).await?;
        let start = start_after(end.saturating_add(old.delta()));
        let mut decided = items.clone();
        decided[items.len() - 1].logic_offset = start;
        info!(topic, queue, start, "finishing the interrupted move of a queue");
        replace_items(services, &own_name, fetch(services, &own_name, topic).await?, own.epoch, (queue, decided))
            .await?;
    }
    Ok(())
}

/// The logical offset at which `mqadmin` starts the part that follows one with this `end`: the first multiple of the
/// block that is more than half a block away.
fn start_after(end: i64) -> i64 {
    (end.saturating_add(OFFSET_BLOCK / 2) / OFFSET_BLOCK + 1).saturating_mul(OFFSET_BLOCK)
}

async fn fetch(services: &Services, broker: &str, topic: &str) -> Result<TopicConfigAndMapping, BrokerError> {
    // `lo` stands for logical: it asks for the mapping too.
    let fields = [("topic", topic.into()), ("lo", "true".into())];
    body::parse(&call(services, broker, (request::GET_TOPIC_CONFIG, &fields, &[])).await?).map_err(failed)
}

/// Changes one logical queue in the topic that [`fetch`] got from `broker`.
async fn replace_items(
    services: &Services,
    broker: &str,
    TopicConfigAndMapping { mapping_detail, config }: TopicConfigAndMapping,
    epoch: i64,
    (queue, items): (i32, Vec<LogicQueueMappingItem>),
) -> Result<(), BrokerError> {
    let mut mapping = mapping_detail.ok_or_else(|| failed(format!("the topic is not static on {broker}")))?;
    let newest = |items: &Vec<LogicQueueMappingItem>| items.last().map(|item| item.generation);
    if mapping.hosted_queues.get(&queue).and_then(newest) > newest(&items) {
        return Ok(()); // Another move has begun meanwhile.
    }
    mapping.epoch = mapping.epoch.max(epoch);
    mapping.hosted_queues.insert(queue, items);
    let header = CreateTopic::of(&config);
    let body = fastjson::to_vec(&mapping);
    call(services, broker, (request::UPDATE_AND_CREATE_STATIC_TOPIC, &header.ext(), &body)).await?;
    Ok(())
}

/// Sends a request to the master of `broker`, and returns the body of a successful response.
async fn call(
    services: &Services,
    broker: &str,
    request: (i32, &[(&str, Value<'_>)], &[u8]),
) -> Result<Vec<u8>, BrokerError> {
    let timeout = Duration::from_millis(services.shard.config().forward_timeout_ms);
    let response = services
        .control
        .local()
        .peers
        .ask_with_body(services.control.local(), broker, request, timeout)
        .await
        .map_err(failed)?;
    if response.code != code::SUCCESS {
        return Err(failed(format!("{broker} responded: {}", response.remark.unwrap_or_default())));
    }
    Ok(response.body)
}

fn failed(why: impl ToString) -> BrokerError {
    BrokerError::refused(code::SYSTEM_ERROR, why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_part_starts_more_than_half_a_block_after_the_old_one() {
        assert_eq!(
            [0, 4999, 5000, 9999, 10_000, 15_000].map(start_after),
            [10_000, 10_000, 20_000, 20_000, 20_000, 30_000]
        );
    }
}
