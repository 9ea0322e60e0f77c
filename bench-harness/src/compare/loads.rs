//! The loads of a comparison and the metrics for each. The runs, the table and the report are all derived from this one
//! list.
mod consuming;
mod protocols;

pub(super) use consuming::{BATCHES, Backlog, CONSUMING, Consuming, Method};
pub(super) use protocols::{PROTOCOLS, Protocol};

use super::outcome::Outcome;
use super::sides::Flush;
use uringmq_config::typed;

/// The name of the column that holds fio's measurements of the disk.
pub(super) const FIO: &str = "fio";

/// A metric measured for a load or a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Metric {
    MsgPerS,
    MbPerS,
    P50,
    P99,
    P999,
    /// The percentage of requests that were rejected or got no response.
    Refused,
    Seconds,
    /// Messages that the master acknowledged but its slave lacks after the master is killed.
    Lost,
    Megabytes,
    Kilobytes,
    /// Bytes written to disk per byte appended to the commit log.
    Amplification,
    /// Bytes read from the disk for each byte that consumers got.
    BytesRead,
    /// The server's CPU time per message, in microseconds.
    Cpu,
    /// The server's system calls per message.
    SystemCalls,
    /// The server's CPU cycles per message, in thousands.
    Cycles,
}

impl Metric {
    pub(super) fn unit(self) -> &'static str {
        match self {
            Metric::MsgPerS => "msg/s",
            Metric::MbPerS => "MB/s",
            Metric::P50 | Metric::P99 | Metric::P999 => "ms",
            Metric::Refused => "%",
            Metric::Seconds => "s",
            Metric::Lost => "messages",
            Metric::Megabytes => "MB",
            Metric::Kilobytes => "KB",
            Metric::Amplification | Metric::BytesRead => "x",
            Metric::Cpu => "us",
            Metric::SystemCalls => "calls",
            Metric::Cycles => "k",
        }
    }

    pub(super) fn more_is_better(self) -> bool {
        matches!(self, Metric::MsgPerS | Metric::MbPerS)
    }

    pub(super) fn label(self) -> &'static str {
        match self {
            Metric::P50 => ", p50",
            Metric::P99 => ", p99",
            Metric::P999 => ", p99.9",
            Metric::Refused => ", refused",
            Metric::Lost => ", acknowledged and not on the slave after kill -9",
            Metric::Amplification => ", written to disk per byte of the log",
            Metric::BytesRead => ", read from disk per byte delivered",
            Metric::Cpu => ", processor time a message",
            Metric::SystemCalls => ", system calls a message",
            Metric::Cycles => ", cycles a message",
            _ => "",
        }
    }

    pub(super) fn of(self, outcome: &Outcome) -> f64 {
        match self {
            Metric::MsgPerS => outcome.msg_per_s,
            Metric::P50 => outcome.p50_ms,
            Metric::P99 => outcome.p99_ms,
            Metric::P999 => outcome.p999_ms,
            Metric::Refused => outcome.refused_percent(),
            _ => unreachable!("not a metric that the generator reports"),
        }
    }
}

/// UringMQ's performance target for a metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Goal {
    /// At least this multiple of Apache's result.
    Times(f64),
    /// At most Apache's result divided by this number.
    Part(f64),
    AtMost(f64),
    /// A multiple of UringMQ's own result under another load: the factor, that load's name, and the text for the table.
    Own(f64, &'static str, &'static str),
    /// At least this fraction of fio's result for the disk.
    Disk(f64),
    /// A target stated only as text, which the reader compares with another row.
    Text(&'static str),
    Nothing,
}

/// Targets are bounded by what the null server achieves on this machine. A latency target is at least `FLOOR` times its
/// latency, and a throughput target at most `CEILING` times its throughput.
const FLOOR: f64 = 1.3;
const CEILING: f64 = 0.8;

