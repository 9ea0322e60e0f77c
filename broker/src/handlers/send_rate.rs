//! Enforces `sendRateByTopic` and `sendRateByClient` with the generic cell rate algorithm (GCRA). Each limited topic or
//! client has a theoretical arrival time, `paid_ns`, which every message advances. It may run one second ahead, which
//! allows a burst. All shards share a fixed-size table of these times.
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::error::BrokerError;

const SLOTS: usize = 1 << 17;
/// The number of adjacent hash table slots searched for a topic's or client's limiter. If none matches, the slot that
/// is furthest from its rate limit is reused.
const WAYS: usize = 8;
const SECOND_NS: u64 = 1_000_000_000;

struct Slot {
    name: AtomicU64,
    paid_ns: AtomicU64,
}

static TABLE: [Slot; SLOTS] = [const { Slot { name: AtomicU64::new(0), paid_ns: AtomicU64::new(0) } }; SLOTS];
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns the limiter state of a topic or client: the time, in ns, up to which its sends have used up the allowed
/// rate. The rate is part of the hash key, so changing it resets the limiter.
fn slot_of(name: impl Hash, rate: u32, now_ns: u64) -> &'static AtomicU64 {
    let mut hasher = DefaultHasher::new();
    (name, rate).hash(&mut hasher);
    let name = hasher.finish();
    let ways = &TABLE[name as usize % (SLOTS - WAYS)..][..WAYS];
    let slot = ways.iter().find(|slot| slot.name.load(Relaxed) == name).unwrap_or_else(|| {
        let least = ways.iter().min_by_key(|slot| slot.paid_ns.load(Relaxed).max(now_ns)).expect("WAYS is not 0");
        least.name.store(name, Relaxed);
        least
    });
    &slot.paid_ns
}

/// Counts `messages` that `client` sends to `topic`.
///
/// # Errors
/// Fails, without counting the messages, if the topic or the client is over its rate limit.
pub(super) fn admit(config: &BrokerConfig, topic: &str, client: IpAddr, messages: usize) -> Result<(), BrokerError> {
    admit_at(config, topic, client, messages as u64, EPOCH.elapsed().as_nanos() as u64)
}

fn admit_at(config: &BrokerConfig, topic: &str, client: IpAddr, messages: u64, now_ns: u64) -> Result<(), BrokerError> {
    let of_topic = config.topic_rates.of(topic).map(|rate| (rate, slot_of(topic, rate, now_ns)));
    let of_client = config.client_rates.of(&client).map(|rate| (rate, slot_of(client, rate, now_ns)));
    let is_over = |(_, paid): &(u32, &AtomicU64)| paid.load(Relaxed) >= now_ns + SECOND_NS;
    let refused = |who: String, rate: u32, key: &str| {
        Err(BrokerError::Busy(format!("[RATE_LIMIT]{who} is over its {rate} messages a second ({key})").into()))
    };
    if let Some((rate, _)) = of_topic.filter(is_over) {
        return refused(format!("topic {topic}"), rate, "sendRateByTopic");
    }
    if let Some((rate, _)) = of_client.filter(is_over) {
        return refused(format!("client {client}"), rate, "sendRateByClient");
    }
    for (rate, paid) in of_topic.into_iter().chain(of_client) {
        paid.fetch_max(now_ns, Relaxed);
        paid.fetch_add((messages * SECOND_NS).div_ceil(rate.into()), Relaxed);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::config::ConfigValue;
    use uringmq_broker_rules::config::rates::Rates;

    #[test]
    fn each_name_gets_its_rate_after_a_burst_of_one_second() {
        let mut config = BrokerConfig::default();
        (config.topic_rates, config.client_rates) = (Rates::read("*:10").unwrap(), Rates::read("10.0.0.1:15").unwrap());
        let admitted = |topic: &str, client: &str, messages, ms: u64| {
            let admit = |_: &i32| admit_at(&config, topic, client.parse().unwrap(), messages, ms * 1_000_000).is_ok();
            (0..100).filter(admit).count()
        };
        assert_eq!(admitted("A", "10.0.0.1", 1, 0), 10);
        assert_eq!(admitted("B", "10.0.0.1", 1, 0), 5, "the rest of the client's rate");
        assert_eq!(admitted("B", "10.0.0.2", 1, 0), 5, "refused messages cost the topic nothing");
        assert_eq!(admitted("A", "10.0.0.2", 1, 300), 3);
        assert_eq!(admitted("C", "10.0.0.2", 30, 300), 1, "a batch above the rate passes, and is paid off");
        assert_eq!([2300, 2400].map(|ms| admitted("C", "10.0.0.2", 1, ms)), [0, 1]);
    }
}
