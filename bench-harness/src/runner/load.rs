//! What a load sends or consumes, and how a preset's flags change that. [`super::table`] lists the loads.
use super::metric::{Goal, Metric};
use crate::load::{Kind, Pace};
use crate::support::error::BenchError;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// Its name in `--loads`.
    pub name: &'static str,
    /// Its name in reports. Saved results are compared by it.
    pub title: &'static str,
    pub action: Action,
    pub protocol: Protocol,
    pub pace: Pace,
    pub conns: u32,
    /// The bytes of a body, if they are not the preset's.
    pub size: Option<u32>,
    /// Messages in a request.
    pub batch: u32,
    pub kind: Kind,
    /// Each message goes to a random one.
    pub topics: u32,
    /// The queues of each topic that it sends to, or reads.
    pub queues: u32,
    pub backlog: Option<Backlog>,
    pub cache: Cache,
    pub warmup_secs_min: f64,
    pub servers: Servers,
    /// The lines that it has in the table of `bench compare`.
    pub goals: &'static [(Metric, Goal)],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Latency ends at the response.
    Send,
    /// Latency ends when a consumer of each of these groups has the message.
    Receipt { groups: u32 },
    /// The load of `bench mixed`.
    Mixed,
    /// Sends while consumers read the backlog, 8 queues at a time.
    SendBesideLag,
    /// Reads the backlog. By gRPC, clients in a closed loop receive and acknowledge it.
    Pull,
    /// Pops and acknowledges the backlog. By gRPC, one push consumer does that.
    Pop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Remoting,
    Grpc,
}

impl Protocol {
    pub(crate) fn of_flag(grpc: bool) -> Protocol {
        if grpc { Protocol::Grpc } else { Protocol::Remoting }
    }
}

/// The messages that are stored before a load starts. Loads with the same topic share them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Backlog {
    pub topic: &'static str,
    pub topics: u32,
    pub queues: u32,
    pub batch: u32,
    pub inflight: u32,
    /// Its size in `bench compare`, as a fraction of `--backlog-gb`.
    pub share: f64,
}

/// What is done to the caches before each run of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cache {
    Untouched,
    /// The load runs once before the measurement.
    Filled,
    /// The commit log is taken out of the page cache.
    Evicted,
}

/// The servers that a load needs. In `bench compare`, only loads of one kind share a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Servers {
    Plain,
    Syncing,
    Spinning,
    WithManyTopics,
    WithBacklogs,
    /// Like `WithBacklogs`, but UringMQ keeps none of them in memory, from where they could not be evicted.
    WithColdBacklogs,
}

impl Servers {
    /// The line of configuration that makes UringMQ such a server.
    pub(crate) fn setting(self) -> Option<&'static str> {
        match self {
            Servers::Syncing => Some("flushDiskType=SYNC_FLUSH"),
            Servers::Spinning => Some("spinBeforeParkUs=100"),
            Servers::WithColdBacklogs => Some("memoryLimitBytes=1073741824"),
            Servers::Plain | Servers::WithManyTopics | Servers::WithBacklogs => None,
        }
    }

    pub(crate) fn have_backlogs(self) -> bool {
        matches!(self, Servers::WithBacklogs | Servers::WithColdBacklogs)
    }
}

impl Load {
    pub(crate) fn sends(&self) -> bool {
        !matches!(self.action, Action::Pull | Action::Pop)
    }

    pub(crate) fn ends_at_receipt(&self) -> bool {
        matches!(self.action, Action::Receipt { .. } | Action::Mixed)
    }

    /// Whether it only sends, and each message is at once in a queue of its one topic.
    pub(crate) fn is_plain_send(&self) -> bool {
        self.action == Action::Send && self.kind == Kind::Plain && self.topics == 1
    }

    pub(crate) fn evicts(&self) -> bool {
        self.cache == Cache::Evicted
    }

    pub(crate) fn offered_per_s(&self) -> Option<f64> {
        match self.pace {
            Pace::Open(rate) => Some(rate),
            Pace::Closed(_) => None,
        }
    }

    pub(crate) fn has_goal_for(&self, metric: Metric) -> bool {
        self.goals.iter().any(|(own, _)| *own == metric)
    }

    /// Applies `--grpc`. Without that flag, a load keeps its own protocol.
    pub(crate) fn by(self, protocol: Protocol) -> Result<Load, BenchError> {
        if protocol == Protocol::Remoting {
            return Ok(self);
        }
        match self.obstacle_to_grpc() {
            Some(why) => Err(BenchError::Process(format!("--grpc: the load {} {why}; leave it out", self.name))),
            None => Ok(Load { protocol, ..self }),
        }
    }

    fn obstacle_to_grpc(&self) -> Option<&'static str> {
        if self.batch > 1 || self.kind != Kind::Plain || self.topics > 1 {
            return Some(
                "needs more than single plain messages to one topic, which are all that the gRPC client sends",
            );
        }
        if matches!(self.action, Action::Receipt { groups: 2.. }) {
            return Some("needs several groups, and the gRPC client has one");
        }
        if self.cache != Cache::Untouched {
            return Some("reads its backlog repeatedly by offset, which gRPC cannot do");
        }
        None
    }

    /// Applies `--receipt`.
    pub(crate) fn to_receipt(self) -> Result<Load, BenchError> {
        if self.ends_at_receipt() {
            return Ok(self);
        }
        if !self.is_plain_send() {
            let why = format!("--receipt needs plain messages to one topic, unlike the load {}", self.name);
            return Err(BenchError::Process(why));
        }
        Ok(Load { action: Action::Receipt { groups: 1 }, ..self })
    }
}
