//! Enforces `sendRateByTopic`, `sendRateByClient` and `sendRateByUser` with the generic cell rate algorithm (GCRA). Each
//! limited topic, client or user has a theoretical arrival time, `paid_ns`, which every message advances. It may run one
//! second ahead, which allows a burst. All shards share a fixed-size table of these times.
use crate::access::Access;
use crate::access::traffic::Sent;
use crate::handlers::request::Request;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message;
use uringmq_security::signature::ACCESS_KEY;

const SLOTS: usize = 1 << 17;
/// The number of adjacent hash table slots searched for a subject's limiter. If none matches, the slot that is
/// furthest from its rate limit is reused.
const WAYS: usize = 8;
const SECOND_NS: u64 = 1_000_000_000;

struct Slot {
    name: AtomicU64,
    paid_ns: AtomicU64,
}

static TABLE: [Slot; SLOTS] = [const { Slot { name: AtomicU64::new(0), paid_ns: AtomicU64::new(0) } }; SLOTS];
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// What a rate applies to.
#[derive(Clone, Copy, Hash)]
enum Subject<'a> {
    Topic(&'a str),
    Client(IpAddr),
    User(&'a str),
}

impl Subject<'_> {
    fn rate(self, config: &BrokerConfig) -> Option<u32> {
        match self {
            Subject::Topic(name) => config.topic_rates.of(name),
            Subject::Client(address) => config.client_rates.of(&address),
            Subject::User(name) => config.user_rates.of(name),
        }
    }

    fn key(self) -> &'static str {
        match self {
            Subject::Topic(_) => "sendRateByTopic",
            Subject::Client(_) => "sendRateByClient",
            Subject::User(_) => "sendRateByUser",
        }
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Topic(name) => write!(f, "topic {name}"),
            Subject::Client(address) => write!(f, "client {address}"),
            Subject::User(name) => write!(f, "user {name}"),
        }
    }
}

/// The subjects of one send: its topic, its client, and its user if it has one.
type Subjects<'a> = [Option<Subject<'a>>; 3];

fn subjects<'a>(topic: &'a str, client: IpAddr, user: Option<&'a str>) -> Subjects<'a> {
    [Some(Subject::Topic(topic)), Some(Subject::Client(client)), user.map(Subject::User)]
}

/// Returns a subject's limiter state: the time, in ns, up to which its sends have used up the allowed rate. The rate is
/// part of the hash key, so changing it resets the limiter.
fn slot_of(subject: Subject<'_>, rate: u32, now_ns: u64) -> &'static AtomicU64 {
    let mut hasher = DefaultHasher::new();
    (subject, rate).hash(&mut hasher);
    let name = hasher.finish();
    let ways = &TABLE[name as usize % (SLOTS - WAYS)..][..WAYS];
    let slot = ways.iter().find(|slot| slot.name.load(Relaxed) == name).unwrap_or_else(|| {
        let least = ways.iter().min_by_key(|slot| slot.paid_ns.load(Relaxed).max(now_ns)).expect("WAYS is not 0");
        least.name.store(name, Relaxed);
        least
    });
    &slot.paid_ns
}

/// Counts a send against its rates, and as its user's traffic.
///
/// # Errors
/// Fails, without using up any rate, if the topic, the client or the user is over its limit.
pub(super) fn admit(
    access: &Access,
    config: &BrokerConfig,
    req: &Request<'_>,
    header: &SendMessage<'_>,
) -> Result<(), BrokerError> {
    let client = req.origin.peer.ip();
    let user = access.verified_user(req.cmd.ext.get(ACCESS_KEY), client);
    let has_limits = !config.topic_rates.is_empty()
        || !config.client_rates.is_empty()
        || (user.is_some() && !config.user_rates.is_empty());
    if !has_limits && user.is_none() {
        return Ok(());
    }
    let body = req.cmd.body;
    let (messages, body_bytes) = if header.batch {
        let items = message::batch_items(body).map_while(Result::ok);
        items.fold((0, 0), |(messages, bytes), item| (messages + 1, bytes + item.body.len() as u64))
    } else {
        (1, body.len() as u64)
    };
    let outcome = if has_limits {
        admit_at(config, subjects(header.topic, client, user), messages, EPOCH.elapsed().as_nanos() as u64)
    } else {
        Ok(())
    };
    if let Some(user) = user {
        let sent = match outcome {
            Ok(()) => Sent { messages, body_bytes, limited_messages: 0 },
            Err(_) => Sent { limited_messages: messages, ..Sent::default() },
        };
        access.traffic.count(user, sent);
    }
    outcome
}

fn admit_at(config: &BrokerConfig, subjects: Subjects<'_>, messages: u64, now_ns: u64) -> Result<(), BrokerError> {
    let limits = subjects.map(|subject| {
        let subject = subject?;
        let rate = subject.rate(config)?;
        Some((subject, rate, slot_of(subject, rate, now_ns)))
    });
    for (subject, rate, paid) in limits.into_iter().flatten() {
        if paid.load(Relaxed) >= now_ns + SECOND_NS {
            let remark = format!("[RATE_LIMIT]{subject} is over its {rate} messages a second ({})", subject.key());
            return Err(BrokerError::Busy(remark.into()));
        }
    }
    for (_, rate, paid) in limits.into_iter().flatten() {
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
            let send = subjects(topic, client.parse().unwrap(), None);
            (0..100).filter(|_| admit_at(&config, send, messages, ms * 1_000_000).is_ok()).count()
        };
        assert_eq!(admitted("A", "10.0.0.1", 1, 0), 10);
        assert_eq!(admitted("B", "10.0.0.1", 1, 0), 5, "the rest of the client's rate");
        assert_eq!(admitted("B", "10.0.0.2", 1, 0), 5, "refused messages cost the topic nothing");
        assert_eq!(admitted("A", "10.0.0.2", 1, 300), 3);
        assert_eq!(admitted("C", "10.0.0.2", 30, 300), 1, "a batch above the rate passes, and is paid off");
        assert_eq!([2300, 2400].map(|ms| admitted("C", "10.0.0.2", 1, ms)), [0, 1]);
    }

    #[test]
    fn a_user_has_one_rate_for_all_topics_and_addresses() {
        let mut config = BrokerConfig::default();
        config.topic_rates = Rates::read("orders:8").unwrap();
        config.user_rates = Rates::read("orders:8;*:20").unwrap();
        let admitted = |topic: &str, client: &str, user: Option<&str>| {
            let send = subjects(topic, client.parse().unwrap(), user);
            (0..100).filter(|_| admit_at(&config, send, 1, 0).is_ok()).count()
        };
        assert_eq!(admitted("X", "10.0.1.1", Some("orders")), 8);
        assert_eq!(admitted("Y", "10.0.1.2", Some("orders")), 0);
        assert_eq!(admitted("orders", "10.0.1.1", Some("ann")), 8, "a topic shares nothing with a user of its name");
        assert_eq!(admitted("X", "10.0.1.1", Some("ann")), 12, "the rest of the user's rate");
        assert_eq!(admitted("X", "10.0.1.1", Some("bob")), 20);
        assert_eq!(admitted("X", "10.0.1.1", None), 100);
    }
}
