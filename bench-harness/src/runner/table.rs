//! The loads of all presets. To add one, add a row to [`LOADS`].
use super::load::{Action, Backlog, Cache, Load, Protocol, Servers};
use super::metric::Goal::{AtMost, Disk, Nothing, Own, Part, Times};
use super::metric::Metric::{Amplification, BytesRead, Cpu, Cycles, MsgPerS, P50, P99, P999, Refused, SystemCalls};
use crate::load::Pace::{Closed, Open};
use crate::load::{Kind, mixed};
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

pub(crate) const QUEUES: u32 = 8;

/// Sends in a closed loop of 8 connections with 32 requests in flight on each. Other loads state how they differ.
pub(crate) const SEND: Load = Load {
    name: "send",
    title: "sends, 8 x 32",
    action: Action::Send,
    protocol: Protocol::Remoting,
    pace: Closed(32),
    conns: 8,
    size: None,
    batch: 1,
    kind: Kind::Plain,
    topics: 1,
    queues: QUEUES,
    backlog: None,
    cache: Cache::Untouched,
    warmup_secs_min: 0.0,
    servers: Servers::Plain,
    goals: &[(MsgPerS, Nothing)],
};
const ONE: Load = Load { conns: 1, pace: Closed(1), ..SEND };
const RECEIPT: Load = Load { action: Action::Receipt { groups: 1 }, goals: &[(P50, Nothing), (P99, Nothing)], ..SEND };
const TOPICS: Load = Load { queues: 4, servers: Servers::WithManyTopics, ..SEND };
/// The long warm-up keeps the creation of consume queue files out of the measurement. UringMQ creates them at its first
/// checkpoint.
const TOPICS_OPEN: Load = Load { pace: Open(10_000.0), warmup_secs_min: 20.0, ..TOPICS };
const LAGGING: Load = Load { action: Action::Pull, backlog: Some(INTERLEAVED), servers: Servers::WithBacklogs, ..SEND };
const LONE: Load = Load { conns: 1, queues: 1, ..LAGGING };
const EVICTED: Load = Load { cache: Cache::Evicted, servers: Servers::WithColdBacklogs, ..LAGGING };

pub(crate) const BATCHES: Backlog =
    Backlog { topic: "backlog", topics: 1, queues: QUEUES, batch: 32, inflight: 4, share: 1.0 };
pub(crate) const SINGLES: Backlog = Backlog { topic: "singles", batch: 1, inflight: 32, share: 0.3, ..BATCHES };
const INTERLEAVED: Backlog = Backlog { topic: "interleaved", queues: 64, share: 1.0, ..SINGLES };

const OPEN_10K: &str = "open loop 10 k msg/s";
const ONE_TOPIC_OPEN: &str = "one topic of 4 queues, open loop 10 k msg/s";
const ONE_TOPIC_CLOSED: &str = "one topic of 4 queues, closed loop 8 x 32";

