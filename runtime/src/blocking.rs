//! Runs blocking calls on other threads. A call that has started runs to its end even if its future is dropped, so it
//! must own its descriptors and buffers.
use crate::Backend;
use crate::erased::Erased;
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

type Call = Box<dyn FnOnce() -> Erased + Send>;

fn erase<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> Call {
    Box::new(move || Erased::new(call()))
}

/// Runs `call` after the earlier calls that this executor has passed to this function.
pub async fn in_order<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> R {
    run_in_order(erase(call)).await.restore()
}

async fn run_in_order(call: Call) -> Erased {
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
    run_on_pool(priority, erase(call)).await.restore()
}

async fn run_on_pool(priority: Priority, call: Call) -> Erased {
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
async fn with_permit(permits: Arc<Semaphore>, call: Call) -> Erased {
    let permit = permits.acquire_owned().await;
    run(move || {
        let _permit = permit;
        call()
    })
    .await
}

async fn run(call: impl FnOnce() -> Erased + Send + 'static) -> Erased {
    match unless_cancelled(tokio::task::spawn_blocking(call).await) {
        Some(result) => result,
        None => std::future::pending().await, // The executor is shutting down, and drops the caller.
    }
}
