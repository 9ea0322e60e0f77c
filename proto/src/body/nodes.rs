//! The members of a group of `uringmq node`s, and the bodies of `CONTROLLER_CHANGE_NODES`.
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The smallest group that survives the loss of a node.
pub const NODES_MIN: usize = 3;
/// A response field of `CONTROLLER_GET_REPLICA_INFO` with the [`NodeMembers`] as JSON, once they have changed.
pub const FIELD: &str = "nodeMembers";
/// Another field of that response: the broker ids of removed nodes, separated by commas. The master takes them out of
/// the SyncStateSet.
pub const REMOVED_IDS: &str = "removedBrokerIds";

pub fn endpoint(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// The hosts of a group, according to its leading controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeMembers {
    /// The name of the Raft group, which tells these controllers from another group's on the same hosts.
    pub raft_group: String,
    /// Grows with each change.
    pub version: u64,
    /// The hosts that count, each with its controller's id.
    pub voters: BTreeMap<String, u64>,
    /// The hosts that are being added.
    pub joining: BTreeMap<String, u64>,
    /// The hosts that were removed, and have not been added again.
    pub former: BTreeSet<String>,
}

impl NodeMembers {
    pub fn id_of(&self, host: &str) -> Option<u64> {
        self.voters.get(host).or_else(|| self.joining.get(host)).copied()
    }

    /// The voters and the joining hosts, sorted.
    pub fn hosts(&self) -> Vec<String> {
        Vec::from_iter(BTreeSet::from_iter(self.voters.keys().chain(self.joining.keys()).cloned()))
    }
}

/// Asks the leader for the next step towards a group with the hosts of `add`, and without those of `remove`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeChange {
    /// The `brokerName`.
    pub group: String,
    pub add: BTreeSet<String>,
    pub remove: BTreeSet<String>,
    /// Without this, the leader lets the new nodes copy, but stops at [`Progress::Ready`].
    pub may_commit: bool,
    /// The [`NodeMembers::version`] that the caller has checked. `may_commit` holds for no other.
    pub checked_version: Option<u64>,
    /// A running node leaves only after the master has been the same for this long. Until their routes are refreshed,
    /// remoting clients send to a former master, which forwards.
    pub route_wait_seconds: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Progress {
    /// The next step is not safe, or needs a node that does not respond.
    Blocked(String),
    /// Waiting is enough, as while a new node catches up.
    UnderWay(String),
    Ready,
    /// The leader has just taken this step.
    Stepped(String),
    #[default]
    Done,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeChangeState {
    pub members: NodeMembers,
    pub progress: Progress,
}
