//! Says which settings let one fault lose acknowledged messages.
use super::BrokerConfig;

/// The number of replicas in sync when a master has lost all its slaves.
const ONLY_MASTER_IN_SYNC: u32 = 1;

impl BrokerConfig {
    /// How a master of a group can lose an acknowledged message with these settings, and the remedy.
    pub fn loss_in_group(&self) -> Option<&'static str> {
        if self.controller_mode { self.loss_with_controller() } else { self.loss_without_controller() }
    }

    fn loss_with_controller(&self) -> Option<&'static str> {
        if !self.all_ack_in_sync_state_set {
            return Some(
                "with allAckInSyncStateSet=false, an election can lose acknowledged messages; set \
                 allAckInSyncStateSet=true and minInSyncReplicas=2",
            );
        }
        if self.min_in_sync_replicas < 2 {
            return Some(
                "with minInSyncReplicas=1, a master without slaves goes on alone, and its disk can lose acknowledged \
                 messages; set minInSyncReplicas=2 in a group of three",
            );
        }
        None
    }

    fn loss_without_controller(&self) -> Option<&'static str> {
        if !self.counts_copies() || self.in_sync_replicas < 2 {
            return Some(
                "no message waits for a slave, so a failure of this master can lose acknowledged messages; set \
                 brokerRole=SYNC_MASTER and inSyncReplicas=2",
            );
        }
        // `inSyncReplicas` is at least 2 here. `copies` returns less only under `enableAutoInSyncReplicas` with
        // `enableSlaveActingMaster`, which lower the quorum to the replicas in sync, down to `minInSyncReplicas`.
        let copies_without_slaves = self.copies(ONLY_MASTER_IN_SYNC);
        if copies_without_slaves < 2 {
            return Some(
                "with enableAutoInSyncReplicas, a master without slaves goes on alone, and its disk can lose \
                 acknowledged messages; set minInSyncReplicas=2",
            );
        }
        None
    }
}

#[cfg(test)]
mod tests;
