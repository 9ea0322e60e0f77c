//! Memory accounting across the cores of a process, with one pool for each category of memory. Pools do not enforce
//! their limits: code that is about to allocate compares the usage with the limit.
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicU64, AtomicUsize, Ordering::Relaxed};

/// A core publishes its usage to the shared pool once it has changed by this many bytes.
const STEP_BYTES: usize = 64 * 1024;

/// Fractions of a pool's limit, for [`Account::is_below`].
pub mod quarters {
    pub const HALF: usize = 2;
    pub const THREE_QUARTERS: usize = 3;
    pub const FULL: usize = 4;
    pub const A_QUARTER_OVER: usize = 5;
}

#[derive(Debug, Default)]
pub struct Pool {
    limit: AtomicUsize,
    used: AtomicIsize,
    /// How often a connection has been delayed or throttled because this pool was short of memory.
    shortages: AtomicU64,
}

impl Pool {
    pub fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(Pool { limit: limit_bytes.into(), ..Pool::default() })
    }

    /// Charges the pool directly, so that all cores see the change immediately. This suits slow paths whose memory
    /// moves between cores.
    pub fn add(&self, bytes: usize) {
        self.used.fetch_add(bytes as isize, Relaxed);
    }

    pub fn sub(&self, bytes: usize) {
        self.used.fetch_sub(bytes as isize, Relaxed);
    }

    /// Like `add`, but returns a guard that releases the bytes when dropped.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.add(bytes);
        Charge { pool: self.clone(), bytes }
    }

    pub fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Relaxed);
    }

    pub fn record_shortage(&self) {
        self.shortages.fetch_add(1, Relaxed);
    }

    pub fn shortages(&self) -> u64 {
        self.shortages.load(Relaxed)
    }
}

pub struct Charge {
    pool: Arc<Pool>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.pool.sub(self.bytes);
    }
}

/// One core's usage of a [`Pool`]. Updates are batched, so the shared atomic counter is rarely written.
#[derive(Debug, Default)]
pub struct Account {
    pool: Arc<Pool>,
    own: Cell<usize>,
    /// The value of `own` that was last published to the pool.
    published: Cell<usize>,
}

impl Account {
    pub fn new(pool: Arc<Pool>) -> Self {
        Account { pool, own: Cell::new(0), published: Cell::new(0) }
    }

    pub fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    pub fn add(&self, bytes: usize) {
        self.set(self.own.get() + bytes);
    }

    pub fn sub(&self, bytes: usize) {
        self.set(self.own.get() - bytes);
    }

    pub fn set(&self, own: usize) {
        self.own.set(own);
        if own.abs_diff(self.published.get()) >= STEP_BYTES {
            self.pool.used.fetch_add(own as isize - self.published.replace(own) as isize, Relaxed);
        }
    }

    /// The number of bytes in use on this core.
    pub fn own(&self) -> usize {
        self.own.get()
    }

    /// The number of bytes in use in the whole process, apart from other cores' unpublished changes.
    pub fn used(&self) -> usize {
        (self.pool.used.load(Relaxed) - self.published.get() as isize).max(0) as usize + self.own.get()
    }

    pub fn limit(&self) -> usize {
        self.pool.limit()
    }

    /// Whether the process's usage is below `quarters` / 4 of the limit.
    pub fn is_below(&self, quarters: usize) -> bool {
        self.used() < (self.limit() / 4).saturating_mul(quarters)
    }
}

/// The default of `maxConnections`. It applies even if the open-file limit would allow more.
pub const CONNECTIONS_DEFAULT_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_sees_its_own_bytes_at_once_and_those_of_others_in_steps() {
        let pool = Pool::new(4 * STEP_BYTES);
        let (one, other) = (Account::new(pool.clone()), Account::new(pool.clone()));
        one.add(100);
        assert_eq!((one.used(), other.used()), (100, 0));
        one.add(2 * STEP_BYTES);
        assert_eq!(other.used(), 2 * STEP_BYTES + 100);
        assert!(other.is_below(3) && !other.is_below(2));
        let charge = pool.charge(7);
        one.sub(2 * STEP_BYTES);
        assert_eq!((one.used(), other.used()), (107, 107));
        drop(charge);
        assert_eq!(other.used(), 100);
    }
}
