//! The ring, and all that waits on it. Tasks queue requests and timers here. The *driver* (`driver.rs`) is the task
//! that submits them, sleeps, and then calls [`Ring::wake_ready`]. Its module explains the two ways to sleep.
use io_uring::{IoUring, cqueue, squeue, types};
use nix::sys::eventfd::{EfdFlags, EventFd};
use slab::Slab;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::atomic::{AtomicI32, Ordering, fence};
use std::sync::{Arc, mpsc};
use std::task::Waker;
use std::time::{Duration, Instant};

const SUBMISSIONS: u32 = 128;
/// The kernel keeps further completions in a list, and ends the multishot polls that caused them.
pub(crate) const COMPLETIONS: u32 = 2048;
/// The `user_data` of a request whose completion nobody awaits.
pub(super) const UNAWAITED: u64 = u64::MAX;
/// The value of `Remote::sleeps_on` while no eventfd needs to be written.
const AWAKE: RawFd = -1;

thread_local! {
    pub(super) static CURRENT: RefCell<Option<Rc<Ring>>> = const { RefCell::new(None) };
}

pub(crate) struct Ring {
    pub(super) uring: RefCell<IoUring>,
    /// The requests, by their `user_data`.
    pub(super) requests: RefCell<Slab<Slot>>,
    /// The timers, by their due time and a serial number.
    pub(super) timers: RefCell<BTreeMap<(Instant, u64), Waker>>,
    pub(super) timer_serial: Cell<u64>,
    /// The tasks that have yielded until I/O is polled.
    pub(super) yielded: RefCell<Vec<Waker>>,
    pub(super) remote: Arc<Remote>,
    remote_wakers: mpsc::Receiver<Waker>,
    /// Whether any task may be runnable. The driver sleeps only after a round of the task queue that left this clear.
    pub(super) has_work: Cell<bool>,
    /// The driver's waker, while glommio sleeps in its place.
    pub(super) parked: Cell<Option<Waker>>,
    /// The number of operations that wait for glommio's own rings.
    pub(super) on_glommio: Cell<usize>,
}

/// The state of one request.
#[derive(Default)]
pub(super) struct Slot {
    /// The result that has not been taken yet. The events of a multishot poll accumulate.
    pub(super) result: Option<i32>,
    /// Whether the kernel has posted the request's last completion.
    pub(super) is_finished: bool,
    pub(super) waker: Option<Waker>,
    /// Set once nobody awaits the request. It holds the memory that the kernel may still use.
    pub(super) abandoned: Option<Box<dyn Any>>,
}

/// How other threads wake this thread's tasks.
pub(super) struct Remote {
    wakers: mpsc::Sender<Waker>,
    /// The eventfd that ends a sleep in the ring.
    pub(super) ring_event: OwnedFd,
    /// The eventfd that ends a sleep in glommio. The ring's completions signal it too.
    pub(super) glommio_event: OwnedFd,
    /// The eventfd that ends the announced sleep, or `AWAKE`. The first thread to wake a task resets it, so one sleep
    /// costs at most one write.
    sleeps_on: AtomicI32,
}

impl Remote {
    pub(super) fn wake(&self, waker: Waker) {
        let _ = self.wakers.send(waker); // This fails only after the executor has ended.
        // With the fence in `announce_sleep`, either the sleeper sees the waker, or this thread sees the sleeper.
        fence(Ordering::SeqCst);
        let announced = self.sleeps_on.swap(AWAKE, Ordering::Relaxed);
        if let Some(event) = [&self.ring_event, &self.glommio_event].into_iter().find(|it| it.as_raw_fd() == announced)
        {
            nix::unistd::write(event, &1u64.to_ne_bytes()).expect("the eventfd is open, and its counter has 64 bits");
        }
    }

