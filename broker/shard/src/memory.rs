//! Enforces `memoryLimitBytes` on a shard: decides whether there is memory for a send, another request, a held pull or
//! a response.
use crate::Shard;
use crate::base::descriptors::COLD_READS_MAX;
use crate::base::error::BrokerError;
use crate::clients::Origin;
use crate::unflushed::Unflushed;
use hashbrown::HashMap;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::memory::{Account, Charge, Pool};
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::memory::MemoryPlan;
use uringmq_proto::types::ConnId;
use uringmq_remoting::connection::{Conns, Reserved};
use uringmq_runtime::{Semaphore, sleep, spawn_local};

/// The estimated memory of a request's task, excluding the request frame.
pub const TASK_BYTES: usize = 2048;
/// The per-connection limit on the memory of long-polling requests on one shard. It applies only once their memory pool
/// is half full.
const HELD_SHARE_BYTES: usize = 256 * 1024;
const MEMORY_POLL: Duration = Duration::from_millis(5);
/// Fill levels for [`Account::is_below`], in quarters of a pool's limit.
const HALF_FULL: usize = 2;
const FULL: usize = 4;
const FULL_AND_A_QUARTER: usize = 5;

/// The process's memory pools, which all shards share.
#[derive(Clone)]
pub struct Pools {
    pub plan: MemoryPlan,
    pub requests: Arc<Pool>,
    pub responses: Arc<Pool>,
    pub sends: Arc<Pool>,
    pub work: Arc<Pool>,
    pub held: Arc<Pool>,
    subscriptions: Arc<Pool>,
}

impl Pools {
    pub fn new(plan: MemoryPlan) -> Self {
        let [requests, responses, sends, work, held, subscriptions] =
            [plan.requests, plan.responses, plan.sends, plan.work, plan.held, plan.subscriptions].map(Pool::new);
        Pools { plan, requests, responses, sends, work, held, subscriptions }
    }

    pub fn conns(&self) -> Conns {
        Conns::within(self.requests.clone(), self.responses.clone())
    }
}

pub struct Memory {
    pub plan: MemoryPlan,
    /// Wakes the task that keeps a recent backlog.
    pub(super) block_filled: Event,
    pub work: Account,
    pub held: Account,
    pub subscriptions: Account,
    held_by: RefCell<HashMap<ConnId, usize>>,
    pub(super) unflushed: Unflushed,
    /// Limits concurrent disk reads for consumers. Each read has a buffer that the block cache does not count yet.
    pub(super) cold_reads: Semaphore,
}

/// Builds the SYSTEM_BUSY error for an exhausted memory `account`. `what` names its users in the remark.
pub fn busy(what: &str, account: &Account) -> BrokerError {
    let used = account.used() >> 10;
    let limit = account.limit() >> 10;
    BrokerError::Busy(format!("[OVERLOAD]system busy, {what} take {used} KiB of {limit} (memoryLimitBytes)").into())
}

impl Memory {
    pub fn new(pools: &Pools) -> Self {
        Memory {
            plan: pools.plan,
            block_filled: Event::default(),
            work: Account::new(pools.work.clone()),
            held: Account::new(pools.held.clone()),
            subscriptions: Account::new(pools.subscriptions.clone()),
            held_by: RefCell::default(),
            unflushed: Unflushed::new(pools.sends.clone()),
            cold_reads: Semaphore::new(COLD_READS_MAX as u64),
        }
    }

    /// Charges the memory pool for a request's task, which retains `bytes` of the request.
    pub fn task(&self, bytes: usize) -> Charge {
        self.work.pool().charge(TASK_BYTES + bytes)
    }

    /// Charges the memory pool for a long-polling request, until `release`.
    ///
    /// # Errors
    /// Fails with SYSTEM_BUSY if memory is short. The connections that hold the most are refused first.
    pub fn hold(&self, conn: ConnId, bytes: usize) -> Result<(), BrokerError> {
        let mut held_by = self.held_by.borrow_mut();
        let has_its_share = || held_by.get(&conn).is_some_and(|held| *held >= HELD_SHARE_BYTES);
        if !self.held.is_below(HALF_FULL) && (!self.held.is_below(FULL) || has_its_share()) {
            return Err(busy("held pulls and pops", &self.held));
        }
        *held_by.entry(conn).or_default() += bytes;
        self.held.add(bytes);
        Ok(())
    }

    pub fn release(&self, conn: ConnId, bytes: usize) {
        let mut held_by = self.held_by.borrow_mut();
        let held = held_by.get_mut(&conn).expect("each release follows its hold");
        *held -= bytes;
        if *held == 0 {
            held_by.remove(&conn);
        }
        self.held.sub(bytes);
    }
}

/// Memory for one response, on whichever shard its connection is.
pub struct Reservation {
    _here: Option<Reserved>,
    /// For a connection on another shard: dropping this ends the task that holds the reservation there.
    _there: Option<flume::Sender<()>>,
}

impl Shard {
    /// Waits for, and reserves, memory for a response of `bytes` to the client of `origin`.
    ///
    /// # Errors
    /// Fails if the client's connection is closed.
    pub async fn reserve_response(&self, origin: Origin, bytes: usize) -> Result<Reservation, BrokerError> {
        let closed = || BrokerError::Busy("[OVERLOAD]the connection closed before its response had memory".into());
        if origin.conn.shard == self.id {
            let conn = self.conns.get(origin.conn).ok_or_else(closed)?;
            return Ok(Reservation { _here: Some(conn.reserve(bytes).await.ok_or_else(closed)?), _there: None });
        }
        let ((grant, granted), (keep, kept)) = (flume::bounded(1), flume::bounded::<()>(0));
        let there = move |shard: Rc<Shard>| {
            let Some(conn) = shard.conns.get(origin.conn) else { return };
            spawn_local(async move {
                if let Some(_reserved) = conn.reserve(bytes).await
                    && grant.send(()).is_ok()
                {
                    let _ = kept.recv_async().await; // returns when the `Reservation` is dropped
                }
            })
            .detach();
        };
        self.post(origin.conn.shard, there);
        granted.recv_async().await.map_err(|_| closed())?;
        Ok(Reservation { _here: None, _there: Some(keep) })
    }

    /// Waits until there is memory for an append, on behalf of `END_TRANSACTION` or a send-back. These small requests
    /// can store a copy of a whole message. They may use 125% of the limit for sends, so they proceed while sends are
    /// refused.
    pub async fn await_append_memory(&self) {
        while !self.appends.memory.is_below(FULL_AND_A_QUARTER) && !self.stopping.is_closed() {
            sleep(MEMORY_POLL).await;
        }
    }
}
