//! Tasks on the executor of this thread.
use crate::Backend;
use crate::ring::{self, tracked::Tracked};
use glommio::{Latency, Shares, TaskQueueHandle};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

pub(crate) type BoxedFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// Starts a task, and runs it up to its first wait before returning.
#[inline]
pub fn spawn_local<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    spawn_boxed(Box::pin(future))
}

#[inline(never)]
fn spawn_boxed<T: 'static>(future: BoxedFuture<T>) -> Task<T> {
    Task(match Backend::current() {
        Backend::IoUring => Either::IoUring(glommio::spawn_local(Tracked::new(future))),
        Backend::Epoll => Either::Epoll(CancelOnDrop(EpollTask::start(future))),
    })
}

/// Like [`spawn_local`], for a task that starts for each request or batch. It saves an allocation on io_uring, but
/// compiles glommio's task code again for each caller.
#[inline]
pub fn spawn_unboxed<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    match Backend::current() {
        Backend::IoUring => Task(Either::IoUring(glommio::spawn_local(Tracked::new(future)))),
        Backend::Epoll => spawn_local(future),
    }
}

enum Either<U, E> {
    IoUring(U),
    Epoll(E),
}

/// A running task, which can be awaited for its result.
#[must_use = "dropping a task cancels it; call `detach` to let it run"]
pub struct Task<T>(Either<glommio::Task<T>, CancelOnDrop<T>>);

impl<T> Task<T> {
    /// Lets the task run on after its handle is dropped.
    #[inline]
    pub fn detach(self) -> JoinHandle<T> {
        JoinHandle(match self.0 {
            Either::IoUring(task) => Either::IoUring(task.detach()),
            Either::Epoll(mut task) => Either::Epoll(task.release()),
        })
    }

    /// Cancels the task and waits until it has stopped. Returns its result if it had finished.
    pub async fn cancel(self) -> Option<T> {
        match self.0 {
            Either::IoUring(task) => task.cancel().await,
            Either::Epoll(mut task) => {
                task.0.cancel();
                task.release().await
            }
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match &mut self.0 {
            Either::IoUring(task) => Pin::new(task).poll(cx),
            Either::Epoll(task) => {
                Pin::new(&mut task.0).poll(cx).map(|result| result.expect("only its handle cancels a task"))
            }
        }
    }
}

/// A detached task. Awaiting it gives its result, or `None` if it was cancelled.
pub struct JoinHandle<T>(Either<glommio::task::JoinHandle<T>, EpollTask<T>>);

impl<T> Future for JoinHandle<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        match &mut self.0 {
            Either::IoUring(task) => Pin::new(task).poll(cx),
            Either::Epoll(task) => Pin::new(task).poll(cx),
        }
    }
}

enum EpollTask<T> {
    /// The task finished without waiting. `None` once its result is taken.
    Finished(Option<T>),
    Running(tokio::task::JoinHandle<T>),
}

// The result is only ever moved, never pinned.
impl<T> Unpin for EpollTask<T> {}

impl<T: 'static> EpollTask<T> {
    /// Polls `future` once and spawns it if it is pending, because tokio alone would only queue it. The no-op waker
    /// loses no wake-up, because tokio polls every new task again with the task's own waker.
    fn start(mut future: BoxedFuture<T>) -> Self {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => EpollTask::Finished(Some(result)),
            Poll::Pending => EpollTask::Running(tokio::task::spawn_local(future)),
        }
    }
}

impl<T> EpollTask<T> {
    fn cancel(&self) {
        if let EpollTask::Running(task) = self {
            task.abort();
        }
    }
}

impl<T> Future for EpollTask<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        Poll::Ready(match &mut *self {
            EpollTask::Finished(result) => result.take(),
            EpollTask::Running(task) => unless_cancelled(ready!(Pin::new(task).poll(cx))),
        })
    }
}

/// Returns the result of a tokio task, and passes its panic on to the caller.
pub(crate) fn unless_cancelled<T>(outcome: Result<T, tokio::task::JoinError>) -> Option<T> {
    outcome.map_err(|error| error.try_into_panic().map(std::panic::resume_unwind)).ok()
}

/// Cancels its task when dropped, as glommio's `Task` does. Dropping tokio's own handle would detach the task.
struct CancelOnDrop<T>(EpollTask<T>);

impl<T> CancelOnDrop<T> {
    fn release(&mut self) -> EpollTask<T> {
        std::mem::replace(&mut self.0, EpollTask::Finished(None))
    }
}

impl<T> Drop for CancelOnDrop<T> {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// A queue for tasks that should get only a small share of the CPU when they compete with others. They are ordinary
/// tasks on epoll, since tokio has no shares, and with a shard's own ring, whose driver watches only one queue.
pub struct Background(Option<TaskQueueHandle>);

impl Background {
    /// Creates a queue on this thread's executor.
    pub fn create() -> Self {
        if ring::is_present() {
            return Background(Some(TaskQueueHandle::default()));
        }
        let create = || glommio::executor().create_task_queue(Shares::Static(100), Latency::NotImportant, "background");
        Background((Backend::current() == Backend::IoUring).then(create))
    }

    /// Starts a detached task, which first runs after the caller waits.
    pub fn spawn(&self, future: impl Future<Output = ()> + 'static) {
        let future: BoxedFuture<()> = Box::pin(future);
        match self.0 {
            Some(queue) => drop(
                glommio::spawn_local_into(Tracked::new(future), queue).expect("the queue is never removed").detach(),
            ),
            None => drop(tokio::task::spawn_local(future)),
        }
    }
}
