//! Counts the checkpoints that a shard has in flight.
//!
//! After a crash, a group resumes behind its highest checkpoint. A checkpoint must therefore not be stored if the one
//! before it has failed. So those in flight form a chain, which the writer stores up to the first failure.
use std::cell::Cell;

/// `E` is the writer's reason for a failure.
pub struct Chain<E> {
    in_flight: Cell<usize>,
    /// The first failure of the chain. It is cleared once no checkpoint is in flight.
    failure: Cell<Option<E>>,
}

/// Where one more checkpoint would stand.
#[derive(Debug, PartialEq, Eq)]
pub enum Place<E> {
    First,
    Next,
    /// A broken chain takes none, so that it ends.
    Broken(E),
}

impl<E> Default for Chain<E> {
    fn default() -> Self {
        Chain { in_flight: Cell::new(0), failure: Cell::new(None) }
    }
}

impl<E: Copy> Chain<E> {
    pub fn next_place(&self) -> Place<E> {
        match (self.failure.get(), self.in_flight.get()) {
            (Some(failure), _) => Place::Broken(failure),
            (None, 0) => Place::First,
            (None, _) => Place::Next,
        }
    }

    pub fn add(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    /// Records the result of one checkpoint.
    pub fn remove(&self, failure: Option<E>) {
        self.in_flight.set(self.in_flight.get() - 1);
        if self.in_flight.get() == 0 {
            self.failure.set(None);
        } else if self.failure.get().is_none() {
            self.failure.set(failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_chain_takes_no_checkpoint_until_all_have_their_results() {
        let chain = Chain::default();
        for place in [Place::First, Place::Next, Place::Next] {
            assert_eq!(chain.next_place(), place);
            chain.add();
        }
        chain.remove(Some("disk full"));
        chain.remove(None);
        assert_eq!(chain.next_place(), Place::Broken("disk full"));
        chain.remove(Some("disk full"));
        assert_eq!(chain.next_place(), Place::First);
    }
}
