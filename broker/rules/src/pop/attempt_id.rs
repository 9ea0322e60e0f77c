//! The attempt ids under which ordered batches are held. A client that lost a response repeats its attempt id, possibly
//! on another connection, and must then get the same batches.
//!
//! Finding those batches takes a visit to every owner of the topic's queues. A counting filter that all shards share
//! saves the visits for nearly every new id. It is only a hint: the owners decide.
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU32, Ordering};

const BUCKETS: usize = 1 << 15;

/// The number of [`AttemptId`] values that exist, by hash.
static HELD: [AtomicU32; BUCKETS] = [const { AtomicU32::new(0) }; BUCKETS];

/// Returns `None` for the empty id, which matches nothing.
fn bucket(id: &str) -> Option<&'static AtomicU32> {
    let hash = || BuildHasherDefault::<DefaultHasher>::default().hash_one(id);
    (!id.is_empty()).then(|| &HELD[hash() as usize % BUCKETS])
}

/// Returns false only if no shard has a batch under this id.
pub fn may_be_held(id: &str) -> bool {
    bucket(id).is_some_and(|count| count.load(Ordering::Relaxed) > 0)
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AttemptId(String);

impl AttemptId {
    pub(crate) fn new(id: &str) -> Self {
        if let Some(count) = bucket(id) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        AttemptId(id.to_owned())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn matches(&self, id: Option<&str>) -> bool {
        !self.0.is_empty() && id == Some(self.as_str())
    }
}

impl Drop for AttemptId {
    fn drop(&mut self) {
        if let Some(count) = bucket(&self.0) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_held_until_its_last_batch_is_dropped() {
        let id = "an id that no other test uses";
        let [first, second] = [id, id].map(AttemptId::new);
        drop(first);
        assert!(may_be_held(id));
        drop(second);
        assert!(!may_be_held(id));
    }

    #[test]
    fn the_empty_id_matches_nothing() {
        let empty = AttemptId::new("");
        assert!(!may_be_held("") && !empty.matches(Some("")) && !empty.matches(None));
    }
}
