//! State shared by the connections of one shard: the read buffer, spare output buffers, the memory for partly received
//! frames and unsent responses, and the rate limit for warnings. An idle connection therefore owns no buffer, and a
//! busy shard reuses memory that is in its CPU cache.
use super::Conn;
use super::pressure::{ROUND, ShardBudget};
use super::refusals::RefusalThrottle;
use super::table::Table;
use crate::Limits;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_base::memory::{Account, Pool};
use uringmq_proto::refusal_log::RefusalLog;
use uringmq_runtime::{Timer, spawn_local};

/// The maximum number of output buffers kept for reuse. `SPARE_BYTES_MAX` limits the capacity of each.
const SPARES_MAX: usize = 16;
pub(crate) const SPARE_BYTES_MAX: usize = 1024 * 1024;
/// Without process-wide pools, a shard's response memory limit is this multiple of the per-connection `out_bytes_high`.
const BACKLOGS_MAX: usize = 16;
/// How often connections that wait for memory try again. They must poll, because other cores free memory without
/// notifying this shard.
const RETRY: Duration = Duration::from_millis(4);
/// The number of waiters woken at each end of a wait queue. The newest are included so that an earlier flood of waiters
/// does not delay them.
const WOKEN: usize = 16;

#[derive(Default)]
pub(crate) struct Shared {
    scratch: Cell<Vec<u8>>,
    spares: RefCell<Vec<Vec<u8>>>,
    pub(crate) requests: ShardBudget,
    pub(crate) responses: ShardBudget,
    /// The number of large incoming frames whose full size has been reserved.
    pub(crate) whole_frames: Cell<usize>,
    pub(crate) refusals: RefusalThrottle,
    /// Whether `requests` and `responses` use process-wide pools rather than this shard's own.
    is_common: bool,
    conns: RefCell<Weak<Table>>,
    is_relieving: Cell<bool>,
    round: Cell<u64>,
    fault_log: RefCell<RefusalLog>,
}

impl Shared {
    pub(crate) fn within(requests: Arc<Pool>, responses: Arc<Pool>) -> Self {
        let [requests, responses] = [requests, responses].map(|pool| ShardBudget::new(Account::new(pool)));
        Shared { requests, responses, is_common: true, ..Shared::default() }
    }

    /// Called for each new connection. Remembers the connection table, and sizes the shard's own pools from `limits`
    /// unless the pools are process-wide.
    pub(crate) fn join(&self, conns: &Rc<Table>, limits: &Limits) {
        self.conns.replace(Rc::downgrade(conns));
        if !self.is_common {
            self.requests.account.pool().set_limit(limits.receive_budget_bytes);
            self.responses.account.pool().set_limit(limits.out_bytes_high.saturating_mul(BACKLOGS_MAX).max(1 << 20));
        }
    }

    /// Takes the shard's read buffer, initialised and at least `bytes` long. The caller must put it back before its
    /// next await.
    pub(crate) fn take_scratch(&self, bytes: usize) -> Vec<u8> {
        let mut scratch = self.scratch.take();
        if scratch.len() < bytes {
            scratch.resize(bytes, 0);
        }
        scratch
    }

    pub(crate) fn put_scratch(&self, scratch: Vec<u8>) {
        self.scratch.set(scratch);
    }

    /// An empty buffer for output.
    pub(crate) fn take_spare(&self) -> Vec<u8> {
        self.spares.borrow_mut().pop().unwrap_or_default()
    }

    pub(crate) fn put_spare(&self, mut spare: Vec<u8>) {
        let mut spares = self.spares.borrow_mut();
        if (1..=SPARE_BYTES_MAX).contains(&spare.capacity()) && spares.len() < SPARES_MAX {
            spare.clear();
            spares.push(spare);
        }
    }

    /// Starts [`Shared::relieve_pressure`] unless it is running, and returns the current round.
    pub(crate) fn watch(self: &Rc<Self>) -> u64 {
        if !self.is_relieving.get()
            && let Some(conns) = self.conns.borrow().upgrade()
        {
            self.is_relieving.set(true);
            spawn_local(self.clone().relieve_pressure(conns)).detach();
        }
        self.round()
    }

    /// Runs while a connection of this shard holds memory for frames or responses, or waits for it.
    async fn relieve_pressure(self: Rc<Self>, conns: Rc<Table>) {
        let (requests, responses) = (&self.requests, &self.responses);
        let mut round_began = Instant::now();
        loop {
            Timer::new(if requests.queue.is_empty() && responses.queue.is_empty() { ROUND } else { RETRY }).await;
            if round_began.elapsed() >= ROUND {
                round_began = Instant::now();
                let round = self.next_round();
                requests.relieve(&conns, round, Conn::input, "unread requests");
                responses.relieve(&conns, round, |conn| &conn.backlog().usage, "unsent responses");
            }
            requests.queue.wake_ends(WOKEN);
            responses.queue.wake_ends(WOKEN);
            if requests.is_idle() && responses.is_idle() {
                self.is_relieving.set(false);
                return;
            }
        }
    }

    pub(crate) fn round(&self) -> u64 {
        self.round.get()
    }

    fn next_round(&self) -> u64 {
        self.round.set(self.round.get() + 1);
        self.round.get()
    }

    /// Logs a rate-limited warning about a connection that was closed because its peer misbehaved.
    pub(crate) fn log_peer_fault(&self, peer: SocketAddr, reason: &str) {
        let line = || format!("{peer} {reason}; connection closed");
        if let Some(line) = self.fault_log.borrow_mut().paced(Instant::now(), line) {
            warn!(target: "uringmq_remoting::shared", "{line}");
        }
    }
}