/// In the order in which `bench compare` runs and shows them.
#[rustfmt::skip]
pub(crate) const LOADS: &[Load] = &[
    Load { name: "closed", title: "closed loop, 8 connections x 32",
        goals: &[(MsgPerS, Times(8.0)), (P999, Part(10.0)), (Amplification, AtMost(2.3)), (Cpu, Nothing),
                 (SystemCalls, Nothing), (Cycles, Nothing)], ..SEND },
    Load { name: "drain", title: "drain, 8 connections", action: Action::Pull, backlog: Some(BATCHES),
        goals: &[(MsgPerS, Times(2.0))], ..SEND },
    Load { name: "closed-100b", title: "closed loop, 8 x 32, 100 B", size: Some(100),
        goals: &[(MsgPerS, Times(8.0))], ..SEND },
    Load { name: "batch", title: "batches of 32, 8 x 8", pace: Closed(8), batch: 32,
        goals: &[(MsgPerS, Times(5.0))], ..SEND },
    Load { name: "large", title: "128 KiB, 8 x 2", pace: Closed(2), size: Some(128 << 10),
        goals: &[(MsgPerS, Disk(0.85))], ..SEND },
    Load { name: "one", title: "1 x 1",
        goals: &[(MsgPerS, Times(1.2)), (P999, AtMost(0.5))], ..ONE },
    Load { name: "open-10k", title: OPEN_10K, pace: Open(10_000.0),
        goals: &[(P50, AtMost(0.25)), (P99, AtMost(1.0)), (P999, Part(10.0)), (Amplification, AtMost(6.0)),
                 (Cpu, Nothing), (SystemCalls, Nothing), (Cycles, Nothing)], ..SEND },
    Load { name: "open-30k", title: "open loop 30 k msg/s", pace: Open(30_000.0),
        goals: &[(P50, Nothing), (P99, AtMost(1.5)), (P999, Part(12.0)), (Refused, AtMost(0.0))], ..SEND },
    Load { name: "open-100k", title: "open loop 100 k msg/s", pace: Open(100_000.0),
        goals: &[(P99, AtMost(2.0)), (P999, AtMost(10.0)), (Refused, AtMost(0.0))], ..SEND },
    Load { name: "delayed", title: "delayed (level 1), 8 x 32", kind: Kind::Delayed(1), ..SEND },
    Load { name: "transactions", title: "transactional sends, 8 x 32", kind: Kind::Transactional,
        goals: &[(MsgPerS, Nothing), (P999, Nothing)], ..SEND },
    Load { name: "e2e", title: "end to end at 10 k msg/s, long poll", pace: Open(10_000.0),
        goals: &[(P999, Part(10.0))], ..RECEIPT },
    Load { name: "round", title: "one synchronous send at a time",
        goals: &[(MsgPerS, Nothing), (P50, Nothing)], ..ONE },
    SEND,

    Load { name: "sync-1x1", title: "sync flush, 1 x 1", servers: Servers::Syncing,
        goals: &[(MsgPerS, Times(5.0))], ..ONE },
    Load { name: "sync-32x1", title: "sync flush, 32 x 1", conns: 32, servers: Servers::Syncing,
        goals: &[(MsgPerS, Times(4.5))], ..ONE },
    Load { name: "sync-8x32", title: "sync flush, 8 x 32", servers: Servers::Syncing,
        goals: &[(MsgPerS, Times(7.0))], ..SEND },
    Load { name: "one-spin", title: "1 x 1, spinBeforeParkUs=100", servers: Servers::Spinning,
        goals: &[(MsgPerS, Times(1.5)), (P999, AtMost(0.5))], ..ONE },

    Load { name: "topics-1-open", title: ONE_TOPIC_OPEN, goals: &[(P999, Nothing)], ..TOPICS_OPEN },
    Load { name: "topics-1-closed", title: ONE_TOPIC_CLOSED, ..TOPICS },
    Load { name: "topics-5000-open", title: "5,000 topics of 4 queues, open loop 10 k msg/s", topics: 5000,
        goals: &[(P999, Own(2.0, ONE_TOPIC_OPEN, "<= 2x one topic's"))], ..TOPICS_OPEN },
    Load { name: "topics-5000-closed", title: "5,000 topics of 4 queues, closed loop 8 x 32", topics: 5000,
        goals: &[(MsgPerS, Own(0.7, ONE_TOPIC_CLOSED, ">= 70 % of one topic's"))], ..TOPICS },

    Load { name: "drain-evicted", title: "drain, evicted", backlog: Some(BATCHES),
        goals: &[(MsgPerS, Nothing), (BytesRead, AtMost(1.2))], ..EVICTED },
    Load { name: "lone", title: "1 queue of 64, cached", cache: Cache::Filled,
        goals: &[(MsgPerS, Times(1.2))], ..LONE },
    Load { name: "sparse", title: "8 queues of 64, cached", cache: Cache::Filled,
        goals: &[(MsgPerS, Times(2.0))], ..LAGGING },
    Load { name: "lone-evicted", title: "1 queue of 64, evicted", conns: 1, queues: 1,
        goals: &[(MsgPerS, Nothing), (BytesRead, AtMost(8.0))], ..EVICTED },
    Load { name: "sparse-evicted", title: "8 queues of 64, evicted",
        goals: &[(MsgPerS, Nothing), (BytesRead, AtMost(3.0))], ..EVICTED },
    Load { name: "beside-lag", title: "10 k msg/s beside 8 lagging queues", action: Action::SendBesideLag,
        pace: Open(10_000.0),
        goals: &[(P50, Nothing), (P99, Own(2.0, OPEN_10K, "<= 2x alone"))], ..EVICTED },
    Load { name: "fanout", title: "2 k msg/s to 10 groups, end to end", action: Action::Receipt { groups: 10 },
        pace: Open(2000.0), servers: Servers::WithBacklogs, ..RECEIPT },
    Load { name: "mixed", title: "mixed, end to end", action: Action::Mixed, pace: Open(5000.0), conns: 4,
        topics: mixed::TOPICS as u32, queues: 4, warmup_secs_min: 1.0, servers: Servers::WithBacklogs,
        backlog: Some(Backlog { topic: "mixed", topics: mixed::TOPICS as u32, queues: 4, ..SINGLES }), ..RECEIPT },
    // Last of its kind, because Apache's broker processes the acknowledgements a minute later.
    Load { name: "pop", title: "pop and acknowledge", action: Action::Pop,
        backlog: Some(Backlog { topic: "popped", share: 0.3, ..BATCHES }),
        goals: &[(MsgPerS, Nothing), (Cpu, Nothing)], ..LAGGING },

    Load { name: "grpc-send", title: "gRPC sends, 4 x 64", protocol: Protocol::Grpc, conns: 4, pace: Closed(64),
        ..SEND },
    Load { name: "grpc-drain", title: "gRPC push consumer drains a backlog", protocol: Protocol::Grpc,
        action: Action::Pop, backlog: Some(SINGLES), ..SEND },
    Load { name: "grpc-e2e", title: "gRPC end to end, push consumer", protocol: Protocol::Grpc, conns: 1,
        pace: Open(500.0), ..RECEIPT },
];

