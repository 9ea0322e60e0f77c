//! Sorting for code outside the message path. The standard library compiles about 6 KB of machine code for each pair of element type and
//! comparison, and again for each iterator that is collected into a `BTreeMap`. These methods share one sort.
use std::cmp::Ordering;

/// Stable sorts, like the slice's `sort` methods. They allocate an index for each element and compare through an indirect call.
/// So a shard sorts the names of a whole table with `sort_unstable`.
pub trait Order<T> {
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }

    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_indices(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        permute(sources, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_indices(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices: Vec<usize> = (0..count).collect();
    indices.sort_by(|a, b| compare(*a, *b));
    indices
}

/// Moves the element at `sources[i]` to `i`, one cycle at a time. A finished position becomes its own source.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        while sources[at] != start {
            let source = std::mem::replace(&mut sources[at], at);
            swap(at, source);
            at = source;
        }
        sources[at] = at;
    }
}

pub trait InsertAll: Iterator + Sized {
    /// Like `collect`, but inserts the items one by one. In a map, the last value of a key wins.
    fn insert_all<C: Default + Extend<Self::Item>>(self) -> C {
        let mut all = C::default();
        all.extend(self);
        all
    }
}

impl<I: Iterator> InsertAll for I {}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn every_short_list_is_ordered_as_by_the_standard_stable_sort() {
        for length in 0..=6u32 {
            for digits in 0..length.pow(length) {
                let mut ours: Vec<_> = (0..length).map(|at| (digits / length.pow(at) % length, at)).collect();
                let mut standard = ours.clone();
                ours.order_by_key(|(key, _)| *key);
                standard.sort_by_key(|(key, _)| *key);
                assert_eq!(ours, standard);
            }
        }
    }

    #[test]
    fn a_long_list_is_ordered() {
        let mut numbers: Vec<u32> = (0..10_007).map(|at| at * 7919 % 10_007).collect();
        numbers.order();
        assert!(numbers.into_iter().eq(0..10_007));
    }

    #[test]
    fn the_last_value_of_a_key_wins() {
        let map: BTreeMap<_, _> = [(2, 'a'), (1, 'b'), (2, 'c')].into_iter().insert_all();
        assert_eq!(Vec::from_iter(map), [(1, 'b'), (2, 'c')]);
    }
}
