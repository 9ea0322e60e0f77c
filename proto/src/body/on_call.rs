//! The bodies of UringMQ's requests for operators: probed servers, missing brokers, waiting messages and redriven dead
//! letters. Times are ms since the epoch.
//!
//! The constants name what UringMQ adds to requests and responses for the same tools: header fields, statistics, and
//! rows of the *runtime info*. That is the table of names and values that a broker returns for
//! `GET_BROKER_RUNTIME_INFO`.
//!
//! A tool and a server may be of different releases. A reader ignores unknown fields and gives missing ones their
//! defaults, so a struct here can gain a field.
use super::controller::ReplicasInfo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// If `AUTH_LIST_USER` has this field, the same field of the response names the broker's own user.
pub const INNER_USER: &str = "innerUser";
/// Beside [`INNER_USER`], the response names the user of `initAuthenticationUser` in this field.
pub const INITIAL_USER: &str = "initialUser";
/// The row of the runtime info that only the broker of a `uringmq node` has.
pub const IS_NODE: &str = "isNode";
/// A field of `QUERY_MESSAGE`. If the request has it, the response has the most results that the broker would return.
pub const QUERY_LIMIT: &str = "resultLimit";
/// Beside [`QUERY_LIMIT`], the response has this field if the topic has kept messages, which no query by key can find.
pub const QUERY_IS_PARTIAL: &str = "hasUnindexed";
/// The `statsName` of `GET_TRAFFIC_HISTORY` for the lag of the group in `statsKey`.
pub const GROUP_LAG: &str = "LAG_OF_GROUP";
/// The `statsName` of `GET_TRAFFIC_HISTORY` for a topic's dropped resends, which the response has in its field `total`.
pub const TOPIC_RESENDS: &str = "TOPIC_RESENDS";
/// The key of the runtime info with UringMQ's version and commit.
pub const BUILD: &str = "build";
/// The key of the runtime info with the CPU time of the broker's process since its start, in microseconds.
pub const PROCESS_CPU_US: &str = "processCpuMicros";
/// The row of a node's runtime info with the names of the CAs that it trusts, which `doctor` compares.
pub const AUTHORITIES: &str = "trustedAuthorities";
/// With this field, `CONTROLLER_GET_SYNC_STATE_DATA` also returns every group of the cluster that it names.
pub const ALL_OF_CLUSTER: &str = "allOfCluster";

/// The response body of `PROBE_SERVERS`: a broker's NameServers and controllers, as it has just found them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProbedServers {
    pub name_servers: Vec<ProbedServer>,
    pub controllers: Vec<ProbedServer>,
    /// Whether `uringmq node` runs these servers. Each node has one NameServer and one controller, so a server can be
    /// added or removed only together with its node.
    pub are_nodes: bool,
    /// The address of the leading controller, if it has listed the groups.
    pub leader: Option<String>,
    /// The leader's broker groups, by name.
    pub groups: BTreeMap<String, ReplicasInfo>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProbedServer {
    pub address: String,
    /// Why the server does not serve.
    pub problem: Option<String>,
    /// For a NameServer, the number of registered replicas of the broker's group.
    pub replicas: usize,
    /// The keys that decide who may use the server; `None` if it does not show its configuration.
    pub access: Option<BTreeMap<String, String>>,
}

/// A broker that was registered with a NameServer and has not come back. `GET_MISSING_BROKERS` returns a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MissingBroker {
    pub cluster: String,
    pub name: String,
    pub id: i64,
    pub address: String,
    pub missing_for_ms: i64,
    /// Whether no replica of its group is registered, so that its messages cannot be read.
    pub is_group_gone: bool,
}

/// Why a message is not in its topic yet.
///
/// A client fails to parse a whole page that has a kind which it does not know. So a broker may send a new kind only to
/// clients that ask for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum WaitingKind {
    #[default]
    Timer,
    Delayed,
    Half,
    /// A half message that was checked too often.
    Discarded,
    /// A recall, which is not delivered but cancels the timer message with the same id.
    Recall,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WaitingMessage {
    pub kind: WaitingKind,
    /// The id that the producer gave the message (`UNIQ_KEY`), or else `offset_id`. For a recall, the id of the timer
    /// that it cancels.
    pub id: String,
    /// The id that consists of the broker's address and the waiting record's log offset. A copy has another one.
    pub offset_id: String,
    pub tags: Option<String>,
    pub keys: Option<String>,
    pub born_time: i64,
    pub due_time: Option<i64>,
    /// For a half message, the number of transaction checks that were sent to its producer.
    pub checks: Option<u64>,
    pub producer_group: Option<String>,
    /// For a timer with a producer's id, the handle with which `RECALL_MESSAGE` cancels it.
    pub recall_handle: Option<String>,
}

/// The response to `GET_WAITING_MESSAGES`. A page can be empty although later pages have messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WaitingPage {
    pub messages: Vec<WaitingMessage>,
    /// The `cursor` of the next request; `None` after the last page.
    pub next: Option<String>,
}

/// The response to `GET_REDRIVEN`, and the body of `MARK_REDRIVEN`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Redriven {
    /// The queue offsets of the dead letters that were sent again, as `(start, end)` ranges with an exclusive end. The
    /// ranges may overlap.
    pub ranges: Vec<(u64, u64)>,
    /// The `from` of the next request; `None` after the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}
