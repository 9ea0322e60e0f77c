//! The keys of a table's rows that the state log does not describe.
use hashbrown::HashSet;
use std::hash::Hash;

/// On a master these rows have changed, and are logged next. On a replica that is reading a snapshot, they are the rows
/// that the snapshot has not named yet. At other times nothing is tracked.
#[derive(Debug)]
pub(crate) struct Unlogged<K>(Option<HashSet<K>>);

impl<K> Default for Unlogged<K> {
    fn default() -> Self {
        Unlogged(None)
    }
}

impl<K: Eq + Hash> Unlogged<K> {
    /// Starts to track changes, and adds `keys`.
    pub fn track(&mut self, keys: impl IntoIterator<Item = K>) {
        self.0.get_or_insert_default().extend(keys);
    }

    /// Calls `key` only while changes are tracked.
    pub fn add(&mut self, key: impl FnOnce() -> K) {
        if let Some(keys) = &mut self.0 {
            keys.insert(key());
        }
    }

    pub fn remove(&mut self, key: &K) {
        if let Some(keys) = &mut self.0 {
            keys.remove(key);
        }
    }

    pub fn take(&mut self) -> HashSet<K> {
        self.0.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// As `take`, and stops tracking.
    pub fn finish(&mut self) -> HashSet<K> {
        self.0.take().unwrap_or_default()
    }
}