impl Goal {
    /// Returns the numeric target for `load`, or `None` if there is none or it depends on a missing measurement.
    /// `of(load, side)` must return a median.
    pub(super) fn value(
        self,
        load: &'static str,
        metric: Metric,
        of: impl Fn(&'static str, &'static str) -> Option<f64>,
    ) -> Option<f64> {
        let stated = match self {
            Goal::Times(times) => of(load, "apache")? * times,
            Goal::Part(part) => of(load, "apache")? / part,
            Goal::AtMost(most) => most,
            Goal::Own(times, other, _) => of(other, "uringmq")? * times,
            Goal::Disk(share) => of(load, FIO)? * share,
            Goal::Text(_) | Goal::Nothing => return None,
        };
        Some(match (metric, of(load, "null")) {
            (Metric::MsgPerS, Some(null)) => stated.min(CEILING * null),
            (Metric::P50 | Metric::P99 | Metric::P999, Some(null)) => stated.max(FLOOR * null),
            _ => stated,
        })
    }

    pub(super) fn label(self, metric: Metric) -> String {
        match self {
            Goal::Times(times) => format!(">= {times}x"),
            Goal::Part(part) => format!("<= 1/{part}"),
            Goal::AtMost(0.0) => "none".to_owned(),
            Goal::AtMost(most) if metric.unit() == "x" => format!("<= {most}x"),
            Goal::AtMost(most) => format!("<= {most} {}", metric.unit()),
            Goal::Disk(share) => format!(">= {:.0} % of the disk's", share * 100.0),
            Goal::Text(text) | Goal::Own(_, _, text) => text.to_owned(),
            Goal::Nothing => "-".to_owned(),
        }
    }
}

/// One row of the result table: a load, a metric and UringMQ's target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) load: &'static str,
    pub(super) metric: Metric,
    pub(super) wanted: Goal,
}

const fn row(load: &'static str, metric: Metric, wanted: Goal) -> Row {
    Row { load, metric, wanted }
}

/// A send load on a topic of its own.
pub(super) struct Sends {
    pub(super) key: &'static str,
    pub(super) flush: Flush,
    pub(super) conns: u32,
    /// Generator options, which both `bench send` and `rmqload` must accept.
    pub(super) how: &'static [&'static str],
    pub(super) rows: &'static [Row],
    /// Rows measured on the server process, such as write amplification and CPU time per message.
    pub(super) costs: &'static [Row],
}

use Goal::{AtMost, Disk, Nothing, Own, Part, Text, Times};
use Metric::{
    Amplification, Cpu, Cycles, Kilobytes, Lost, MbPerS, Megabytes, MsgPerS, P50, P99, P999, Refused, Seconds,
    SystemCalls,
};

/// The default loads; `--loads all` runs every one.
pub(super) const SHORT: &[&str] = &["closed", "open-10k", "sync-1x1", "sync-32x1", "drain", "memory", "start"];
/// The loads of `--loads manual` that precede those of [`CONSUMING`].
pub(super) const MANUAL: &[&str] = &["closed", "closed-100b", "batch", "large", "one", "open-10k", "open-30k", "drain"];

