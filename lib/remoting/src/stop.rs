//! Orderly shutdown. A gate counts running tasks, rejects new ones once it is closed, and can be awaited.
use std::cell::Cell;
use std::rc::Rc;
use uringmq_base::wake::WaitQueue;

/// A shutdown gate for one kind of work on one executor. It counts tasks but not connections, which
/// [`Conns::close_all`](crate::connection::Conns::close_all) closes. A server can therefore await `drained` while
/// responses can still be sent.
#[derive(Default)]
pub struct Gate {
    closed: Cell<bool>,
    running: Cell<usize>,
    waiters: WaitQueue,
}

impl Gate {
    pub fn new() -> Rc<Self> {
        Rc::default()
    }

    /// Returns a guard that a task holds while it runs, or `None` if the gate is closed.
    pub fn enter(self: &Rc<Self>) -> Option<Pass> {
        if self.closed.get() {
            return None;
        }
        self.running.set(self.running.get() + 1);
        Some(Pass { gate: self.clone() })
    }

    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }

    pub fn close(&self) {
        self.closed.set(true);
        self.waiters.wake_all();
    }

    /// Waits until the gate is closed. Tasks may still be running.
    pub async fn closed(&self) {
        self.wait_until(|gate| gate.closed.get()).await;
    }

    /// Waits until the gate is closed and every `Pass` has been dropped.
    pub async fn drained(&self) {
        self.wait_until(|gate| gate.closed.get() && gate.running.get() == 0).await;
    }

    async fn wait_until(&self, done: impl Fn(&Gate) -> bool) {
        self.waiters.waiter().until(|| done(self)).await
    }
}

/// A guard that a running task holds. The gate is not drained until it is dropped.
pub struct Pass {
    gate: Rc<Gate>,
}

impl Drop for Pass {
    fn drop(&mut self) {
        let left = self.gate.running.get() - 1;
        self.gate.running.set(left);
        if left == 0 && self.gate.closed.get() {
            self.gate.waiters.wake_all();
        }
    }
}
