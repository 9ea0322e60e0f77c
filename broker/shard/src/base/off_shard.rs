//! Runs a blocking call, or work that grows with a table, on a new thread, so that the shard keeps serving requests.
//! The executor's blocking thread is not used, because the store's directory operations would queue behind that work.
use uringmq_runtime::blocking::Worker;

/// Work on up to this many entries takes less than a millisecond, so it runs on the shard's own thread.
pub const INLINE_ENTRIES_MAX: usize = 500;
/// The nice increment of the worker thread. The thread shares its shard's core, and the shard should have priority.
const NICE: i32 = 5;

pub async fn run_off_shard<T: Send + 'static>(entries: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    // SAFETY: `nice` takes no pointers, and on Linux changes only the calling thread's priority.
    run_off_shard_with(|| _ = unsafe { libc::nice(NICE) }, entries, work).await
}

/// Runs `work` on a new thread that first calls `set_priority`. Runs it inline if `entries` is small or no thread can
/// be spawned.
pub async fn run_off_shard_with<T: Send + 'static>(
    set_priority: fn(),
    entries: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if entries <= INLINE_ENTRIES_MAX {
        return work();
    }
    match Worker::start("tables", set_priority) {
        Ok(worker) => worker.run(work).await,
        Err(_) => work(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    #[test]
    fn only_large_work_leaves_the_thread() {
        let here =
            |entries| block_on(run_off_shard(entries, || std::thread::current().id())) == std::thread::current().id();
        assert!(here(INLINE_ENTRIES_MAX) && !here(INLINE_ENTRIES_MAX + 1));
    }
}
