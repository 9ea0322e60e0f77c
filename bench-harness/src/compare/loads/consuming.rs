//! Consumer loads: lagging, POP and tailing consumers.
use super::Goal::{AtMost, Nothing, Own, Times};
use super::Metric::{BytesRead, Cpu, MsgPerS, P50, P99};
use super::{Row, row};

pub(in crate::compare) struct Consuming {
    pub key: &'static str,
    pub backlog: Option<Backlog>,
    /// The arguments of `uringmq bench`.
    pub command: &'static str,
    pub method: Method,
    pub rows: &'static [Row],
}

/// The messages stored before a load's first round.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::compare) struct Backlog {
    pub command: &'static str,
    /// The backlog's size, as a fraction of `--backlog-gb`.
    pub share: f64,
}

#[derive(Clone, Copy, PartialEq)]
pub(in crate::compare) enum Method {
    AsItIs,
    /// The load runs once before the measurement, to fill the caches.
    Cached,
    /// The log is taken out of the page cache first.
    Evicted,
    /// Like `Evicted`, but measures a producer while consumers read 8 of the 64 queues at a time.
    BesideProducer,
}

/// A backlog sent in batches to 8 queues.
pub(in crate::compare) const BATCHES: Backlog =
    Backlog { command: "send --topic backlog --conns 8 --batch 32 --inflight 4", share: 1.0 };
const INTERLEAVED: Backlog =
    Backlog { command: "send --topic interleaved --queues 64 --conns 8 --inflight 32", share: 1.0 };
const MANY_TOPICS: Backlog =
    Backlog { command: "send --topic mixed --topics 200 --queues 4 --conns 8 --inflight 32", share: 0.3 };

const LONE: &str = "pull --topic interleaved --queues 1 --no-check";
const SPARSE: &str = "pull --topic interleaved --queues 8 --conns 8 --no-check";

/// All consumer loads. Those that share a backlog must be adjacent, so that it is filled only once.
pub(in crate::compare) const CONSUMING: &[Consuming] = &[
    Consuming {
        key: "drain-evicted",
        backlog: Some(BATCHES),
        command: "pull --topic backlog --conns 8 --no-check",
        method: Method::Evicted,
        rows: &[row("drain, evicted", MsgPerS, Nothing), row("drain, evicted", BytesRead, AtMost(1.2))],
    },
    Consuming {
        key: "lone",
        backlog: Some(INTERLEAVED),
        command: LONE,
        method: Method::Cached,
        rows: &[row("1 queue of 64, cached", MsgPerS, Times(1.2))],
    },
    Consuming {
        key: "sparse",
        backlog: Some(INTERLEAVED),
        command: SPARSE,
        method: Method::Cached,
        rows: &[row("8 queues of 64, cached", MsgPerS, Times(2.0))],
    },
    Consuming {
        key: "lone-evicted",
        backlog: Some(INTERLEAVED),
        command: LONE,
        method: Method::Evicted,
        rows: &[row("1 queue of 64, evicted", MsgPerS, Nothing), row("1 queue of 64, evicted", BytesRead, AtMost(8.0))],
    },
    Consuming {
        key: "sparse-evicted",
        backlog: Some(INTERLEAVED),
        command: SPARSE,
        method: Method::Evicted,
        rows: &[
            row("8 queues of 64, evicted", MsgPerS, Nothing),
            row("8 queues of 64, evicted", BytesRead, AtMost(3.0)),
        ],
    },
    Consuming {
        key: "beside-lag",
        backlog: Some(INTERLEAVED),
        command: "pull --topic interleaved --conns 8 --no-check",
        method: Method::BesideProducer,
        rows: &[
            row("10 k msg/s beside 8 lagging queues", P50, Nothing),
            row("10 k msg/s beside 8 lagging queues", P99, Own(2.0, "open loop 10 k msg/s", "<= 2x alone")),
        ],
    },
    Consuming {
        key: "fanout",
        backlog: None,
        command: "e2e --topic fanout --conns 8 --groups 10 --rate 2000 --warmup 0.5",
        method: Method::AsItIs,
        rows: &[
            row("2 k msg/s to 10 groups, end to end", P50, Nothing),
            row("2 k msg/s to 10 groups, end to end", P99, Nothing),
        ],
    },
    Consuming {
        key: "mixed",
        backlog: Some(MANY_TOPICS),
        command: "mixed --topic mixed --queues 4 --conns 4 --warmup 1",
        method: Method::AsItIs,
        rows: &[row("mixed, end to end", P50, Nothing), row("mixed, end to end", P99, Nothing)],
    },
    // Last, because Apache's broker processes the acknowledgements a minute later.
    Consuming {
        key: "pop",
        backlog: Some(Backlog { command: "send --topic popped --conns 8 --batch 32 --inflight 4", share: 0.3 }),
        command: "pop --topic popped --conns 8",
        method: Method::AsItIs,
        rows: &[row("pop and acknowledge", MsgPerS, Nothing), row("pop and acknowledge", Cpu, Nothing)],
    },
];
