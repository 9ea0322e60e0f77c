//! Wraps the future of each task, so that the driver knows when no task is runnable, and so that a wake-up from another
//! thread ends a sleep in the ring.
use super::state::{Remote, Ring};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// Calls `Ring::mark_work` whenever its task is polled, woken or dropped. The driver (`driver.rs`) then does not sleep.
pub(crate) struct Tracked<F> {
    future: F,
    /// `None` on an executor without a ring of its own, where the wrapper does nothing.
    ring: Option<Rc<Ring>>,
    /// The [`TaskWaker`] that `future` gets. It is created at the first poll, from the waker of that poll's task.
    waker: Option<Waker>,
}

impl<F> Tracked<F> {
    /// The result must be polled by one task only.
    pub(crate) fn new(future: F) -> Self {
        Tracked { future, ring: Ring::current(), waker: None }
    }
}

impl<F: Future> Future for Tracked<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        // SAFETY: nothing moves `future` out of its field, here or in `drop`, and `Tracked` is `Unpin` only if it is.
        let (future, ring, waker) = unsafe {
            let Tracked { future, ring, waker } = self.get_unchecked_mut();
            (Pin::new_unchecked(future), ring, waker)
        };
        let Some(ring) = ring else { return future.poll(cx) };
        ring.mark_work();
        let create = || Arc::new(TaskWaker { task: cx.waker().clone(), remote: ring.remote.clone() }).into();
        future.poll(&mut Context::from_waker(waker.get_or_insert_with(create)))
    }
}

impl<F> Drop for Tracked<F> {
    /// A cancelled task may cancel others, which glommio queues without a waker.
    fn drop(&mut self) {
        if let Some(ring) = &self.ring {
            ring.mark_work();
        }
    }
}

/// On the task's own thread, wakes it directly. On another, queues itself for the driver, which wakes it again.
struct TaskWaker {
    /// glommio's waker of the task.
    task: Waker,
    remote: Arc<Remote>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match Ring::current().filter(|ring| Arc::ptr_eq(&ring.remote, &self.remote)) {
            Some(ring) => {
                self.task.wake_by_ref();
                ring.mark_work();
            }
            None => self.remote.wake(self.clone().into()),
        }
    }
}
