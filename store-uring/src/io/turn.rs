//! A single-core async lock. Used where an operation on a file spans several awaits.
use std::cell::Cell;
use uringmq_base::wake::Progress;

/// An async lock for the tasks of one thread.
#[derive(Default, Debug)]
pub struct AsyncLock {
    taken: Cell<bool>,
    freed: Progress,
}

/// The guard of an [`AsyncLock`]. Dropping it releases the lock.
pub struct Taken<'a>(&'a AsyncLock);

impl AsyncLock {
    pub async fn take(&self) -> Taken<'_> {
        while self.taken.replace(true) {
            self.freed.changed().await;
        }
        Taken(self)
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.0.taken.set(false);
        self.0.freed.increment();
    }
}
