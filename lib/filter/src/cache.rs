//! Caches compiled expressions and compile errors by expression text, so that a subscription sent with every pull is
//! compiled only once. The cache is bounded by keeping two generations. When the newer one is full, it replaces the
//! older one, which evicts the entries that were not used since the previous rotation.
use crate::{Expression, ParseError};
use hashbrown::HashMap;
use std::cell::RefCell;
use std::sync::Arc;

/// The maximum number of entries in each of the two generations.
const GENERATION_ENTRIES_MAX: usize = 256;

type Compiled = Result<Arc<Expression>, Arc<ParseError>>;

/// A per-core cache of compiled expressions.
#[derive(Debug, Default)]
pub struct Cache {
    newer: RefCell<HashMap<Box<str>, Compiled>>,
    older: RefCell<HashMap<Box<str>, Compiled>>,
}

impl Cache {
    /// Returns the compiled form of `text`, compiling it on a cache miss.
    ///
    /// # Errors
    /// Returns the error of [`Expression::parse`].
    pub fn get(&self, text: &str) -> Compiled {
        if let Some(known) = self.newer.borrow().get(text) {
            return known.clone();
        }
        let moved = self.older.borrow_mut().remove(text);
        let compiled = moved.unwrap_or_else(|| Expression::parse(text).map(Arc::new).map_err(Arc::new));
        // Oversized expressions are not cached: rejecting them again is cheap, and storing them takes much memory.
        if text.len() <= crate::TEXT_BYTES_MAX {
            let mut newer = self.newer.borrow_mut();
            if newer.len() == GENERATION_ENTRIES_MAX {
                *self.older.borrow_mut() = std::mem::take(&mut *newer);
            }
            newer.insert(text.into(), compiled.clone());
        }
        compiled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_expressions_stay_cached_and_the_cache_is_bounded() {
        let cache = Cache::default();
        let first = cache.get("a = 'used'").unwrap();
        assert!(cache.get("a = ").is_err() && cache.get("a = ").is_err());
        for number in 0..10 * GENERATION_ENTRIES_MAX {
            cache.get(&format!("a = {number}")).unwrap();
            assert!(Arc::ptr_eq(&first, &cache.get("a = 'used'").unwrap()), "{number}");
        }
        assert!(
            cache.newer.borrow().len() <= GENERATION_ENTRIES_MAX
                && cache.older.borrow().len() <= GENERATION_ENTRIES_MAX
        );
        assert!(cache.get(&"x".repeat(crate::TEXT_BYTES_MAX + 1)).is_err());
        assert!(cache.newer.borrow().keys().all(|text| text.len() <= crate::TEXT_BYTES_MAX));
    }
}
