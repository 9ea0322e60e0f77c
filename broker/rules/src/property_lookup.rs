//! Looks up the properties of one message for SQL92 filters, which can name hundreds.
//!
//! A search reads the whole property string, and an index costs about as much as [`SEARCHES_MAX`] searches. So the
//! first lookups search, and the others use an index.
use hashbrown::HashMap;
use std::cell::{Cell, OnceCell};
use uringmq_proto::message;

const SEARCHES_MAX: usize = 16;

pub struct PropertyLookup<'m> {
    text: &'m str,
    searches: Cell<usize>,
    index: OnceCell<HashMap<&'m str, &'m str>>,
}

impl<'m> PropertyLookup<'m> {
    pub fn new(text: &'m str) -> Self {
        PropertyLookup { text, searches: Cell::new(0), index: OnceCell::new() }
    }

    /// Returns what [`message::property`] does.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&'m str> {
        if self.searches.get() == SEARCHES_MAX {
            return self.index().get(name).copied();
        }
        self.searches.update(|count| count + 1);
        message::property(self.text, name)
    }

    fn index(&self) -> &HashMap<&'m str, &'m str> {
        self.index.get_or_init(|| message::properties(self.text).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_lookups_take_few_searches_and_find_the_same() {
        let text = "a\u{1}1\u{2}ba\u{1}2\u{2}a\u{1}3\u{2}a\u{1}\u{2}empty\u{1}\u{2}broken\u{2}last\u{1}4";
        let lookup = PropertyLookup::new(text);
        assert_eq!(lookup.get("a"), Some("3"));
        assert!(lookup.index.get().is_none());
        for name in ["a", "ba", "b", "empty", "broken", "last"].repeat(100) {
            assert_eq!(lookup.get(name), message::property(text, name), "{name}");
        }
        assert_eq!(lookup.searches.get(), SEARCHES_MAX);
    }
}
