//! Shares limited locked memory among the tests that run at once.
//!
//! The kernel charges the io_uring rings of all of a user's processes to one limit, and the usual 8 MiB hold the servers
//! of only two tests. More tests must run at once, because they often wait. So two tests at a time have a permit for
//! io_uring, and a test that finds none free runs all its servers on epoll. Root needs no permit.
use std::cell::RefCell;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard};
use uringmq_runtime::locked_memory;

const PERMITS: usize = 2;
const EXECUTORS_OF_ALL_TESTS: usize = 256;

struct Permits {
    held: usize,
    awaited: usize,
}

static STATE: Mutex<Permits> = Mutex::new(Permits { held: 0, awaited: 0 });
static RETURNED: Condvar = Condvar::new();

fn permits() -> MutexGuard<'static, Permits> {
    STATE.lock().expect("nothing panics under this lock")
}

/// The back end of the current test, which has a thread of its own. The thread's end returns the permit.
enum Choice {
    Open,
    IoUring,
    Epoll,
}

thread_local! {
    static CHOICE: RefCell<Choice> = const { RefCell::new(Choice::Open) };
}

impl Drop for Choice {
    fn drop(&mut self) {
        if let Choice::IoUring = self {
            permits().held -= 1;
            RETURNED.notify_one();
        }
    }
}

/// Whether the locked memory holds the rings of all tests at once.
pub(crate) fn are_ample() -> bool {
    static ARE_AMPLE: LazyLock<bool> =
        LazyLock::new(|| matches!(locked_memory::check(EXECUTORS_OF_ALL_TESTS), Ok(true)));
    *ARE_AMPLE
}

/// Whether the current test may start processes on io_uring. Its first call decides.
pub(super) fn are_permitted() -> bool {
    if are_ample() {
        return true;
    }
    // Only the harness names its threads. A server could outlive a thread that a test has spawned, and so its permit.
    if std::thread::current().name().is_none() {
        return false;
    }
    CHOICE.with_borrow_mut(|choice| {
        if let Choice::Open = choice {
            *choice = choose();
        }
        matches!(choice, Choice::IoUring)
    })
}

fn choose() -> Choice {
    let mut permits = permits();
    if permits.held + permits.awaited >= PERMITS {
        println!("other tests have the locked memory, so this one runs with URINGMQ_IO_BACKEND=epoll");
        return Choice::Epoll;
    }
    permits.held += 1;
    Choice::IoUring
}

/// Waits until the current test may start processes on io_uring.
pub(super) fn await_permit() {
    if are_permitted() {
        return;
    }
    let mut permits = permits();
    permits.awaited += 1;
    permits = RETURNED.wait_while(permits, |permits| permits.held >= PERMITS).expect("nothing panics under this lock");
    permits.awaited -= 1;
    permits.held += 1;
    drop(permits);
    CHOICE.set(Choice::IoUring);
}
