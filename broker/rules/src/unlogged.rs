//! Tracks the rows of a table whose current values are not in the state log, the system topic through which a master
//! replicates its metadata and offsets.
use hashbrown::HashSet;
use std::hash::Hash;

/// A set of row keys. On a master, these rows have changed and must be written to the state log. On a replica that is
/// reading a snapshot, these rows have not appeared in the snapshot yet. At other times tracking is off (`None`).
#[derive(Debug)]
pub struct Unlogged<K>(Option<HashSet<K>>);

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

    /// Marks a row as changed. Does nothing, and does not call `key`, while tracking is off.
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

    /// Returns the tracked keys and turns tracking off.
    pub fn finish(&mut self) -> HashSet<K> {
        self.0.take().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_count_only_between_the_start_and_the_finish() {
        let mut rows = Unlogged::default();
        rows.add(|| unreachable!("tracking is off"));
        rows.track([1, 2]);
        rows.add(|| 3);
        rows.remove(&2);
        assert_eq!(rows.take(), HashSet::from_iter([1, 3]));
        rows.add(|| 4);
        assert_eq!(rows.finish(), HashSet::from_iter([4]));
        rows.add(|| unreachable!("tracking is off again"));
        assert!(rows.take().is_empty());
    }
}
