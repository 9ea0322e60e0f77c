//! The order in which a signature covers a request's fields.
use super::{ACCESS_KEY, SIGNATURE};
use smallvec::SmallVec;

/// The fields of a send, whose names are single letters and so need no sorting.
#[derive(Default)]
pub(super) struct Letters {
    /// The fields' indexes by rank: the signature, the user, then `a` to `z`.
    indexes: [u8; 32],
    /// A bit for each rank that has a field.
    ranks: u32,
}

impl Letters {
    /// False if a name is of another kind, or comes twice.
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

    /// The indexes of all other fields, by name.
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

/// The first two bytes of a field's name, which decide most comparisons, above the field's index.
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

pub(super) type Order = SmallVec<[Key; 24]>;

/// Fills `order` with `count` fields, by name and then by index. Returns whether all names differ.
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
