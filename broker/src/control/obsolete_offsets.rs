//! Lets the deletion of a topic leave its rows in `consumerOffset.json` until the next periodic save, because a save
//! rewrites the offsets of all topics. Runs on shard 0.
//!
//! Such *obsolete* rows do no harm while no topic has their name: a start after a kill finds the deletion in the
//! generations, and drops them. A new topic of that name would inherit them, and its consumers would skip messages. So
//! the offsets are saved before such a topic is, by [`save_if_reused`].
use crate::control::{Control, generations, persist};
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use uringmq_proto::names;
use uringmq_store::StoreError;

/// A deletion saves the offsets if more topics than this have obsolete rows. Each save of the topics checks them all.
const TOPICS_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct ObsoleteOffsets {
    /// The deleted topics of which the file may have rows, each with the number of its deletion.
    topics: RefCell<HashMap<Arc<str>, u64>>,
    last_number: Cell<u64>,
}

impl ObsoleteOffsets {
    pub(super) fn add(&self, topic: Arc<str>) {
        self.last_number.update(|number| number + 1);
        self.topics.borrow_mut().insert(topic, self.last_number.get());
    }

    /// The number of the last deletion so far. A save that begins now leaves out the rows of all up to it.
    pub(super) fn last_number(&self) -> u64 {
        self.last_number.get()
    }

    /// Call after a successful save, with the [`ObsoleteOffsets::last_number`] from before it began.
    pub(super) fn forget_up_to(&self, saved: u64) {
        self.topics.borrow_mut().retain(|_, number| *number > saved);
    }
}

/// Makes it durable that the deleted `topics` have no offsets. Call once no shard has any of those.
pub(super) async fn save_deletion(control: &Control, topics: &[Arc<str>]) -> Result<(), StoreError> {
    let obsolete = &control.obsolete_offsets;
    // A start creates the light queues that the file names, so their rows cannot stay.
    let has_light_queue = topics.iter().any(|name| names::is_light_queue(name));
    for name in topics.iter().filter(|name| !names::is_light_queue(name)) {
        obsolete.add(name.clone());
    }
    let is_full = obsolete.topics.borrow().len() > TOPICS_MAX;
    if has_light_queue || is_full {
        return persist::save_offsets(control).await;
    }
    generations::save(control).await?;
    // The broker may already have recreated a topic of its own.
    save_if_reused(control, |name| control.topics.borrow().get(name).is_some()).await
}

/// Saves the offsets if the file may have obsolete rows of a topic that `exists` again.
pub(super) async fn save_if_reused(control: &Control, exists: impl Fn(&str) -> bool) -> Result<(), StoreError> {
    let is_reused = control.obsolete_offsets.topics.borrow().keys().any(|name| exists(name));
    if is_reused { persist::save_offsets(control).await } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_save_does_not_cover_a_deletion_that_followed_its_start() {
        let obsolete = ObsoleteOffsets::default();
        obsolete.add("once".into());
        obsolete.add("twice".into());
        let before_save = obsolete.last_number();
        obsolete.add("twice".into());
        obsolete.forget_up_to(before_save);
        assert_eq!(Vec::from_iter(obsolete.topics.take().into_keys()), [Arc::<str>::from("twice")]);
    }
}