pub(crate) fn find(name: &str) -> Option<&'static Load> {
    LOADS.iter().find(|load| load.name == name)
}

/// Returns a load that the code itself names.
pub(crate) fn named(name: &str) -> Load {
    *find(name).expect("the load is in the table")
}

/// Parses the name of a load in a flag.
pub(crate) fn parser() -> impl TypedValueParser<Value = Load> {
    let values = LOADS.iter().map(|load| PossibleValue::new(load.name).help(load.title));
    PossibleValuesParser::new(values).map(|name| named(&name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_load_has_its_own_name_and_title_and_a_consumer_has_a_backlog() {
        assert_eq!(BTreeSet::from_iter(LOADS.iter().map(|load| load.name)).len(), LOADS.len());
        assert_eq!(BTreeSet::from_iter(LOADS.iter().map(|load| load.title)).len(), LOADS.len());
        for load in LOADS {
            assert!(!load.goals.is_empty() && (load.sends() || load.backlog.is_some()), "{}", load.name);
        }
    }

    #[test]
    fn grpc_runs_all_loads_but_those_that_its_client_cannot_express() {
        let refused = LOADS.iter().filter(|load| load.by(Protocol::Grpc).is_err()).map(|load| load.name);
        let wanted = "batch delayed transactions topics-5000-open topics-5000-closed drain-evicted lone sparse \
                      lone-evicted sparse-evicted beside-lag fanout mixed";
        assert_eq!(Vec::from_iter(refused).join(" "), wanted);
        assert_eq!(named("one").by(Protocol::Grpc).unwrap().protocol, Protocol::Grpc);
        assert_eq!(named("grpc-send").by(Protocol::Remoting).unwrap().protocol, Protocol::Grpc);
    }

    #[test]
    fn only_plain_sends_can_be_followed_to_their_receipt() {
        assert_eq!(named("large").to_receipt().unwrap().action, Action::Receipt { groups: 1 });
        assert_eq!(named("fanout").to_receipt().unwrap().action, Action::Receipt { groups: 10 });
        assert!(named("delayed").to_receipt().is_err() && named("drain").to_receipt().is_err());
    }
}
