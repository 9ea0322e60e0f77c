//! A sorted map whose clones share their entries. A clone is free, and a change copies about `log n` nodes, so a large
//! table can be published to the shards after every change.
//!
//! It is a treap: a search tree by key, and a heap by a random priority, which keeps it shallow.
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;

pub type NameMap<T> = SharedMap<Arc<str>, T>;

type Tree<K, T> = Option<Arc<Node<K, T>>>;

#[derive(Clone, Debug)]
struct Node<K, T> {
    key: K,
    value: T,
    priority: u64,
    before: Tree<K, T>,
    after: Tree<K, T>,
}

#[derive(Clone, Debug)]
pub struct SharedMap<K, T> {
    root: Tree<K, T>,
    len: usize,
}

impl<K, T> Default for SharedMap<K, T> {
    fn default() -> Self {
        SharedMap { root: None, len: 0 }
    }
}

/// Returns the entries before `key` and those after it.
fn split<K: Ord + Clone, T: Clone>(tree: Tree<K, T>, key: &K) -> (Tree<K, T>, Tree<K, T>) {
    let Some(mut shared) = tree else { return (None, None) };
    let node = Arc::make_mut(&mut shared);
    match key.cmp(&node.key) {
        Ordering::Equal => (node.before.take(), node.after.take()),
        Ordering::Less => {
            let (before, after) = split(node.before.take(), key);
            node.before = after;
            (before, Some(shared))
        }
        Ordering::Greater => {
            let (before, after) = split(node.after.take(), key);
            node.after = before;
            (Some(shared), after)
        }
    }
}

/// Every key in `before` must be less than every key in `after`.
fn join<K: Clone, T: Clone>(before: Tree<K, T>, after: Tree<K, T>) -> Tree<K, T> {
    match (before, after) {
        (None, only) | (only, None) => only,
        (Some(mut before), Some(after)) if before.priority > after.priority => {
            let node = Arc::make_mut(&mut before);
            node.after = join(node.after.take(), Some(after));
            Some(before)
        }
        (before, Some(mut after)) => {
            let node = Arc::make_mut(&mut after);
            node.before = join(before, node.before.take());
            Some(after)
        }
    }
}

impl<K, T> SharedMap<K, T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&T>
    where
        K: Borrow<Q>,
    {
        let mut node = self.root.as_ref()?;
        loop {
            node = match key.cmp(node.key.borrow()) {
                Ordering::Equal => return Some(&node.value),
                Ordering::Less => node.before.as_ref()?,
                Ordering::Greater => node.after.as_ref()?,
            };
        }
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// The entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &T)> {
        let mut ancestors = Vec::new();
        let mut next = self.root.as_deref();
        std::iter::from_fn(move || {
            while let Some(node) = next {
                ancestors.push(node);
                next = node.before.as_deref();
            }
            let node = ancestors.pop()?;
            next = node.after.as_deref();
            Some((&node.key, &node.value))
        })
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }
}

impl<K: Ord + Hash + Clone, T: Clone> SharedMap<K, T> {
    /// Inserts or replaces an entry. `None` removes it.
    pub fn set(&mut self, key: &K, value: Option<T>) {
        let existed = self.contains_key(key);
        if !existed && value.is_none() {
            return;
        }
        self.len = self.len + usize::from(value.is_some()) - usize::from(existed);
        let priority = RandomState::new().hash_one(key);
        let entry = value.map(|value| Arc::new(Node { key: key.clone(), value, priority, before: None, after: None }));
        let (before, after) = split(self.root.take(), key);
        self.root = join(join(before, entry), after);
    }
}

impl<T: Clone> FromIterator<(Arc<str>, T)> for NameMap<T> {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, T)>>(entries: I) -> Self {
        let mut map = NameMap::default();
        for (name, value) in entries {
            map.set(&name, Some(value));
        }
        map
    }
}

impl<T: Serialize> Serialize for NameMap<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, T: Clone + Deserialize<'de>> Deserialize<'de> for NameMap<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<Arc<str>, T>::deserialize(deserializer).map(Self::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_clone_keeps_the_entries_of_its_time() {
        let mut map = NameMap::default();
        let mut model = BTreeMap::new();
        let mut versions = Vec::new();
        for step in 0..500 {
            let name: Arc<str> = (step * 37 % 61).to_string().into();
            let value = (step % 3 != 0).then_some(step);
            map.set(&name, value);
            model.remove(&name);
            model.extend(value.map(|value| (name, value)));
            versions.push((map.clone(), model.clone()));
        }
        for (map, model) in versions {
            assert!(map.iter().eq(&model));
            assert_eq!((map.len(), map.get("7")), (model.len(), model.get("7")));
        }
    }

    #[test]
    fn a_change_of_a_clone_copies_few_entries() {
        let value = Arc::new(());
        let map = NameMap::from_iter((0..10_000).map(|n| (format!("{n:05}").into(), value.clone())));
        let mut changed = map.clone();
        changed.set(&"05000".into(), None);
        assert!(Arc::strong_count(&value) - map.len() < 100);
    }
}