pub(super) const SENDS: &[Sends] = &[
    Sends {
        key: "closed",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "1024", "--inflight", "32"],
        rows: &[
            row("closed loop, 8 connections x 32", MsgPerS, Times(8.0)),
            row("closed loop, 8 connections x 32", P999, Part(10.0)),
        ],
        costs: &[
            row("closed loop, 8 connections x 32", Amplification, AtMost(2.3)),
            row("closed loop, 8 connections x 32", Cpu, Nothing),
            row("closed loop, 8 connections x 32", SystemCalls, Nothing),
            row("closed loop, 8 connections x 32", Cycles, Nothing),
        ],
    },
    Sends {
        key: "closed-100b",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "100", "--inflight", "32"],
        rows: &[row("closed loop, 8 x 32, 100 B", MsgPerS, Times(8.0))],
        costs: &[],
    },
    Sends {
        key: "batch",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "1024", "--inflight", "8", "--batch", "32"],
        rows: &[row("batches of 32, 8 x 8", MsgPerS, Times(5.0))],
        costs: &[],
    },
    Sends {
        key: "large",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "131072", "--inflight", "2"],
        rows: &[row("128 KiB, 8 x 2", MsgPerS, Disk(0.85))],
        costs: &[],
    },
    Sends {
        key: "one",
        flush: Flush::Async,
        conns: 1,
        how: &["--size", "1024", "--inflight", "1"],
        rows: &[row("1 x 1", MsgPerS, Times(1.2)), row("1 x 1", P999, AtMost(0.5))],
        costs: &[],
    },
    Sends {
        key: "open-10k",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "1024", "--rate", "10000"],
        rows: &[
            row("open loop 10 k msg/s", P50, AtMost(0.25)),
            row("open loop 10 k msg/s", P99, AtMost(1.0)),
            row("open loop 10 k msg/s", P999, Part(10.0)),
        ],
        costs: &[
            row("open loop 10 k msg/s", Amplification, AtMost(6.0)),
            row("open loop 10 k msg/s", Cpu, Nothing),
            row("open loop 10 k msg/s", SystemCalls, Nothing),
            row("open loop 10 k msg/s", Cycles, Nothing),
        ],
    },
    Sends {
        key: "open-30k",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "1024", "--rate", "30000"],
        rows: &[
            row("open loop 30 k msg/s", P50, Nothing),
            row("open loop 30 k msg/s", P99, AtMost(1.5)),
            row("open loop 30 k msg/s", P999, Part(12.0)),
            row("open loop 30 k msg/s", Refused, AtMost(0.0)),
        ],
        costs: &[],
    },
    Sends {
        key: "open-100k",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "1024", "--rate", "100000"],
        rows: &[
            row("open loop 100 k msg/s", P99, AtMost(2.0)),
            row("open loop 100 k msg/s", P999, AtMost(10.0)),
            row("open loop 100 k msg/s", Refused, AtMost(0.0)),
        ],
        costs: &[],
    },
    Sends {
        key: "delayed",
        flush: Flush::Async,
        conns: 8,
        how: &["--size", "1024", "--inflight", "32", "--delay-level", "1"],
        rows: &[row("delayed (level 1), 8 x 32", MsgPerS, Nothing)],
        costs: &[],
    },
    Sends {
        key: "sync-1x1",
        flush: Flush::Sync,
        conns: 1,
        how: &["--size", "1024", "--inflight", "1"],
        rows: &[row("sync flush, 1 x 1", MsgPerS, Times(5.0))],
        costs: &[],
    },
    Sends {
        key: "sync-32x1",
        flush: Flush::Sync,
        conns: 32,
        how: &["--size", "1024", "--inflight", "1"],
        rows: &[row("sync flush, 32 x 1", MsgPerS, Times(4.5))],
        costs: &[],
    },
    Sends {
        key: "sync-8x32",
        flush: Flush::Sync,
        conns: 8,
        how: &["--size", "1024", "--inflight", "32"],
        rows: &[row("sync flush, 8 x 32", MsgPerS, Times(7.0))],
        costs: &[],
    },
];

/// A load that needs its own broker run, because UringMQ's executors are configured to spin before they park.
pub(super) const SPINNING: Sends = Sends {
    key: "one-spin",
    flush: Flush::Async,
    conns: 1,
    how: &["--size", "1024", "--inflight", "1"],
    rows: &[
        row("1 x 1, spinBeforeParkUs=100", MsgPerS, Times(1.5)),
        row("1 x 1, spinBeforeParkUs=100", P999, AtMost(0.5)),
    ],
    costs: &[],
};
pub(super) const SPINNING_CONF: &[&str] = &["spinBeforeParkUs=100"];

/// A master-slave configuration and the send loads run against it.
pub(super) struct Pairing {
    pub(super) key: &'static str,
    pub(super) flush: Flush,
    /// Lines of the master's configuration.
    pub(super) master: &'static [&'static str],
    pub(super) sends: [Sends; 2],
    pub(super) lost: Row,
}

/// Master configuration that acknowledges a message only once the slave has it too.
const TWO_COPIES: &[&str] = &["brokerRole=SYNC_MASTER", "inSyncReplicas=2"];
pub(super) const ONE_COPY: &[&str] = &["brokerRole=ASYNC_MASTER"];

