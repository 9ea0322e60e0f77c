//! Runs blocking calls on other threads. A call that has started runs to its end even if its future is dropped, so it
//! must own its descriptors and buffers.
use crate::Backend;
use crate::erased::Erased;
use crate::task::unless_cancelled;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use std::cell::{Cell, RefCell};
use std::io;
use std::sync::{Arc, mpsc};
use tokio::sync::{Semaphore, oneshot};

/// The maximum number of calls of [`Priority::Normal`] that run at once for one executor.
const NORMAL_CALLS_MAX: usize = 16;
/// The size limit of an epoll executor's pool. The threads beyond `NORMAL_CALLS_MAX` stay free for calls of
/// [`Priority::Log`] and for [`in_order`]. Threads start on demand, and end when they have been idle for ten seconds.
pub(crate) const THREADS_MAX: usize = 3 * NORMAL_CALLS_MAX;

thread_local! {
    /// The cores for this executor's blocking calls. Without them, a new thread inherits the executor's pinning.
    pub(crate) static CPUS: Cell<Option<CpuSet>> = const { Cell::new(None) };
    /// Serves [`in_order`] on io_uring. glommio's own thread for blocking calls is pinned to the executor's core.
    static WORKER: RefCell<Option<Worker>> = const { RefCell::new(None) };
    static IN_ORDER: Arc<Semaphore> = Arc::new(Semaphore::new(1));
    static NORMAL: Arc<Semaphore> = Arc::new(Semaphore::new(NORMAL_CALLS_MAX));
}

type Call = Box<dyn FnOnce() -> Erased + Send>;

fn erase<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> Call {
    Box::new(move || Erased::new(call()))
}

/// A thread that runs calls one after another. It ends when its last handle is dropped and its calls are done.
#[derive(Clone)]
pub struct Worker(mpsc::Sender<(Call, oneshot::Sender<Erased>)>);

impl Worker {
    /// Starts a thread on the caller's cores. It first runs `prepare`, which may change its priority or its cores.
    pub fn start(name: &str, prepare: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        let (sender, calls) = mpsc::channel();
        let worker = Worker(sender);
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            prepare();
            for (call, result) in calls {
                let _ = result.send(call()); // The caller may have been cancelled.
            }
        })?;
        Ok(worker)
    }

    fn start_unpinned(name: &str) -> io::Result<Self> {
        let cpus = CPUS.get();
        // If this fails, the thread stays on the executor's core, which is only slower.
        Self::start(name, move || _ = cpus.map(|cpus| sched_setaffinity(Pid::from_raw(0), &cpus)))
    }

    pub async fn run<R: Send + 'static>(&self, call: impl FnOnce() -> R + Send + 'static) -> R {
        self.run_erased(erase(call)).await.restore()
    }

    async fn run_erased(&self, call: Call) -> Erased {
        let (sender, result) = oneshot::channel();
        let _ = self.0.send((call, sender)); // A failure drops `sender`, which the next line reports.
        result.await.expect("a blocking call panicked")
    }
}

/// Runs a call that may take seconds on a new thread, so that no other call waits for it. Fails if no thread can be
/// started.
pub async fn on_own_thread<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
    Ok(Worker::start_unpinned("slow-call")?.run(call).await)
}

/// Runs `call` after the earlier calls that this executor has passed to this function. Slow calls belong in
/// [`on_own_thread`], because the creation of segments and directories waits here.
pub async fn in_order<R: Send + 'static>(call: impl FnOnce() -> R + Send + 'static) -> R {
    run_in_order(erase(call)).await.restore()
}

async fn run_in_order(call: Call) -> Erased {
    if Backend::current() == Backend::Epoll {
        return with_permit(IN_ORDER.with(Arc::clone), call).await;
    }
    if WORKER.with_borrow(Option::is_none) {
        WORKER.set(Worker::start_unpinned("file-io").ok());
    }
    match WORKER.with_borrow(Clone::clone) {
        Some(worker) => worker.run_erased(call).await,
        None => call(), // The process is at its limit of threads. Blocking the executor is better than failing.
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
