//! Says which settings let one fault lose acknowledged messages.
use super::{BrokerConfig, BrokerRole};

impl BrokerConfig {
    /// How a master of a group can lose an acknowledged message with these settings, and the remedy.
    pub(crate) fn loss_in_group(&self) -> Option<&'static str> {
        if self.controller_mode && !self.all_ack_in_sync_state_set {
            Some(
                "with allAckInSyncStateSet=false, an election can lose acknowledged messages; set \
                 allAckInSyncStateSet=true and minInSyncReplicas=2",
            )
        } else if self.controller_mode {
            (self.min_in_sync_replicas < 2).then_some(
                "with minInSyncReplicas=1, a master without slaves goes on alone, and its disk can lose acknowledged \
                 messages; set minInSyncReplicas=2 in a group of three",
            )
        } else if self.role != BrokerRole::SyncMaster || self.in_sync_replicas < 2 {
            Some(
                "no message waits for a slave, so a failure of this master can lose acknowledged messages; set \
                 brokerRole=SYNC_MASTER and inSyncReplicas=2",
            )
        } else {
            (self.copies(1) < 2).then_some(
                "with enableAutoInSyncReplicas, a master without slaves goes on alone, and its disk can lose \
                 acknowledged messages; set minInSyncReplicas=2",
            )
        }
    }
}