/// Builds a `Pairing`. This is a macro because `concat!` needs literals to form the load names.
macro_rules! pairing {
    ($key:literal, $name:literal, $flush:expr, $master:expr, $times:expr, $part:expr, $lost:expr) => {
        Pairing {
            key: $key,
            flush: $flush,
            master: $master,
            sends: [
                Sends {
                    key: concat!($key, "-closed"),
                    flush: $flush,
                    conns: 8,
                    how: &["--size", "1024", "--inflight", "32"],
                    rows: &[
                        row(concat!($name, ", 8 x 32"), MsgPerS, $times),
                        row(concat!($name, ", 8 x 32"), P999, $part),
                        row(concat!($name, ", 8 x 32"), Refused, AtMost(0.0)),
                    ],
                    costs: &[],
                },
                Sends {
                    key: concat!($key, "-open"),
                    flush: $flush,
                    conns: 8,
                    how: &["--size", "1024", "--rate", "2000"],
                    rows: &[
                        row(concat!($name, ", open loop 2 k msg/s"), P50, Nothing),
                        row(concat!($name, ", open loop 2 k msg/s"), P999, $part),
                    ],
                    costs: &[],
                },
            ],
            lost: row($name, Lost, $lost),
        }
    };
}

pub(super) const PAIRINGS: &[Pairing] = &[
    pairing!("pair-sync", "pair, 2 copies", Flush::Async, TWO_COPIES, Times(4.0), Part(5.0), AtMost(0.0)),
    pairing!(
        "pair-sync-flush",
        "pair, 2 copies, sync flush",
        Flush::Sync,
        TWO_COPIES,
        Times(4.0),
        Part(5.0),
        AtMost(0.0)
    ),
    pairing!("pair-async", "pair, 1 copy", Flush::Async, ONE_COPY, Nothing, Nothing, Nothing),
    pairing!("pair-async-flush", "pair, 1 copy, sync flush", Flush::Sync, ONE_COPY, Nothing, Nothing, Nothing),
];

const ONE_TOPIC: [Row; 2] = [
    row("one topic of 4 queues, open loop 10 k msg/s", P999, Nothing),
    row("one topic of 4 queues, closed loop 8 x 32", MsgPerS, Nothing),
];
/// Topic counts and their rows: a baseline with one topic, and many topics with each message sent to a random one.
/// Always uses this binary's generator.
pub(super) const TOPICS: [(u32, [Row; 2]); 2] = [
    (1, ONE_TOPIC),
    (
        5000,
        [
            row(
                "5,000 topics of 4 queues, open loop 10 k msg/s",
                P999,
                Own(2.0, ONE_TOPIC[0].load, "<= 2x one topic's"),
            ),
            row(
                "5,000 topics of 4 queues, closed loop 8 x 32",
                MsgPerS,
                Own(0.7, ONE_TOPIC[1].load, ">= 70 % of one topic's"),
            ),
        ],
    ),
];
/// UringMQ's average group commit size under `sync-8x32`. The fio baseline writes that much before each sync.
pub(super) const GROUP: Row = row("sync flush, 8 x 32, bytes a sync", Kilobytes, Nothing);
/// Transactional sends: a half message, then its commit. Latency covers both responses. Always uses this binary's
/// generator.
pub(super) const TRANSACTIONS: [Row; 2] =
    [row("transactional sends, 8 x 32", MsgPerS, Nothing), row("transactional sends, 8 x 32", P999, Nothing)];
