//! The rows of a comparison's table. Most come from the goals in [`LOADS`]. The others are those of *scenarios*, which
//! start, stop or kill their own servers, and which only `bench compare` runs.
use super::sides::Flush;
use crate::load::Pace::{Closed, Open};
use crate::runner::load::{Action, Load, Protocol};
use crate::runner::metric::Goal::{self, AtMost, Disk, Nothing, Own, Part, Text, Times};
use crate::runner::metric::Metric::{
    self, Cpu, Kilobytes, Lost, MbPerS, Megabytes, MsgPerS, P50, P99, P999, Refused, Seconds,
};
use crate::runner::table::{LOADS, SEND};

/// The name of the column that holds fio's measurements of the disk.
pub(super) const FIO: &str = "fio";

/// A load's title, a metric and UringMQ's target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) load: &'static str,
    pub(super) metric: Metric,
    pub(super) wanted: Goal,
}

impl Row {
    /// A row of a load, for a baseline that has no target of its own.
    pub(super) fn of(load: &Load, metric: Metric) -> Row {
        row(load.title, metric, Nothing)
    }
}

const fn row(load: &'static str, metric: Metric, wanted: Goal) -> Row {
    Row { load, metric, wanted }
}

/// UringMQ's average group commit size under `sync-8x32`. The fio baseline writes that much before each sync.
pub(super) const GROUP: Row = row("sync flush, 8 x 32, bytes a sync", Kilobytes, Nothing);
/// The time from a batch becoming readable until its held pulls get their responses, under the `e2e` load. Only UringMQ
/// reports it.
pub(super) const WAKE: Row = row("written to visible to a held pull, at 10 k msg/s", P99, AtMost(1.0));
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

pub(super) const FIRST: Load = Load {
    name: "first",
    title: "first 8 s after a start, open loop 10 k msg/s",
    pace: Open(10_000.0),
    goals: &[(P99, Text("as warm")), (Refused, AtMost(0.0))],
    ..SEND
};

pub(super) const BESIDE_COLD: Load = Load {
    name: "cold",
    title: "open loop 10 k msg/s while a cold backlog is drained",
    pace: Open(10_000.0),
    goals: &[(P999, Part(50.0))],
    ..SEND
};
pub(super) const COLD_DRAIN: Load = Load {
    name: "cold",
    title: "that drain of a cold backlog",
    action: Action::Pull,
    goals: &[(MsgPerS, Times(1.5))],
    ..SEND
};

/// The target catch-up rate of a slave, as a fraction of fio's copy rate.
pub(super) const CATCH_UP_SHARE: f64 = 0.8;
pub(super) const CATCH_UP: [Row; 2] = [
    row("a slave catches up", MbPerS, Disk(CATCH_UP_SHARE)),
    row("a slave catches up beside a producer", MbPerS, Disk(CATCH_UP_SHARE)),
];
pub(super) const IN_SYNC: Load = Load {
    name: "catch-up",
    title: "open loop 2 k msg/s, the slave in step",
    pace: Open(2000.0),
    goals: &[(P999, Nothing)],
    ..SEND
};
pub(super) const CATCHING_UP: Load = Load {
    title: "open loop 2 k msg/s while it catches up",
    goals: &[(P999, Own(2.0, IN_SYNC.title, "<= 2x in step"))],
    ..IN_SYNC
};

/// A master-slave configuration and the loads run against it.
pub(super) struct Pairing {
    pub(super) key: &'static str,
    pub(super) flush: Flush,
    /// Lines of the master's configuration.
    pub(super) master: &'static [&'static str],
    pub(super) loads: [Load; 2],
    pub(super) lost: Row,
}

/// Master configuration that acknowledges a message only once the slave has it too.
const TWO_COPIES: &[&str] = &["brokerRole=SYNC_MASTER", "inSyncReplicas=2"];
pub(super) const ONE_COPY: &[&str] = &["brokerRole=ASYNC_MASTER"];

/// Builds a `Pairing`. This is a macro because `concat!` needs literals to form the titles.
macro_rules! pairing {
    ($key:literal, $title:literal, $flush:expr, $master:expr, $times:expr, $part:expr, $lost:expr) => {
        Pairing {
            key: $key,
            flush: $flush,
            master: $master,
            loads: [
                Load {
                    name: concat!($key, "-closed"),
                    title: concat!($title, ", 8 x 32"),
                    goals: &[(MsgPerS, $times), (P999, $part), (Refused, AtMost(0.0))],
                    ..SEND
                },
                Load {
                    name: concat!($key, "-open"),
                    title: concat!($title, ", open loop 2 k msg/s"),
                    pace: Open(2000.0),
                    goals: &[(P50, Nothing), (P999, $part)],
                    ..SEND
                },
            ],
            lost: row($title, Lost, $lost),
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

/// The loads of `--loads protocols`, which show what TLS, ACL and gRPC cost.
pub(super) const PLAIN: Load =
    Load { name: "plain", title: "Remoting, 8 x 32", goals: &[(MsgPerS, Nothing), (Cpu, Nothing)], ..SEND };
pub(super) const TLS: Load = Load { name: "tls", title: "Remoting with TLS", ..PLAIN };
pub(super) const ACL: Load = Load { name: "acl", title: "Remoting with ACL 2.0, as a normal user", ..PLAIN };
pub(super) const GRPC_SEND: Load =
    Load { name: "grpc", title: "gRPC send, 4 x 64", protocol: Protocol::Grpc, conns: 4, pace: Closed(64), ..PLAIN };
pub(super) const GRPC_RECEIVE: Load = Load { title: "gRPC receive and acknowledge", action: Action::Pull, ..GRPC_SEND };
pub(super) const PROTOCOLS: [Load; 5] = [PLAIN, TLS, ACL, GRPC_SEND, GRPC_RECEIVE];

fn of_loads(loads: &[Load]) -> Vec<Row> {
    let rows = |load: &Load| Vec::from_iter(load.goals.iter().map(|(metric, goal)| row(load.title, *metric, *goal)));
    loads.iter().flat_map(rows).collect()
}

/// All rows in the order of the table.
pub(super) fn all() -> Vec<Row> {
    let mut rows = of_loads(LOADS);
    rows.extend([GROUP, WAKE]);
    rows.extend(of_loads(&PROTOCOLS));
    rows.extend(of_loads(&[BESIDE_COLD, COLD_DRAIN]));
    for pairing in PAIRINGS {
        rows.extend(of_loads(&pairing.loads));
        rows.push(pairing.lost);
    }
    rows.extend(CATCH_UP);
    rows.extend(of_loads(&[IN_SYNC, CATCHING_UP, FIRST]));
    rows.extend([IDLE_CONNECTION, MEMORY_IDLE, MEMORY]);
    rows.extend([START, START_LARGE, START_QUEUES].concat());
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_two_rows_are_the_same() {
        assert_eq!(BTreeSet::from_iter(all().iter().map(|row| (row.load, row.metric))).len(), all().len());
    }
}
