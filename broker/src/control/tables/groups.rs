//! The table of consumer groups. `Control::groups_changed` publishes and saves a change.
use crate::control::journaled::JournaledFile;
use hashbrown::HashSet;
use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::groups::{AutoCreate, GroupError, Groups, decode_file};
use uringmq_broker_shard::Shard;
use uringmq_proto::body::group::{SubscriptionGroupConfig, SubscriptionGroupWrapper};
use uringmq_proto::body::patch::Patch;
use uringmq_store::StoreError;

pub(crate) struct GroupRegistry {
    shard: Rc<Shard>,
    table: RefCell<Groups>,
    pub(in crate::control) file: JournaledFile,
}

impl GroupRegistry {
    pub(in crate::control) async fn load(shard: &Rc<Shard>) -> Result<Self, StoreError> {
        let config = shard.config();
        let (stored, file) = JournaledFile::load(&shard.io, &config, decode_file).await?;
        let (mut table, has_changed) = Groups::load(stored, shard.now_ms());
        if config.light_queues() {
            table.enable_light_queues();
        }
        if has_changed {
            file.want_whole();
        }
        Ok(GroupRegistry { shard: shard.clone(), table: RefCell::new(table), file })
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Groups> {
        self.table.borrow()
    }

    /// Creates or updates a group. Returns whether it has changed.
    pub(crate) fn put(&self, wanted: SubscriptionGroupConfig) -> Result<bool, GroupError> {
        self.table.borrow_mut().put(wanted, self.shard.now_ms())
    }

    /// Returns a group, which is created if the configuration allows that on first use, and whether it is new.
    pub(in crate::control) fn find_or_create(&self, name: &str) -> Option<(SubscriptionGroupConfig, bool)> {
        let config = self.shard.config();
        let allowed = AutoCreate { any: config.auto_create_group, system: config.create_sys_group };
        let mut table = self.table.borrow_mut();
        let (group, is_new) = table.find_or_make(name, allowed, self.shard.now_ms())?;
        Some((group.clone(), is_new))
    }

    /// Returns whether the group existed.
    pub(crate) fn delete(&self, name: &str) -> bool {
        self.table.borrow_mut().delete(name, self.shard.now_ms())
    }

    /// Allows or forbids a group to read a topic. Returns whether that is a change.
    pub(crate) fn set_readable(&self, group: &str, topic: &str, readable: bool) -> bool {
        self.table.borrow_mut().set_readable(group, topic, readable, self.shard.now_ms())
    }

    /// Takes over the master's table. Returns the names of the groups that have changed.
    pub(crate) fn copy(&self, table: SubscriptionGroupWrapper) -> Vec<Arc<str>> {
        self.table.borrow_mut().copy(table)
    }

    pub(in crate::control) fn take_patch(&self, most: usize) -> Option<Patch<SubscriptionGroupWrapper>> {
        self.table.borrow_mut().take_patch(most)
    }

    pub(crate) fn track_changes(&self) {
        self.table.borrow_mut().unlogged.track([]);
    }

    pub(crate) fn track_all(&self) {
        self.table.borrow_mut().track_all();
    }

    /// Applies a row of the state log; a deleted group has no `config`. Returns whether the group has changed.
    pub(crate) fn apply_logged(
        &self,
        name: &Arc<str>,
        config: Option<SubscriptionGroupConfig>,
        unreadable: &[String],
    ) -> bool {
        self.table.borrow_mut().apply(name, config, unreadable, self.shard.now_ms())
    }

    pub(crate) fn take_unlogged(&self) -> HashSet<Arc<str>> {
        self.table.borrow_mut().unlogged.take()
    }

    pub(crate) fn finish_tracking(&self) -> HashSet<Arc<str>> {
        self.table.borrow_mut().unlogged.finish()
    }
}
