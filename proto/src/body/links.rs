//! The response body of `PROBE_LINKS`: which ports of its group a `uringmq node` has just failed to reach.
use serde::{Deserialize, Serialize};

/// Nodes find each other at these two ports, so they are the same on all.
pub const NAMESRV_PORT: u16 = 9876;
pub const CONTROLLER_PORT: u16 = 9877;
/// The port of a link that stands for the lookup of the host's name.
pub const DNS_PORT: u16 = 53;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeLinks {
    /// The node's `--address`.
    pub host: String,
    /// The hosts of its group, and its own.
    pub peers: Vec<String>,
    /// The node is empty and no member of that group, and waits to be added.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_candidate: bool,
    /// Its own ports. It has tried each of them on each peer.
    pub ports: Vec<u16>,
    pub broken: Vec<BrokenLink>,
    /// Why the node's broker has not begun to serve yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BrokenLink {
    pub host: String,
    pub port: u16,
    pub error: String,
    pub is_refused: bool,
    /// Whether only clients use the port, so that the nodes work without this link.
    pub is_for_clients: bool,
}
