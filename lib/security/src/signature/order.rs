//! The order in which a signature covers a request's fields.
use super::{ACCESS_KEY, SIGNATURE};
use smallvec::SmallVec;

/// A fast path for `SEND_MESSAGE_V2` headers, whose single-letter field names can be ordered without sorting.
#[derive(Default)]
pub(super) struct Letters {
    /// Each field's index in the request, by rank: `Signature`, `AccessKey`, then `a` to `z`.
    indexes: [u8; 32],
    /// A bitmap of the ranks that are present in the request.
    ranks: u32,
}

impl Letters {
    /// Records the fields' positions. Returns false if a name is duplicated or is not a lower-case letter, `AccessKey`
    /// or `Signature`.
    #[inline(always)]
    pub(super) fn read<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> bool {
        let mut ranks = 0u32;
        for (index, name) in names.enumerate() {
            let rank = match name.as_bytes() {
                [letter @ b'a'..=b'z'] => letter - b'a' + 2,
                _ if name == ACCESS_KEY => 1,
                _ if name == SIGNATURE => 0,
                _ => return false,
            };
            if ranks & (1 << rank) != 0 {
                return false;
            }
            ranks |= 1 << rank;
            self.indexes[usize::from(rank)] = index as u8;
        }
        self.ranks = ranks;
        true
    }

    #[inline(always)]
    pub(super) fn signature(&self) -> Option<usize> {
        (self.ranks & 1 != 0).then_some(self.indexes[0].into())
    }

    /// Returns the indexes of all fields except `Signature`, in name order.
    #[inline(always)]
    pub(super) fn signed(&self) -> impl Iterator<Item = usize> {
        let mut left = self.ranks & !1;
        std::iter::from_fn(move || {
            let index = *self.indexes.get(left.trailing_zeros() as usize)?;
            left &= left - 1;
            Some(index.into())
        })
    }
}

/// A sort key: the first two bytes of a field's name in the top 16 bits, and the field's index in the rest. Two bytes
/// decide most comparisons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(u64);

impl Key {
    #[inline]
    fn new(name: &str, index: usize) -> Self {
        let byte = |at| u64::from(name.as_bytes().get(at).copied().unwrap_or(0));
        Key(byte(0) << 56 | byte(1) << 48 | index as u64)
    }

    #[inline]
    fn start(self) -> u64 {
        self.0 >> 48
    }

    #[inline]
    pub(super) fn index(self) -> usize {
        (self.0 & ((1 << 48) - 1)) as usize
    }
}

pub(super) type Order = SmallVec<Key, 24>;

/// Fills `order` with the keys of `count` fields, sorted by name and then by index. Returns whether all names are
/// distinct.
#[inline]
pub(super) fn sort_by_name<'a>(order: &mut Order, count: usize, name_of: impl Fn(usize) -> &'a str) -> bool {
    order.reserve(count);
    (0..count).for_each(|index| order.push(Key::new(name_of(index), index)));
    order.sort_unstable();
    if order.is_sorted_by(|a, b| a.start() < b.start()) {
        return true;
    }
    let mut are_distinct = true;
    for alike in order.chunk_by_mut(|a, b| a.start() == b.start()).filter(|alike| alike.len() > 1) {
        alike.sort_unstable_by_key(|key| (name_of(key.index()), *key));
        are_distinct &= alike.windows(2).all(|pair| name_of(pair[0].index()) != name_of(pair[1].index()));
    }
    are_distinct
}
