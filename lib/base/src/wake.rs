//! Wakes tasks of the same executor, without locks or atomics. [`Event`] has one waiter and never allocates, which
//! suits the message path. Any number of tasks wait in a [`WaitQueue`], on which [`Progress`] is built.
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// A notification for one waiting task. A notification is kept until the task waits, and several notifications count as
/// one.
#[derive(Default)]
pub struct Event {
    set: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl Event {
    #[inline]
    pub fn set(&self) {
        self.set.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Consumes a pending notification, or registers the task of `cx` to be woken by the next one.
    #[inline]
    pub fn poll_wait(&self, cx: &Context<'_>) -> Poll<()> {
        if self.set.take() {
            return Poll::Ready(());
        }
        self.waker.set(Some(cx.waker().clone()));
        Poll::Pending
    }

    /// Waits for the notification and takes it.
    pub async fn wait(&self) {
        poll_fn(|cx| self.poll_wait(cx)).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The [`Progress`] value that the task waits for, or 0 if the queue does not belong to a `Progress`.
    target: u64,
    arrival: u64,
}

/// Waiting tasks in order of arrival.
#[derive(Debug, Default)]
pub struct WaitQueue {
    arrivals: Cell<u64>,
    waiting: RefCell<VecDeque<(Position, Waker)>>,
}

impl WaitQueue {
    /// Reserves a position. The waiter enters the queue when it first parks, and leaves when it is dropped.
    pub fn waiter(&self) -> Waiter<'_> {
        self.waiter_for(0)
    }

    fn waiter_for(&self, target: u64) -> Waiter<'_> {
        let arrival = self.arrivals.replace(self.arrivals.get() + 1);
        Waiter { queue: self, position: Position { target, arrival } }
    }

    pub fn wake_first(&self) {
        if let Some((_, waker)) = self.waiting.borrow().front() {
            waker.wake_by_ref();
        }
    }

    /// Wakes the `count` newest and the `count` oldest waiters, alternately.
    pub fn wake_ends(&self, count: usize) {
        let waiting = self.waiting.borrow();
        for ((_, new), (_, old)) in waiting.iter().rev().zip(waiting.iter()).take(count) {
            new.wake_by_ref();
            old.wake_by_ref();
        }
    }

    pub fn wake_all(&self) {
        self.waiting.borrow().iter().for_each(|(_, waker)| waker.wake_by_ref());
    }

    fn pop_up_to(&self, target: u64) -> Option<Waker> {
        let mut waiting = self.waiting.borrow_mut();
        waiting.front().filter(|(position, _)| position.target <= target)?;
        waiting.pop_front().map(|(_, waker)| waker)
    }

    pub fn len(&self) -> usize {
        self.waiting.borrow().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A task's position in a [`WaitQueue`].
pub struct Waiter<'a> {
    queue: &'a WaitQueue,
    position: Position,
}

impl Waiter<'_> {
    /// Whether no earlier waiter is still in the queue.
    pub fn is_first(&self) -> bool {
        self.queue.waiting.borrow().front().is_none_or(|(position, _)| *position >= self.position)
    }

    /// Registers the task of `cx` to be woken.
    pub fn park(&self, cx: &Context<'_>) {
        let mut waiting = self.queue.waiting.borrow_mut();
        match waiting.binary_search_by_key(&self.position, |(position, _)| *position) {
            Ok(at) => waiting[at].1.clone_from(cx.waker()),
            Err(at) => waiting.insert(at, (self.position, cx.waker().clone())),
        }
    }

    /// Waits until `condition` holds. It is checked at once and after each wake-up.
    pub async fn until(self, condition: impl Fn() -> bool) {
        poll_fn(|cx| {
            if condition() {
                return Poll::Ready(());
            }
            self.park(cx);
            Poll::Pending
        })
        .await
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiting = self.queue.waiting.borrow_mut();
        if let Ok(at) = waiting.binary_search_by_key(&self.position, |(position, _)| *position) {
            waiting.remove(at);
        }
    }
}

/// A counter that only grows, and whose values tasks can wait for.
#[derive(Debug, Default)]
pub struct Progress {
    at: Cell<u64>,
    queue: WaitQueue,
}

impl Progress {
    pub fn at(&self) -> u64 {
        self.at.get()
    }

    /// Raises the counter to `to`, unless it is higher, and wakes the tasks whose value is reached.
    pub fn raise(&self, to: u64) {
        self.at.set(self.at().max(to));
        while let Some(waker) = self.queue.pop_up_to(to) {
            waker.wake();
        }
    }

    pub fn increment(&self) {
        self.raise(self.at() + 1);
    }

    /// Waits until the counter is at least `wanted`.
    pub async fn reached(&self, wanted: u64) {
        self.queue.waiter_for(wanted).until(|| self.at() >= wanted).await;
    }

    /// Waits for the first increase after this call, even one that precedes the first poll.
    pub fn changed(&self) -> impl Future<Output = ()> + '_ {
        self.reached(self.at() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::{Pin, pin};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
    use std::task::Wake;

    #[derive(Default)]
    struct Task(AtomicU32);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    fn is_ready(task: &Arc<Task>, future: Pin<&mut impl Future>) -> bool {
        future.poll(&mut Context::from_waker(&task.clone().into())).is_ready()
    }

    #[test]
    fn progress_wakes_each_task_once_at_its_own_value() {
        let (progress, tasks) = (Progress::default(), <[Arc<Task>; 2]>::default());
        let wakes = || tasks.each_ref().map(|task| task.0.load(Relaxed));
        let (mut three, mut two) = (pin!(progress.reached(3)), pin!(progress.reached(2)));
        assert!(!is_ready(&tasks[0], three.as_mut()) && !is_ready(&tasks[1], two.as_mut()));
        progress.raise(2);
        progress.raise(1);
        assert_eq!((wakes(), progress.at(), is_ready(&tasks[0], three.as_mut())), ([0, 1], 2, false));
        progress.raise(9);
        assert_eq!(wakes(), [1, 1]);
        assert!(is_ready(&tasks[0], three) && is_ready(&tasks[1], two));
    }

    #[test]
    fn a_cancelled_wait_leaves_the_queue() {
        let progress = Progress::default();
        assert!(!is_ready(&Arc::default(), pin!(progress.changed())));
        assert!(progress.queue.is_empty());
    }

    #[test]
    fn a_change_before_the_first_poll_is_seen() {
        let progress = Progress::default();
        let changed = progress.changed();
        progress.increment();
        assert!(is_ready(&Arc::default(), pin!(changed)));
    }

    #[test]
    fn two_notifications_are_taken_as_one() {
        let (event, task) = (Event::default(), Arc::default());
        event.set();
        event.set();
        assert!(is_ready(&task, pin!(event.wait())) && !is_ready(&task, pin!(event.wait())));
        event.set();
        assert_eq!(task.0.load(Relaxed), 1);
    }
}
