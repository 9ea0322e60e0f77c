//! A set of numbers, kept as ranges.
use std::collections::BTreeMap;

/// Each map entry is the half-open range `key..value`; the ranges neither overlap nor touch.
#[derive(Clone, Default)]
pub struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    pub fn add(&mut self, mut from: u64, mut to: u64) {
        while let Some((start, end)) =
            self.0.range(..=to).next_back().map(|(start, end)| (*start, *end)).filter(|range| range.1 >= from)
        {
            self.0.remove(&start);
            (from, to) = (from.min(start), to.max(end));
        }
        self.0.insert(from, to);
    }

    pub fn contains(&self, offset: u64) -> bool {
        self.0.range(..=offset).next_back().is_some_and(|(_, end)| offset < *end)
    }

    /// The ranges in ascending order, each with an exclusive end.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().map(|(from, to)| (*from, *to))
    }

    pub fn count_from(&self, first: u64) -> u64 {
        self.0.iter().map(|(from, to)| to.saturating_sub(first.max(*from))).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_or_overlap_become_one() {
        let mut offsets = Ranges::default();
        for (from, to) in [(10, 12), (0, 2), (20, 21), (2, 3), (11, 15), (5, 10)] {
            offsets.add(from, to);
        }
        assert_eq!(offsets.0, BTreeMap::from([(0, 3), (5, 15), (20, 21)]));
        assert_eq!([2, 3, 14, 15].map(|offset| offsets.contains(offset)), [true, false, true, false]);
        assert_eq!([0, 6, 21].map(|first| offsets.count_from(first)), [14, 10, 0]);
    }
}
