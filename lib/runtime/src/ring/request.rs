//! A request on the ring, which is safe to drop at any time.
use super::state::{Ring, Slot, UNAWAITED};
use io_uring::{opcode, squeue, types};
use std::future::poll_fn;
use std::io;
use std::os::fd::RawFd;
use std::rc::Rc;
use std::task::{Context, Poll};

/// A request that uses the memory of a `T`. Dropping it cancels the request if the kernel still can.
pub(super) struct Request<T: 'static = ()> {
    ring: Rc<Ring>,
    key: usize,
    memory: Option<T>,
}

impl Request {
    /// Waits once for the poll(2) `events` of a descriptor.
    pub(super) fn poll_once(ring: Rc<Ring>, descriptor: RawFd, events: i16) -> Self {
        Self::events(ring, descriptor, events, false)
    }

    /// Reports each new one of the `events`, until the kernel ends the request.
    pub(super) fn poll_multishot(ring: Rc<Ring>, descriptor: RawFd, events: i16) -> Self {
        Self::events(ring, descriptor, events, true)
    }

    fn events(ring: Rc<Ring>, descriptor: RawFd, events: i16, is_multishot: bool) -> Self {
        let entry = opcode::PollAdd::new(types::Fd(descriptor), events as u32).multi(is_multishot).build();
        // SAFETY: a poll points to no memory.
        unsafe { Request::start(ring, entry, ()) }
    }
}

impl<T> Request<T> {
    /// # Safety
    /// As for [`perform`].
    pub(super) unsafe fn start(ring: Rc<Ring>, entry: squeue::Entry, memory: T) -> Self {
        let key = ring.requests.borrow_mut().insert(Slot::default());
        // SAFETY: this value keeps `memory`, and passes it to the slot if it is dropped before the last completion.
        unsafe { ring.push(&entry.user_data(key as u64)) };
        Request { ring, key, memory: Some(memory) }
    }

    /// Takes the request's next result.
    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<i32> {
        let slot = &mut self.ring.requests.borrow_mut()[self.key];
        if let Some(result) = slot.result.take() {
            return Poll::Ready(result);
        }
        slot.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) async fn result(&self) -> io::Result<usize> {
        let result = poll_fn(|cx| self.poll(cx)).await;
        usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))
    }

    /// Awaits the only completion, and gives the memory back.
    pub(super) async fn finish(mut self) -> (io::Result<usize>, T) {
        let result = self.result().await;
        (result, self.memory.take().expect("taken only here and in `drop`"))
    }

    pub(super) fn is_finished(&self) -> bool {
        self.ring.requests.borrow()[self.key].is_finished
    }
}

impl<T> Drop for Request<T> {
    fn drop(&mut self) {
        if self.is_finished() {
            self.ring.requests.borrow_mut().remove(self.key);
            return;
        }
        let abandoned = Slot { abandoned: Some(Box::new(self.memory.take())), ..Slot::default() };
        self.ring.requests.borrow_mut()[self.key] = abandoned;
        // SAFETY: a cancellation points to no memory.
        unsafe { self.ring.push(&opcode::AsyncCancel::new(self.key as u64).build().user_data(UNAWAITED)) };
        // Submit now. The caller may close the descriptor next, and a queued request would then reach whichever file
        // gets its number. A poll would keep its socket open.
        self.ring.submit();
    }
}

/// Runs a request that has one completion on this thread's ring. Returns its result, and gives `memory` back.
///
/// # Panics
/// If the executor has no ring of its own.
///
/// # Safety
/// `entry` may point only to memory that `memory` owns, and that stays in place when `memory` is moved.
pub async unsafe fn perform<T: 'static>(entry: squeue::Entry, memory: T) -> (io::Result<usize>, T) {
    let ring = Ring::current().expect("the executor has a ring of its own");
    // SAFETY: the caller's promise is passed on.
    unsafe { Request::start(ring, entry, memory) }.finish().await
}
