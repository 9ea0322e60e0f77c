//! The gateway's share of the broker's memory ceiling.
use super::fault::{Outcome, refuse};
use crate::api::Code;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use uringmq_base::memory::Pool;

/// A memory budget limited to half of one of the broker's pools, so that gRPC clients cannot starve remoting clients.
pub(crate) struct Budget {
    what: &'static str,
    pool: Arc<Pool>,
    used: AtomicUsize,
}

pub(crate) struct Budgets {
    pub requests: Arc<Budget>,
    pub responses: Arc<Budget>,
    /// The budget for long-lived state: clients, their waiting calls and their receipt handles.
    pub held: Arc<Budget>,
}

impl Budgets {
    pub(crate) fn new([requests, responses, held]: [Arc<Pool>; 3]) -> Self {
        let of = |what, pool| Arc::new(Budget { what, pool, used: AtomicUsize::new(0) });
        Budgets { requests: of("requests", requests), responses: of("responses", responses), held: of("clients", held) }
    }
}

impl Budget {
    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    fn limit(&self) -> usize {
        self.pool.limit() / 2
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.used() > self.limit() / 2
    }

    /// Fails if the budget is exhausted and other callers hold at least a quarter of it. The caller's `own` bytes alone
    /// never cause a failure, so a maximum-size message passes under any memory limit.
    pub(crate) fn check(&self, own: usize) -> Outcome<()> {
        let used = self.used();
        let limit = self.limit();
        if used < limit || used.saturating_sub(own) < limit / 4 {
            return Ok(());
        }
        let (what, used, limit) = (self.what, used >> 10, limit >> 10);
        refuse(Code::TooManyRequests, format!("gRPC {what} take {used} KiB of {limit} (memoryLimitBytes)"))
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let charge = Charge { budget: self.clone(), bytes: AtomicUsize::new(0) };
        charge.add(bytes);
        charge
    }

    /// Like `charge`, but fails if the budget is exhausted.
    pub(crate) fn take(self: &Arc<Self>, bytes: usize) -> Outcome<Charge> {
        self.check(0).map(|()| self.charge(bytes))
    }
}

/// A guard that counts bytes against a budget until it is dropped.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
}

impl Charge {
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
        self.budget.used.fetch_add(bytes, Relaxed);
        self.budget.pool.add(bytes);
    }

    /// Like `add`, but then fails if the budget is exhausted. The bytes stay charged either way.
    pub(crate) fn grow(&self, bytes: usize) -> Outcome<()> {
        self.add(bytes);
        self.budget.check(self.bytes.load(Relaxed))
    }

    pub(crate) fn clear(&self) {
        let bytes = self.bytes.swap(0, Relaxed);
        self.budget.used.fetch_sub(bytes, Relaxed);
        self.budget.pool.sub(bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.clear();
    }
}
