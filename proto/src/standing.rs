//! UringMQ only: what a broker's heartbeats tell the controller about its ability to lead. The field is optional:
//! Apache's brokers do not send it, and a controller that does not know it ignores it.
//!
//! A *member* is a replica in the SyncStateSet. A new master normally starts as the only member. One that *inherits*
//! the set keeps the other members.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The field of `BROKER_HEARTBEAT` that holds a [`Standing`] as JSON.
pub const FIELD: &str = "standing";

/// A response field of `PREPARE_HAND_OVER`: the ids of the members that have the master's whole log, separated by
/// commas.
pub const HOLDERS: &str = "holders";

/// A broker that reports this inherits the SyncStateSet when it is elected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Standing {
    /// The broker has `allAckInSyncStateSet`, so every member has all that it acknowledges.
    pub awaits_all: bool,
    /// The replica lacks data that a peer may have.
    pub is_incomplete: bool,
    /// The broker would serve badly, for example because its disk is full.
    pub is_impaired: bool,
    /// The master asks to be replaced by a member that is neither incomplete nor impaired.
    pub wants_relief: bool,
    /// The epoch in which this broker has taken over as master, or 0.
    pub led_epoch: i32,
    /// On a master: the inherited members that have not yet reported that they have its tables.
    pub qualifying: BTreeSet<i64>,
    /// The replicas whose broker port this one cannot reach.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreached: BTreeSet<i64>,
    /// The broker cannot open a connection to the controller that gets this heartbeat, so it would learn of no
    /// election.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cannot_ask: bool,
}

impl Standing {
    /// Whether nothing speaks against this broker as master.
    pub fn is_fit(&self) -> bool {
        !self.is_incomplete && !self.is_impaired
    }
}