pub(super) const DRAIN: Row = row("drain, 8 connections", MsgPerS, Times(2.0));
pub(super) const E2E: Row = row("end to end at 10 k msg/s, long poll", P999, Part(10.0));
/// The time from a batch becoming readable until its held pulls get their responses, under the `e2e` load. Only UringMQ
/// reports it.
pub(super) const WAKE: Row = row("written to visible to a held pull, at 10 k msg/s", P99, AtMost(1.0));
pub(super) const COLD: [Row; 2] = [
    row("open loop 10 k msg/s while a cold backlog is drained", P999, Part(50.0)),
    row("that drain of a cold backlog", MsgPerS, Times(1.5)),
];
pub(super) const CATCH_UP_KEY: &str = "catch-up";
/// The target catch-up rate of a slave, as a fraction of fio's copy rate.
pub(super) const CATCH_UP_SHARE: f64 = 0.8;
const IN_SYNC: Row = row("open loop 2 k msg/s, the slave in step", P999, Nothing);
pub(super) const CATCH_UP: [Row; 4] = [
    row("a slave catches up", MbPerS, Disk(CATCH_UP_SHARE)),
    row("a slave catches up beside a producer", MbPerS, Disk(CATCH_UP_SHARE)),
    IN_SYNC,
    row("open loop 2 k msg/s while it catches up", P999, Own(2.0, IN_SYNC.load, "<= 2x in step")),
];
pub(super) const FIRST: [Row; 2] = [
    row("first 8 s after a start, open loop 10 k msg/s", P99, Text("as warm")),
    row("first 8 s after a start, open loop 10 k msg/s", Refused, AtMost(0.0)),
];
pub(super) const IDLE_CONNECTION: Row = row("memory of an idle connection, of 5,000", Kilobytes, AtMost(20.0));
pub(super) const MEMORY_IDLE: Row = row("resident memory, idle", Megabytes, AtMost(60.0));
pub(super) const MEMORY: Row = row("most resident memory under load", Megabytes, AtMost(350.0));
/// Startup time after a clean stop and after kill -9.
pub(super) const START: [Row; 2] =
    [row("start after a clean stop", Seconds, AtMost(0.3)), row("start after kill -9", Seconds, AtMost(1.0))];
pub(super) const START_LARGE: [Row; 2] = [
    row("start of the large store after a clean stop", Seconds, Text("as the small one")),
    row("start of the large store after kill -9", Seconds, Text("as the small one")),
];
pub(super) const START_QUEUES: [Row; 2] = [
    row("start with many queues after a clean stop", Seconds, AtMost(3.0)),
    row("start with many queues after kill -9", Seconds, AtMost(3.0)),
];

/// Load names that `--loads` accepts besides the send, consumer and master-slave loads.
pub(super) const OTHERS: &[&str] = &[
    "one-spin",
    "topics",
    "transactions",
    "drain",
    "e2e",
    "cold",
    "first",
    "idle",
    "memory",
    "start",
    "start-large",
    "start-queues",
];

/// A group of loads that share their servers. All rounds of one group run before the next group.
#[derive(Clone, Copy, Debug)]
pub(super) enum LoadGroup {
    Session(Flush),
    Spinning,
    Topics,
    Consuming,
    Cold,
    Pairs,
    CatchUp,
}
pub(super) const LOAD_GROUPS: &[LoadGroup] = &[
    LoadGroup::Session(Flush::Async),
    LoadGroup::Session(Flush::Sync),
    LoadGroup::Spinning,
    LoadGroup::Topics,
    LoadGroup::Consuming,
    LoadGroup::Cold,
    LoadGroup::Pairs,
    LoadGroup::CatchUp,
];

impl LoadGroup {
    /// Whether any of `loads` belongs to this group.
    pub(super) fn is_among(self, loads: &[&str]) -> bool {
        loads.iter().any(|&load| match self {
            LoadGroup::Session(flush) => {
                SENDS.iter().any(|sends| sends.key == load && sends.flush == flush)
                    || (flush == Flush::Async && ["transactions", "e2e", "first", "idle", "memory"].contains(&load))
            }
            LoadGroup::Spinning => load == SPINNING.key,
            LoadGroup::Topics => load == "topics",
            LoadGroup::Consuming => CONSUMING.iter().any(|consuming| consuming.key == load),
            LoadGroup::Cold => load == "cold",
            LoadGroup::Pairs => PAIRINGS.iter().any(|pairing| pairing.key == load),
            LoadGroup::CatchUp => load == CATCH_UP_KEY,
        })
    }
}

