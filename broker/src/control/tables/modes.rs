//! The request modes: whether a group pulls or pops a topic when the broker assigns its queues. Each change requests a
//! save.
use crate::control::saver::Saver;
use crate::control::{stamps, table_file};
use hashbrown::HashSet;
use std::cell::{Ref, RefCell};
use std::rc::Rc;
use uringmq_broker_rules::config::RequestMode;
use uringmq_broker_rules::metadata::modes::{Modes, decode_file};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::pop::{MessageRequestMode, MessageRequestModeTable, SetMessageRequestMode};
use uringmq_proto::names::RETRY_PREFIX;
use uringmq_store::StoreError;

/// A topic and a group.
type Key = (String, String);

pub(crate) struct ModeRegistry {
    shard: Rc<Shard>,
    table: RefCell<Modes>,
    pub(in crate::control) file: Saver,
}

impl ModeRegistry {
    pub(in crate::control) async fn load(shard: &Rc<Shard>) -> Result<Self, StoreError> {
        let table = Modes::load(table_file::load(&shard.io, &shard.config(), stamps::MODES, decode_file).await?);
        Ok(ModeRegistry { shard: shard.clone(), table: RefCell::new(table), file: Saver::new(stamps::MODES) })
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Modes> {
        self.table.borrow()
    }

    /// How a group reads a topic, and its `popShareQueueNum`.
    pub(crate) fn of(&self, topic: &str, group: &str) -> (MessageRequestMode, i32) {
        let (config, modes) = (self.shard.config(), self.table.borrow());
        let is_set = modes.table().message_request_mode_map.get(topic).is_some_and(|groups| groups.contains_key(group));
        if config.default_request_mode == RequestMode::Pop && !is_set && !topic.starts_with(RETRY_PREFIX) {
            return (MessageRequestMode::Pop, config.default_pop_share);
        }
        modes.get(topic, group)
    }

    /// Sets modes, and waits until they are saved.
    pub(crate) async fn set(&self, modes: impl IntoIterator<Item = SetMessageRequestMode>) -> Result<(), BrokerError> {
        for mode in modes {
            self.table.borrow_mut().set(mode);
        }
        self.file.save().await
    }

    /// Removes the modes for which `is_gone(topic, group)` is true. Returns the save's ticket if there were any.
    pub(in crate::control) fn remove(&self, is_gone: impl Fn(&str, &str) -> bool) -> Option<u64> {
        self.table.borrow_mut().remove(is_gone).then(|| self.file.want())
    }

    /// Takes over the master's table.
    pub(crate) fn copy(&self, table: MessageRequestModeTable) {
        if self.table.borrow_mut().copy(table) {
            self.file.want();
        }
    }

    pub(crate) fn track_changes(&self) {
        self.table.borrow_mut().unlogged.track([]);
    }

    pub(crate) fn track_all(&self) {
        self.table.borrow_mut().track_all();
    }

    /// Applies a row of the state log; `None` removes the mode.
    pub(crate) fn apply_logged(&self, key: &Key, mode: Option<SetMessageRequestMode>) {
        if self.table.borrow_mut().apply(key, mode) {
            self.file.want();
        }
    }

    pub(crate) fn take_unlogged(&self) -> HashSet<Key> {
        self.table.borrow_mut().unlogged.take()
    }

    pub(crate) fn finish_tracking(&self) -> HashSet<Key> {
        self.table.borrow_mut().unlogged.finish()
    }
}
