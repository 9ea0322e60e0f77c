//! The queue mappings of static topics. After a change, call [`MappingRegistry::publish`] or
//! [`MappingRegistry::publish_and_save`].
use crate::control::saver::Saver;
use crate::control::{stamps, table_file};
use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::mappings::{Mappings, decode_file};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::mapping::TopicQueueMappingDetail;
use uringmq_proto::body::topic::DataVersion;
use uringmq_store::StoreError;

pub(crate) struct MappingRegistry {
    shard: Rc<Shard>,
    table: RefCell<Mappings>,
    pub(in crate::control) file: Saver,
}

impl MappingRegistry {
    pub(in crate::control) async fn load(shard: &Rc<Shard>) -> Result<Self, StoreError> {
        let table = Mappings::load(table_file::load(&shard.io, &shard.config(), stamps::MAPPINGS, decode_file).await?);
        Ok(MappingRegistry { shard: shard.clone(), table: RefCell::new(table), file: Saver::new(stamps::MAPPINGS) })
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Mappings> {
        self.table.borrow()
    }

    pub(crate) fn put(&self, detail: TopicQueueMappingDetail) {
        self.table.borrow_mut().put(detail, self.shard.now_ms());
    }

    /// Sets or removes a topic's mapping. Returns whether that is a change.
    pub(crate) fn apply(&self, topic: &str, detail: Option<TopicQueueMappingDetail>) -> bool {
        self.table.borrow_mut().apply(topic, detail, self.shard.now_ms())
    }

    /// Returns whether any of the topics had a mapping.
    pub(crate) fn remove(&self, topics: &[Arc<str>]) -> bool {
        self.table.borrow_mut().remove(topics.iter().map(|name| &**name), self.shard.now_ms())
    }

    /// Takes over the master's table. Returns whether that is a change.
    pub(crate) fn copy(&self, version: DataVersion, details: BTreeMap<String, TopicQueueMappingDetail>) -> bool {
        self.table.borrow_mut().copy(version, details)
    }

    /// Gives every shard the table, and requests a save. Returns its ticket.
    pub(crate) fn publish(&self) -> u64 {
        self.show();
        self.file.want()
    }

    /// As [`Self::publish`], and waits for the save.
    pub(crate) async fn publish_and_save(&self) -> Result<(), BrokerError> {
        self.file.saved(self.publish()).await
    }

    /// Gives every shard the table. This shard sees it immediately.
    pub(in crate::control) fn show(&self) {
        let table = Arc::new(self.table.borrow().snapshot(&self.shard.config().broker_name));
        self.shard.set_mappings(table.clone());
        self.shard.post_to_others(move |other| other.set_mappings(table));
    }
}