    /// The caller must look for wakers once more before it sleeps.
    pub(super) fn announce_sleep(&self, event: &OwnedFd) {
        self.sleeps_on.store(event.as_raw_fd(), Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    pub(super) fn announce_awake(&self) {
        self.sleeps_on.store(AWAKE, Ordering::Relaxed);
    }
}

/// Fails before Linux 5.19, or for lack of locked memory.
pub(crate) fn create_uring() -> io::Result<IoUring> {
    // Completions do not interrupt the thread. A flag tells it that some wait for its next entry into the kernel.
    IoUring::builder().setup_coop_taskrun().setup_taskrun_flag().setup_cqsize(COMPLETIONS).build(SUBMISSIONS)
}

impl Ring {
    pub(super) fn new(mut uring: IoUring) -> io::Result<Self> {
        let (wakers, remote_wakers) = mpsc::channel();
        let remote = Remote {
            wakers,
            ring_event: EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?.into(),
            glommio_event: EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?.into(),
            sleeps_on: AtomicI32::new(AWAKE),
        };
        // Completions signal this eventfd only during a sleep in glommio, for which the driver enables it.
        uring.submitter().register_eventfd(remote.glommio_event.as_raw_fd())?;
        uring.completion().disable_eventfd();
        Ok(Ring {
            uring: RefCell::new(uring),
            requests: RefCell::default(),
            timers: RefCell::default(),
            timer_serial: Cell::new(0),
            yielded: RefCell::default(),
            remote: Arc::new(remote),
            remote_wakers,
            has_work: Cell::new(true),
            parked: Cell::new(None),
            on_glommio: Cell::new(0),
        })
    }

    /// The ring of this thread's executor, if it has one.
    #[inline]
    pub(crate) fn current() -> Option<Rc<Ring>> {
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    /// Makes the driver look at the tasks, requests and timers again before it sleeps.
    #[inline]
    pub(super) fn mark_work(&self) {
        self.has_work.set(true);
        if let Some(driver) = self.parked.take() {
            driver.wake();
        }
    }

    /// Wakes `waker` after the next poll for I/O.
    pub(crate) fn wake_after_io(&self, waker: Waker) {
        self.yielded.borrow_mut().push(waker);
        self.mark_work();
    }

    /// Queues a request, which the driver submits once no task is runnable.
    ///
    /// # Safety
    /// The memory that `entry` points to must stay valid until its last completion.
    pub(super) unsafe fn push(&self, entry: &squeue::Entry) {
        // SAFETY: the caller's promise is passed on.
        while unsafe { self.uring.borrow_mut().submission().push(entry) }.is_err() {
            self.submit();
        }
        self.mark_work();
    }

    /// Submits all queued requests, and has the kernel post the completions that it holds. Does not sleep.
    pub(super) fn submit(&self) {
        let mut uring = self.uring.borrow_mut();
        // With either flag, the kernel holds completions back until this thread enters it, even with nothing to submit.
        if uring.submission().taskrun() || uring.submission().cq_overflow() {
            check_enter(uring.submit());
        }
        while !uring.submission().is_empty() {
            check_enter(uring.submit());
        }
    }

    /// Submits the queued requests, and sleeps until a completion arrives, at most for `limit`.
    pub(super) fn submit_and_sleep(&self, limit: Duration) {
        let limit = types::Timespec::from(limit);
        check_enter(self.uring.borrow().submitter().submit_with_args(1, &types::SubmitArgs::new().timespec(&limit)));
    }

    fn wake(&self, waker: Waker) {
        self.has_work.set(true);
        waker.wake();
    }

    /// Wakes the tasks that have something to do at the time `now`. Those that only yielded run last.
    pub(super) fn wake_ready(&self, now: Instant) {
        while let Some(completion) = self.next_completion() {
            self.complete(&completion);
        }
        self.wake_remotely_woken();
        while let Some(waker) = self.take_due_timer(now) {
            self.wake(waker);
        }
        for waker in self.yielded.take() {
            self.wake(waker);
        }
    }

    pub(super) fn wake_remotely_woken(&self) {
        for waker in self.remote_wakers.try_iter() {
            self.wake(waker);
        }
    }

    fn next_completion(&self) -> Option<cqueue::Entry> {
        self.uring.borrow_mut().completion().next()
    }

    fn take_due_timer(&self, now: Instant) -> Option<Waker> {
        self.timers.borrow_mut().first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove())
    }

    fn complete(&self, completion: &cqueue::Entry) {
        // More completions may wait in the kernel's list, so the driver must not sleep yet.
        self.has_work.set(true);
        if completion.user_data() == UNAWAITED {
            return;
        }
        let key = completion.user_data() as usize;
        let mut requests = self.requests.borrow_mut();
        let slot = &mut requests[key];
        // Only a multishot poll can have an earlier result. Its results are bit masks of events, so they are merged.
        slot.result = Some(slot.result.unwrap_or(0) | completion.result());
        slot.is_finished = !cqueue::more(completion.flags());
        let waker = slot.waker.take();
        // An abandoned request's memory is dropped after the borrow has ended.
        let _freed = (slot.is_finished && slot.abandoned.is_some()).then(|| requests.remove(key));
        drop(requests);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Drop for Ring {
    /// Closing a ring does not wait for the disk, so the memory of unfinished requests is leaked.
    fn drop(&mut self) {
        for slot in self.requests.get_mut().drain() {
            std::mem::forget(slot.abandoned);
        }
    }
}

/// A timeout, a signal and a passing shortage leave the ring usable. Any other error is a bug.
fn check_enter(entered: io::Result<usize>) {
    if let Err(error) = entered {
        let passes = matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY));
        assert!(passes, "io_uring_enter failed: {error}");
    }
}