/// All rows in the order of the table.
pub(super) fn rows() -> Vec<Row> {
    let sends = SENDS.iter().chain([&SPINNING]).flat_map(|s| s.rows.iter().chain(s.costs).copied());
    let of =
        |pairing: &'static Pairing| pairing.sends.iter().flat_map(|s| s.rows.iter().copied()).chain([pairing.lost]);
    let pairs = PAIRINGS.iter().flat_map(of);
    sends
        .chain([GROUP])
        .chain(TOPICS.into_iter().flat_map(|(_, rows)| rows))
        .chain(TRANSACTIONS)
        .chain([DRAIN, E2E, WAKE])
        .chain(CONSUMING.iter().flat_map(|load| load.rows.iter().copied()))
        .chain(PROTOCOLS.iter().flat_map(|load| load.2.as_flattened().iter().copied()))
        .chain(COLD)
        .chain(pairs)
        .chain(CATCH_UP)
        .chain(FIRST)
        .chain([IDLE_CONNECTION, MEMORY_IDLE, MEMORY])
        .chain(START)
        .chain(START_LARGE)
        .chain(START_QUEUES)
        .collect()
}

/// Returns the rows of `load` in which high steal time causes the round to be repeated. Startup loads have none because
/// they repeat each start themselves, and memory loads because steal time does not affect them.
pub(super) fn timed_rows(load: &str) -> Vec<Row> {
    let of = |sends: &Sends| [sends.rows, sends.costs].concat();
    if let Some(sends) = SENDS.iter().chain([&SPINNING]).find(|sends| sends.key == load) {
        return of(sends);
    }
    if let Some(pairing) = PAIRINGS.iter().find(|pairing| pairing.key == load) {
        return pairing.sends.iter().flat_map(of).collect();
    }
    match load {
        "topics" => TOPICS.into_iter().flat_map(|(_, rows)| rows).collect(),
        "transactions" => TRANSACTIONS.to_vec(),
        "drain" => vec![DRAIN],
        "e2e" => vec![E2E],
        "cold" => COLD.to_vec(),
        "first" => FIRST.to_vec(),
        CATCH_UP_KEY => CATCH_UP.to_vec(),
        _ => CONSUMING.iter().filter(|known| known.key == load).flat_map(|known| known.rows).copied().collect(),
    }
}

/// Whether a load runs with SYNC_FLUSH.
pub(super) fn is_sync(load: &str) -> bool {
    let pairs = PAIRINGS.iter().map(|pairing| (pairing.key, pairing.flush));
    SENDS.iter().map(|sends| (sends.key, sends.flush)).chain(pairs).any(|of| of == (load, Flush::Sync))
}

/// The value of `--loads`.
#[derive(Clone, Debug)]
pub(super) struct Chosen {
    pub(super) names: Vec<&'static str>,
    pub(super) schedule: Schedule,
}

impl Chosen {
    /// Whether Apache's side needs its gRPC proxy.
    pub(super) fn needs_proxy(&self) -> bool {
        self.schedule == Schedule::Protocols
    }
}

/// How the servers are scheduled. The sets `manual` and `protocols` keep all servers running at once, and have their
/// own tables.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Schedule {
    OneSideAtATime,
    Manual,
    Protocols,
}

