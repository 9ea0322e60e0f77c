//! A sorted table from 32-bit keys to 16-bit values, in pages. A key can have several values. An entry takes 6 bytes:
//! the key and the value, big-endian.
use super::object::ObjectWriter;
use super::section::{Decode, Section};
use crate::error::Malformed;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

const ENTRY_BYTES: usize = 6;
const PAGE_ENTRIES: usize = 4096;

pub(crate) type Pair = (u32, u16);

/// The first key and the section of each page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Table(Vec<(u32, Section)>);

impl Table {
    pub(crate) fn write(out: &mut ObjectWriter, mut pairs: Vec<Pair>) -> Self {
        pairs.sort_unstable_by_key(|(key, value)| u64::from(*key) << 16 | u64::from(*value));
        pairs.dedup();
        let mut raw = Vec::with_capacity(PAGE_ENTRIES * ENTRY_BYTES);
        let write_page = |page: &[Pair]| {
            raw.clear();
            for (key, value) in page {
                raw.extend_from_slice(&key.to_be_bytes());
                raw.extend_from_slice(&value.to_be_bytes());
            }
            (page[0].0, out.push(&raw))
        };
        Table(pairs.chunks(PAGE_ENTRIES).map(write_page).collect())
    }

    pub(crate) fn entries(&self) -> usize {
        self.0.iter().map(|(_, page)| page.raw_bytes as usize / ENTRY_BYTES).sum()
    }

    /// The pages that can hold `keys`.
    pub(crate) fn pages(&self, keys: &RangeInclusive<u32>) -> Vec<Section> {
        let first = self.0.partition_point(|(first, _)| first < keys.start()).saturating_sub(1);
        self.0[first..].iter().take_while(|(first, _)| first <= keys.end()).map(|(_, page)| *page).collect()
    }
}

impl Decode for Table {
    fn decode(raw: Vec<u8>) -> Result<Self, Malformed> {
        super::section::parse(&raw)
    }
}

pub(crate) struct Page(Vec<Pair>);

impl Page {
    pub(crate) fn within(&self, keys: &RangeInclusive<u32>) -> impl Iterator<Item = Pair> {
        let first = self.0.partition_point(|(key, _)| key < keys.start());
        let last = *keys.end();
        self.0[first..].iter().copied().take_while(move |(key, _)| *key <= last)
    }
}

impl Decode for Page {
    const MEMORY_PERCENT: usize = 134;

    fn decode(raw: Vec<u8>) -> Result<Self, Malformed> {
        let (entries, []) = raw.as_chunks::<ENTRY_BYTES>() else {
            return Err(Malformed("a page ends within an entry"));
        };
        let pair =
            |&[a, b, c, d, e, f]: &[u8; ENTRY_BYTES]| (u32::from_be_bytes([a, b, c, d]), u16::from_be_bytes([e, f]));
        Ok(Page(entries.iter().map(pair).collect()))
    }
}

/// Converts a hash of the broker's key index into a table key. Java's hash codes of similar strings lie close together,
/// and the multiplication spreads them evenly over the 32-bit range.
pub(crate) fn spread(index_hash: u32) -> u32 {
    index_hash.wrapping_mul(0x9E37_79B1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_fills_pages_is_looked_for_in_all_of_them() {
        let pairs = (0..4000).map(|key| (key, 0)).chain((0..5000).map(|value| (4000, value))).chain([(9000, 0)]);
        let table = Table::write(&mut ObjectWriter::default(), pairs.collect());
        assert_eq!((table.entries(), table.0.len()), (9001, 3));
        assert_eq!([0, 3999, 4000, 9000].map(|key| table.pages(&(key..=key)).len()), [1, 1, 3, 1]);
    }
}
