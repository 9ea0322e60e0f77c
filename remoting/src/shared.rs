//! State shared by the connections of one shard: the read buffer, spare output buffers, the memory for partly received frames and unsent
//! responses, and the rate limit for warnings. An idle connection therefore owns no buffer, and a busy shard reuses memory that is in its CPU
//! cache.
use crate::Limits;
use crate::connection::Conns;
use crate::memory::{Account, Pool};
use crate::pressure::{self, Room};
use crate::refusals::Pace;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;
use tracing::warn;
use uringmq_proto::refusal_log::RefusalLog;

/// Output buffers kept for reuse, and the largest kept.
const SPARES_MAX: usize = 16;
pub(crate) const SPARE_BYTES_MAX: usize = 1024 * 1024;
/// Without pools of the process, a shard keeps the responses of so many connections that read nothing.
const BACKLOGS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Shared {
    scratch: Cell<Vec<u8>>,
    spares: RefCell<Vec<Vec<u8>>>,
    pub(crate) requests: Room,
    pub(crate) responses: Room,
    /// Large frames whose whole rest is reserved.
    pub(crate) whole_frames: Cell<usize>,
    pub(crate) refusals: Pace,
    /// The two pools are those of the process.
    is_common: bool,
    conns: RefCell<Weak<Conns>>,
    watching: Cell<bool>,
    round: Cell<u64>,
    complaints: RefCell<RefusalLog>,
}

impl Shared {
    pub(crate) fn within(requests: Arc<Pool>, responses: Arc<Pool>) -> Self {
        let [requests, responses] = [requests, responses].map(|pool| Room::new(Account::new(pool)));
        Shared { requests, responses, is_common: true, ..Shared::default() }
    }

    /// A connection with these limits joins `conns`.
    pub(crate) fn join(&self, conns: &Rc<Conns>, limits: &Limits) {
        self.conns.replace(Rc::downgrade(conns));
        if !self.is_common {
            self.requests.account.pool().set_limit(limits.receive_budget_bytes);
            self.responses.account.pool().set_limit(limits.out_bytes_high.saturating_mul(BACKLOGS_MAX).max(1 << 20));
        }
    }

    /// The shard's read buffer, initialised and at least `bytes` long. Taken for the time between two awaits only.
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

    /// Sees that [`pressure::watch`] runs; its round.
    pub(crate) fn watch(&self) -> u64 {
        if !self.watching.get()
            && let Some(conns) = self.conns.borrow().upgrade()
        {
            self.watching.set(true);
            glommio::spawn_local(async move {
                pressure::watch(conns.clone()).await;
                conns.shared().watching.set(false);
            })
            .detach();
        }
        self.round()
    }

    pub(crate) fn round(&self) -> u64 {
        self.round.get()
    }

    pub(crate) fn next_round(&self) -> u64 {
        self.round.set(self.round.get() + 1);
        self.round.get()
    }

    /// One line for a connection closed for its own fault; when there are many, only their number now and then.
    pub(crate) fn complain(&self, peer: SocketAddr, reason: &str) {
        let line = || format!("{peer} {reason}; connection closed");
        if let Some(line) = self.complaints.borrow_mut().paced(Instant::now(), line) {
            warn!("{line}");
        }
    }
}
