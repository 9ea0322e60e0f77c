//! The id of the broker's group, which all shards and threads share.
//!
//! It tells apart two groups that have the same `brokerName`. `control/identity.rs` creates, saves and compares it.
use arc_swap::ArcSwapOption;
use std::sync::Arc;
use uringmq_proto::body::identity::RandomId;

#[derive(Debug, Default)]
pub struct GroupIds {
    /// The id in this store's files.
    pub in_store: SharedId,
    /// The id that the controllers last reported for the group.
    pub at_controllers: SharedId,
}

impl GroupIds {
    pub fn known(&self) -> Option<RandomId> {
        self.in_store.get().or(self.at_controllers.get())
    }
}

#[derive(Debug, Default)]
pub struct SharedId(ArcSwapOption<RandomId>);

impl SharedId {
    pub fn get(&self) -> Option<RandomId> {
        self.0.load().as_deref().copied()
    }

    /// Returns the previous id.
    pub fn replace(&self, id: Option<RandomId>) -> Option<RandomId> {
        self.0.swap(id.map(Arc::new)).as_deref().copied()
    }
}
