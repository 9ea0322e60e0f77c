//! Runs blocking calls on other threads. A call that has started runs to its end even if its future is dropped, so it
//! must own its descriptors and buffers.
use crate::Backend;
use crate::task::unless_cancelled;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The maximum number of calls of [`Priority::Normal`] that run at once for one executor.
const NORMAL_CALLS_MAX: usize = 16;
/// The size limit of an epoll executor's pool. The threads beyond `NORMAL_CALLS_MAX` stay free for calls of
/// [`Priority::Log`] and for [`in_order`]. Threads start on demand, and end when they have been idle for ten seconds.
pub(crate) const THREADS_MAX: usize = 3 * NORMAL_CALLS_MAX;

thread_local! {
    static IN_ORDER: Arc<Semaphore> = Arc::new(Semaphore::new(1));
    static NORMAL: Arc<Semaphore> = Arc::new(Semaphore::new(NORMAL_CALLS_MAX));
}

/// Runs `call` after the earlier calls that this executor has passed to this function.
pub async fn in_order<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> R {
    match Backend::current() {
        Backend::IoUring => glommio::executor().spawn_blocking(call).await,
        Backend::Epoll => with_permit(IN_ORDER.with(Arc::clone), call).await,
    }
}

/// Which threads of the pool a call may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Normal,
    /// A write or sync of the commit log, which must not queue behind reads.
    Log,
}

/// Runs a file operation on the pool of this epoll executor, concurrently with others.
pub async fn on_pool<R: Send + 'static>(priority: Priority, call: impl FnOnce() -> R + Send + 'static) -> R {
    match priority {
        Priority::Normal => with_permit(NORMAL.with(Arc::clone), call).await,
        Priority::Log => run(call).await,
    }
}

/// Drops `value` on the pool of this thread's epoll executor, or on the calling thread if there is no such executor.
/// Closing a deleted file frees its blocks, which can take long.
pub fn drop_on_pool(value: impl Send + 'static) {
    if let Ok(executor) = tokio::runtime::Handle::try_current() {
        executor.spawn_blocking(move || drop(value));
    }
}

/// Runs `call` on the pool once one of `permits` is free. The closure holds the permit, because the call keeps running
/// if this future is dropped.
async fn with_permit<R: Send + 'static>(permits: Arc<Semaphore>, call: impl FnOnce() -> R + Send + 'static) -> R {
    let permit = permits.acquire_owned().await;
    run(move || (call(), drop(permit)).0).await
}

async fn run<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> R {
    match unless_cancelled(tokio::task::spawn_blocking(call).await) {
        Some(result) => result,
        None => std::future::pending().await, // The executor is shutting down, and drops the caller.
    }
}
