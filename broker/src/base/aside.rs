//! Runs work whose time grows with a table on a thread of its own, so that the shard goes on serving. glommio's blocking thread would do,
//! but the store's directory operations wait behind whatever runs there.

/// Work on at most so many entries takes less than a millisecond.
pub(crate) const INLINE_ENTRIES_MAX: usize = 500;
/// The thread shares its shard's core, and gives way to it.
const NICE: i32 = 5;

pub(crate) async fn aside<T: Send + 'static>(entries: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    // SAFETY: takes a number, and on Linux changes the priority of the calling thread alone.
    aside_at(|| _ = unsafe { libc::nice(NICE) }, entries, work).await
}

/// `set_priority` runs first on the new thread.
pub(crate) async fn aside_at<T: Send + 'static>(
    set_priority: fn(),
    entries: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if entries <= INLINE_ENTRIES_MAX {
        return work();
    }
    let ((give, job), (done, result)) = (flume::bounded(1), flume::bounded(1));
    let _ = give.send(move || _ = done.send(work())); // `job` is there to receive it
    let theirs = job.clone();
    let spawned = std::thread::Builder::new().name("tables".into()).spawn(move || {
        set_priority();
        theirs.try_iter().for_each(|work| work());
    });
    if spawned.is_err() {
        job.try_iter().for_each(|work| work());
    }
    result.recv_async().await.expect("a panic of the work ends the process")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    #[test]
    fn only_large_work_leaves_the_thread() {
        let here = |entries| block_on(aside(entries, || std::thread::current().id())) == std::thread::current().id();
        assert!(here(INLINE_ENTRIES_MAX) && !here(INLINE_ENTRIES_MAX + 1));
    }
}
