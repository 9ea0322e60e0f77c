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

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }
}

/// What is left of a walk through a map: a whole subtree, or only the entry of a node.
enum Part<'a, K, T> {
    Tree(&'a Node<K, T>),
    Entry(&'a Node<K, T>),
}

/// Replaces the subtree on top of `parts`, whose root is `node`, by its three parts.
fn open<'a, K, T>(parts: &mut Vec<Part<'a, K, T>>, node: &'a Node<K, T>) {
    parts.pop();
    parts.extend(node.after.as_deref().map(Part::Tree));
    parts.push(Part::Entry(node));
    parts.extend(node.before.as_deref().map(Part::Tree));
}

impl<K: Ord, T: PartialEq> SharedMap<K, T> {
    /// The keys that were added, removed or changed since `earlier`, in order. Subtrees that the maps share are
    /// skipped, so between a map and its clone the cost follows the number of changes.
    pub fn changed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a K> {
        let [mut own, mut other] = [self, earlier].map(|map| Vec::from_iter(map.root.as_deref().map(Part::Tree)));
        std::iter::from_fn(move || {
            loop {
                match (own.last(), other.last()) {
                    (None, None) => return None,
                    (Some(&Part::Tree(a)), Some(&Part::Tree(b))) if std::ptr::eq(a, b) => _ = (own.pop(), other.pop()),
                    // Only the root with the higher priority can have the other subtree below it.
                    (Some(&Part::Tree(a)), Some(&Part::Tree(b))) if a.priority < b.priority => open(&mut other, b),
                    (Some(&Part::Tree(a)), _) => open(&mut own, a),
                    (_, Some(&Part::Tree(b))) => open(&mut other, b),
                    (Some(&Part::Entry(a)), Some(&Part::Entry(b))) if a.key == b.key => {
                        _ = (own.pop(), other.pop());
                        if a.value != b.value {
                            return Some(&a.key);
                        }
                    }
                    (Some(&Part::Entry(a)), Some(&Part::Entry(b))) if a.key > b.key => {
                        return other.pop().and(Some(&b.key));
                    }
                    (Some(&Part::Entry(a)), _) => return own.pop().and(Some(&a.key)),
                    (None, Some(&Part::Entry(b))) => return other.pop().and(Some(&b.key)),
                }
            }
        })
    }
}

impl<K: Ord, T: PartialEq> PartialEq for SharedMap<K, T> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.changed_since(other).next().is_none()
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
    fn the_changed_keys_are_those_in_which_two_versions_differ() {
        let mut versions = vec![NameMap::default()];
        for step in 0..200 {
            let mut map = versions[step].clone();
            map.set(&(step * 37 % 61).to_string().into(), (step % 4 != 0).then_some(step % 3));
            versions.push(map);
        }
        for (map, other) in versions.iter().flat_map(|map| versions.iter().step_by(7).map(move |other| (map, other))) {
            let mut differing = std::collections::BTreeSet::from_iter(map.keys().chain(other.keys()));
            differing.retain(|key| map.get(*key) != other.get(*key));
            assert_eq!(map == other, differing.is_empty());
            assert!(map.changed_since(other).eq(differing));
        }
    }

    #[test]
    fn finding_one_change_compares_few_entries() {
        #[derive(Clone)]
        struct Counted<'a>(&'a std::cell::Cell<usize>);
        impl PartialEq for Counted<'_> {
            fn eq(&self, _: &Self) -> bool {
                self.0.update(|count| count + 1);
                true
            }
        }
        let compared = std::cell::Cell::new(0);
        let map = NameMap::from_iter((0..10_000).map(|n| (format!("{n:05}").into(), Counted(&compared))));
        let mut changed = map.clone();
        changed.set(&"05000".into(), None);
        assert!(changed.changed_since(&map).map(|key| &**key).eq(["05000"]));
        assert!(compared.get() < 500, "{compared:?}");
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