/// Parses `--loads`: comma-separated load names, or one of the sets `short`, `manual`, `protocols`, `all` and `pairs`.
/// `all` excludes the master-slave loads, which need two brokers at a time.
pub(super) fn chosen(text: &str) -> Result<Chosen, String> {
    let consuming = || CONSUMING.iter().map(|load| load.key);
    let alone = || SENDS.iter().map(|s| s.key).chain(consuming()).chain(OTHERS.iter().copied());
    let pairs = || PAIRINGS.iter().map(|pairing| pairing.key).chain([CATCH_UP_KEY]);
    let known = || alone().chain(pairs());
    let unknown = |name: &str| {
        let known = known().collect::<Vec<_>>().join(", ");
        format!("unknown load '{name}'; give one set (short, manual, protocols, all, pairs) or a list of: {known}")
    };
    let names = match text {
        "short" => SHORT.to_vec(),
        "manual" => MANUAL.iter().copied().chain(consuming()).collect(),
        "protocols" => PROTOCOLS.iter().map(|load| load.0).collect(),
        "all" => alone().collect(),
        "pairs" => pairs().collect(),
        list => {
            let find = |name| known().find(|known| *known == name).ok_or_else(|| unknown(name));
            let items = typed::list(list).map_err(|why| why.to_string())?;
            let mut names = items.into_iter().map(find).collect::<Result<Vec<_>, _>>()?;
            // The drain reads what the closed loop has sent.
            if names.contains(&"drain") && !names.contains(&"closed") {
                names.push("closed");
            }
            names
        }
    };
    let schedule = match text {
        "manual" => Schedule::Manual,
        "protocols" => Schedule::Protocols,
        _ => Schedule::OneSideAtATime,
    };
    Ok(Chosen { names, schedule })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(text: &str) -> Result<Vec<&'static str>, String> {
        super::chosen(text).map(|chosen| chosen.names)
    }

    #[test]
    fn every_timed_load_has_rows_that_repeat_it() {
        for load in [chosen("all").unwrap(), chosen("pairs").unwrap()].concat() {
            let exempt = load.starts_with("start") || ["idle", "memory"].contains(&load);
            assert_eq!(timed_rows(load).is_empty(), exempt, "{load}");
        }
    }

    #[test]
    fn loads_are_chosen_by_name() {
        assert_eq!(chosen("one,drain").unwrap(), ["one", "drain", "closed"]);
        assert_eq!(chosen("short").unwrap(), SHORT);
        assert_eq!(chosen("all").unwrap().len(), SENDS.len() + CONSUMING.len() + OTHERS.len());
        assert_eq!(
            chosen("pairs").unwrap(),
            ["pair-sync", "pair-sync-flush", "pair-async", "pair-async-flush", "catch-up"]
        );
        assert_eq!(chosen("closed,pair-sync").unwrap(), ["closed", "pair-sync"]);
        assert!(SHORT.iter().all(|name| chosen("all").unwrap().contains(name)));
        let refused = chosen("one,two").unwrap_err();
        assert!(refused.contains("'two'") && refused.contains("open-30k"), "{refused}");
    }

    #[test]
    fn targets_are_bounded_by_the_null_servers_results() {
        let value = |wanted: Goal, metric, apache, null| {
            wanted.value("this", metric, |load, side| match (load, side) {
                ("this", "apache") => apache,
                ("this", "null") => null,
                ("this", "fio") => Some(500.0),
                ("other", "uringmq") => Some(7.0),
                _ => None,
            })
        };
        let times = |null| value(Times(8.0), MsgPerS, Some(10.0), null);
        assert_eq!((times(None), times(Some(1000.0)), times(Some(50.0))), (Some(80.0), Some(80.0), Some(40.0)));
        let part = |null| value(Part(10.0), P999, Some(30.0), null);
        assert_eq!((part(None), part(Some(1.0)), part(Some(10.0))), (Some(3.0), Some(3.0), Some(13.0)));
        assert_eq!(value(AtMost(60.0), Megabytes, None, Some(1.0)), Some(60.0));
        let alone = [Times(8.0), Nothing, Own(2.0, "other", ""), Disk(0.8)].map(|w| value(w, MsgPerS, None, None));
        assert_eq!(alone, [None, None, Some(14.0), Some(400.0)]);
        let label: Vec<String> =
            [Times(4.5), Part(10.0), AtMost(0.25), Text("as warm")].iter().map(|w| w.label(P50)).collect();
        assert_eq!(label, [">= 4.5x", "<= 1/10", "<= 0.25 ms", "as warm"]);
        assert_eq!((AtMost(2.3).label(Amplification), AtMost(0.0).label(Refused)), ("<= 2.3x".into(), "none".into()));
    }

    #[test]
    fn each_load_belongs_to_one_group() {
        for load in [chosen("all").unwrap(), chosen("pairs").unwrap()].concat() {
            // Startup loads run after all groups, and `drain` runs as part of `closed`.
            let works = usize::from(!load.starts_with("start") && load != "drain");
            assert_eq!(LOAD_GROUPS.iter().filter(|work| work.is_among(&[load])).count(), works, "{load}");
        }
    }

    #[test]
    fn no_two_rows_are_the_same() {
        let mut all: Vec<_> = rows().iter().map(|r| (r.load, r.metric)).collect();
        all.sort();
        all.dedup();
        assert_eq!(all.len(), rows().len());
    }
}
