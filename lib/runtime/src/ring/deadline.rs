//! A timer that ends the driver's sleep. glommio's timers cannot, since it does not tell when the next one is due.
use super::state::Ring;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// A longer duration could overflow an `Instant`.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

pub(crate) struct Deadline {
    ring: Rc<Ring>,
    key: (Instant, u64),
}

impl Deadline {
    pub(crate) fn after(ring: Rc<Ring>, duration: Duration) -> Self {
        ring.timer_serial.update(|serial| serial + 1);
        let key = (Instant::now() + duration.min(DURATION_MAX), ring.timer_serial.get());
        Deadline { ring, key }
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        if Instant::now() >= self.key.0 {
            return Poll::Ready(());
        }
        self.ring.timers.borrow_mut().insert(self.key, cx.waker().clone());
        self.ring.mark_work();
        Poll::Pending
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        self.ring.timers.borrow_mut().remove(&self.key);
    }
}
