//! A topic's size and producers. The producers come from a sample, and so does the size if the broker reports none.
use super::pulls::Pull;
use super::read_ahead::{QUEUE_BYTES_MAX, bytes_of};
use super::{Broker, Cluster, Outcome};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use uringmq_proto::body::stats::{ProducerTable, QueryConsumeQueueBody, TopicStatsTable, WITH_USAGE};
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::QueryConsumeQueue;

/// The number of queues that are sampled on each broker.
const QUEUES_MAX: usize = 16;
/// The number of consume queue entries that are sampled in each queue.
const ENTRIES_MAX: i64 = 256;
/// The number of messages whose senders are sampled in each queue, unless they are large.
const MESSAGES_MAX: usize = 32;
/// The producer group that every Java client registers for its own use.
const INNER_GROUP: &str = "CLIENT_INNER_PRODUCER";

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Size {
    messages: i64,
    /// The bytes of the records on the broker's disk. An estimate is `None` if there are messages, but none to sample.
    bytes: Option<i64>,
    is_estimate: bool,
    /// Whether the broker reports sizes, even if it is still measuring this one.
    #[serde(skip)]
    pub is_reported: bool,
    /// The number of messages that only the tier has, and the store time of the oldest.
    tier_messages: u64,
    tier_oldest_time: Option<i64>,
}

/// The sampled messages of one connected client, or of one host's other connections.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Producer {
    host: String,
    client: Option<String>,
    language: Option<String>,
    groups: BTreeSet<String>,
    messages: u64,
    last_time: i64,
}

/// Producers by host and client id.
pub(crate) type Producers = BTreeMap<(IpAddr, Option<String>), Producer>;

/// Returns the id and the offsets of each queue that has messages, the most recently written first.
fn filled_queues(stats: &TopicStatsTable) -> Vec<(i32, Range<i64>)> {
    let mut rows = Vec::from_iter(stats.offset_table.iter().filter(|(_, row)| row.min_offset < row.max_offset));
    rows.sort_by_key(|(_, row)| Reverse(row.last_update_timestamp));
    rows.into_iter().map(|(queue, row)| (queue.queue_id, row.min_offset..row.max_offset)).collect()
}

impl Cluster {
    pub(crate) fn topic_size(&self, broker: &Broker, topic: &str) -> Outcome<Size> {
        let ext = super::no_aliases(vec![("topic", topic.into()), (WITH_USAGE, true.into())]);
        let stats: TopicStatsTable = self.get(&broker.address, request::GET_TOPIC_STATS_INFO, &ext)?;
        if stats.usage.is_empty() {
            return self.estimated_size(broker, topic, &stats);
        }
        let Some(bytes) = stats.usage.iter().map(|queue| queue.disk_bytes).sum::<Option<u64>>() else {
            return Ok(Size { is_reported: true, ..self.estimated_size(broker, topic, &stats)? });
        };
        Ok(Size {
            messages: stats.offset_table.values().map(|row| row.max_offset - row.min_offset).sum(),
            bytes: Some(bytes as i64),
            is_estimate: false,
            is_reported: true,
            tier_messages: stats.usage.iter().map(|queue| queue.tier_messages).sum(),
            tier_oldest_time: stats.usage.iter().filter_map(|queue| queue.tier_oldest_time).min(),
        })
    }

    /// Extrapolates from the newest consume queue entries, and reads no message.
    fn estimated_size(&self, broker: &Broker, topic: &str, stats: &TopicStatsTable) -> Outcome<Size> {
        let mut queues = filled_queues(stats);
        queues.sort_by_key(|(_, offsets)| Reverse(offsets.end - offsets.start));
        let messages: i64 = queues.iter().map(|(_, offsets)| offsets.end - offsets.start).sum();
        let mut sampled = 0;
        let mut covered_messages = 0.0;
        let mut covered_bytes = 0.0;
        for (queue_id, offsets) in queues.into_iter().take(QUEUES_MAX) {
            let length = offsets.end - offsets.start;
            let count = length.min(ENTRIES_MAX);
            let header = QueryConsumeQueue {
                topic,
                queue_id,
                index: offsets.end - count,
                count: count as i32,
                consumer_group: None,
            };
            let response = self.ok(&broker.address, request::QUERY_CONSUME_QUEUE, &header.ext(), b"")?;
            // There is no body if the entries have left the disk.
            if !response.body.is_empty() {
                let entries = super::parse::<QueryConsumeQueueBody>(&response)?.queue_data;
                let bytes: f64 = entries.iter().map(|entry| f64::from(entry.physic_size)).sum();
                sampled += count;
                covered_messages += length as f64;
                covered_bytes += bytes * length as f64 / count as f64;
            }
        }
        // The queues without a sample are taken to have messages of the same average size.
        let bytes = (covered_bytes * messages as f64 / f64::max(covered_messages, 1.0)).round() as i64;
        let bytes = (sampled > 0 || messages == 0).then_some(bytes);
        Ok(Size { messages, bytes, is_estimate: sampled < messages, ..Size::default() })
    }

    /// Adds the senders of the newest messages on one broker. A sender that is still connected is found by its address.
    pub(crate) fn add_producers(&self, broker: &Broker, topic: &str, all: &mut Producers) -> Outcome<()> {
        let ext = super::no_aliases(vec![("topic", topic.into())]);
        let stats: TopicStatsTable = self.get(&broker.address, request::GET_TOPIC_STATS_INFO, &ext)?;
        let mut sent = Vec::new();
        for (queue, offsets) in filled_queues(&stats).into_iter().take(QUEUES_MAX) {
            let pull = |from: i64| self.pull(&Pull::of_tool(broker, (topic, queue), from, offsets.end - from));
            let newest_bytes = bytes_of(&pull(offsets.end - 1)?.messages);
            let count = (QUEUE_BYTES_MAX / newest_bytes.max(1)).clamp(1, MESSAGES_MAX);
            let mut next = offsets.start.max(offsets.end - count as i64);
            while next < offsets.end {
                let pulled = pull(next)?;
                sent.extend(pulled.messages.iter().map(|message| (message.born_host, message.stored_ms)));
                next = if pulled.next > next { pulled.next } else { offsets.end };
            }
        }
        let table = self.get(&broker.address, request::GET_ALL_PRODUCER_INFO, &[]).unwrap_or_else(|failure| {
            self.warn(format!("the connected producers could not be read: {}", failure.text));
            ProducerTable::default()
        });
        let mut connected: BTreeMap<SocketAddr, Vec<_>> = BTreeMap::new();
        for (group, members) in &table.data {
            for member in members {
                if let Ok(address) = member.remote_ip.trim_start_matches('/').parse() {
                    connected.entry(address).or_default().push((group, member));
                }
            }
        }
        for (address, stored_ms) in sent {
            let memberships = connected.get(&address).map(Vec::as_slice).unwrap_or_default();
            let client = memberships.first().map(|(_, member)| member.client_id.clone());
            let row = all.entry((address.ip(), client.clone())).or_insert_with(|| Producer {
                host: address.ip().to_string(),
                client,
                language: memberships.first().map(|(_, member)| member.language.clone()),
                groups: memberships.iter().map(|(group, _)| (*group).clone()).filter(|it| it != INNER_GROUP).collect(),
                ..Producer::default()
            });
            row.messages += 1;
            row.last_time = row.last_time.max(stored_ms);
        }
        Ok(())
    }
}
