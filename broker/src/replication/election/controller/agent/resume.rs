//! Lets a slave that restarts while the controllers are down follow its master again. The master cannot remove it from
//! the SyncStateSet then, so sends wait for it.
//!
//! At this point the [`Agent`]'s `spent_epoch` is the last epoch of this broker's log, if it has one, and its `view` is
//! whatever a controller has reported during this start.
use super::Agent;
use crate::replication::election::controller::call::ControllerConnection;
use crate::replication::election::controller::identity;
use crate::replication::election::controller::last_master::LastMaster;
use std::path::Path;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::replication::view::{Master, View};
use uringmq_proto::body::controller::EpochCache;
use uringmq_proto::codes::request;
use uringmq_proto::fastjson;

impl Agent {
    /// Adopts the saved master, if it still leads this group.
    pub(super) fn resume(&mut self, root: &Path) {
        let Some(last) = LastMaster::read(root).filter(|last| self.has_saved(last)) else { return };
        // A master of an older epoch has been replaced, and following it would truncate acknowledged messages.
        let is_current = |epoch: &i32| self.spent_epoch.is_none_or(|own| *epoch >= own) && *epoch >= self.view.epoch;
        let Some(epoch) = self.epoch_led_at(&last.address).filter(is_current) else { return };
        warn!(master = last.address, epoch, "no controller responds; following the last known master");
        let master = Master { id: last.id, address: last.address };
        self.master.store(Some(Arc::new(master.clone())));
        // With a set epoch of 0, any view of this master epoch from a controller replaces this one.
        self.view = View { master: Some(master), epoch, set: last.sync_state_set, set_epoch: 0 };
        self.id = Some(last.own_id);
        self.registered = true;
    }

    /// Whether this broker saved `last`, as a slave at its present address.
    fn has_saved(&self, last: &LastMaster) -> bool {
        let own = identity::read(&self.files.kept, &self.endpoint.cluster, &self.endpoint.broker);
        let has_id = own.ok().flatten().is_some_and(|own| own.id == last.own_id && own.id != last.id);
        has_id && self.is_own_address(&last.own_address)
    }

    /// The epoch in which the broker at `address` is master of this group.
    fn epoch_led_at(&self, address: &str) -> Option<i32> {
        let mut broker = ControllerConnection::connect(&self.transport, &address.parse().ok()?).ok()?;
        let response = broker.call(request::GET_BROKER_EPOCH_CACHE, &[], &[]).ok()?;
        let cache: EpochCache = fastjson::from_slice(&response.body).ok()?;
        let is_own_group = cache.cluster_name == self.endpoint.cluster && cache.broker_name == self.endpoint.broker;
        let is_master = cache.broker_id == 0;
        if !is_own_group || !is_master {
            return None;
        }
        cache.epoch_list.last().map(|last| last.epoch)
    }
}
