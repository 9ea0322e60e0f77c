//! What the nodes of a group agree on at their first start. Afterwards only its hosts can change.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::body::nodes::NodeMembers;

/// The default name of a cluster's first group.
pub(super) const FIRST_NAME: &str = "broker-a";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Group {
    pub id: RandomId,
    /// The `brokerName`.
    pub name: String,
    /// The id of the cluster's first group.
    pub cluster_id: RandomId,
    /// The `brokerClusterName`.
    pub cluster: String,
    /// All hosts, sorted, including those that are being added.
    pub peers: Vec<String>,
    /// `None` while the hosts are those of the first start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<NodeMembers>,
}

impl Group {
    /// Whether the group has joined an existing cluster, and so is not its first.
    pub(crate) fn has_joined(&self) -> bool {
        self.id != self.cluster_id
    }

    /// Files and messages of another group's controllers must never reach these.
    pub(crate) fn raft_name(&self) -> String {
        format!("{}-{}", self.name, self.id)
    }

    pub(crate) fn with_members(self, members: NodeMembers) -> Group {
        Group { peers: members.hosts(), members: Some(members), ..self }
    }

    pub(crate) fn version(&self) -> u64 {
        self.members.as_ref().map_or(0, |members| members.version)
    }

    /// The hosts whose controllers vote, each with its controller's id. The first ids follow the order of the hosts.
    pub(crate) fn voters(&self) -> BTreeMap<String, u64> {
        match &self.members {
            Some(members) => members.voters.clone(),
            None => self.peers.iter().cloned().zip(0..).collect(),
        }
    }

    pub(crate) fn controller_id(&self, host: &str) -> Option<u64> {
        self.members.as_ref().map_or_else(|| self.voters().remove(host), |members| members.id_of(host))
    }

    pub(crate) fn is_adding(&self, host: &str) -> bool {
        self.members.as_ref().is_some_and(|members| members.joining.contains_key(host))
    }

    pub(crate) fn has_removed(&self, host: &str) -> bool {
        self.members.as_ref().is_some_and(|members| members.former.contains(host))
    }
}
