//! The figures that a sample can have, and the goals that `bench compare` sets for them.
use uringmq_bench_report::result::{self, Better};

/// The names of the variants are those of `figure` in `bench compare --json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Metric {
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
    /// The p99 of the generator's own delay in an open loop.
    Lateness,
}

impl Metric {
    pub(crate) fn unit(self) -> &'static str {
        match self {
            Metric::MsgPerS => "msg/s",
            Metric::MbPerS => "MB/s",
            Metric::P50 | Metric::P99 | Metric::P999 | Metric::Lateness => "ms",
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

    /// `None` for a metric that says nothing about the server.
    pub(crate) fn better(self) -> Option<Better> {
        match self {
            Metric::MsgPerS | Metric::MbPerS => Some(Better::Higher),
            Metric::Lateness => None,
            _ => Some(Better::Lower),
        }
    }

    /// What follows a load's title in the table of `bench compare`.
    pub(crate) fn label(self) -> &'static str {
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

    /// Its name in a saved result.
    pub(crate) fn figure(self) -> &'static str {
        match self {
            Metric::MsgPerS => result::RATE,
            Metric::P50 => result::P50,
            Metric::P99 => result::P99,
            Metric::P999 => result::P999,
            Metric::Cpu => result::CPU,
            Metric::Lateness => result::LATENESS,
            Metric::MbPerS => "Throughput",
            Metric::Seconds => "Time",
            Metric::Megabytes | Metric::Kilobytes => "Size",
            other => other.label().trim_start_matches(", "),
        }
    }
}

/// UringMQ's performance target for a metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Goal {
    /// At least this multiple of Apache's result.
    Times(f64),
    /// At most Apache's result divided by this number.
    Part(f64),
    AtMost(f64),
    /// A multiple of UringMQ's own result under another load: the factor, that load's title, and the text for the
    /// table.
    Own(f64, &'static str, &'static str),
    /// At least this fraction of fio's result for the disk.
    Disk(f64),
    /// A target stated only as text, which the reader compares with another row.
    Text(&'static str),
    Nothing,
}
