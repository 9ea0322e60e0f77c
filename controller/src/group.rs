//! A broker group, as the controller stores it.
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// One broker of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Broker {
    /// `host:port` of its remoting port.
    pub(crate) address: String,
    /// The broker's `registerCheckCode`. It lets a broker that got no response request the same id again.
    pub(crate) check_code: String,
}

/// Brokers that hold the same messages; one of them is the master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Group {
    pub cluster: String,
    pub brokers: BTreeMap<i64, Broker>,
    /// The id that `CONTROLLER_GET_NEXT_BROKER_ID` proposes. It never decreases while the group exists.
    pub next_id: i64,
    pub master: Option<i64>,
    /// 0 until the first election; grows with every change of `master`.
    pub master_epoch: i32,
    pub sync_state_set: BTreeSet<i64>,
    /// Grows with every change of the set.
    pub sync_state_set_epoch: i32,
}

impl Group {
    pub(crate) fn address(&self, id: i64) -> Option<&str> {
        self.brokers.get(&id).map(|broker| broker.address.as_str())
    }

    pub(crate) fn master_address(&self) -> Option<&str> {
        self.master.and_then(|id| self.address(id))
    }

    /// Whether the group has never had a master.
    pub(crate) fn is_new(&self) -> bool {
        self.master_epoch == 0
    }
}
