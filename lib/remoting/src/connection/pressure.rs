//! Handles a shortage of memory for partly received frames or unsent responses. Connections wait for memory, and those
//! that hold some without making progress are closed. Stalls are measured in timer ticks, called rounds, so a pause of
//! the shard itself does not count against its peers.
//!
//! A connection is *stalled* while it waits for its peer, to send the rest of a frame or to read responses. A
//! *shortage* is recorded in the pool, by any shard, whenever a connection is delayed for lack of memory. The timer in
//! `shared.rs` calls [`ShardBudget::relieve`] in each round, which notices that the pool's count of them has grown.
use super::Conn;
use super::table::{self, Table};
use std::cell::Cell;
use std::cmp::Reverse;
use std::time::Duration;
use uringmq_base::memory::{Account, quarters};
use uringmq_base::wake::WaitQueue;

pub(crate) const ROUND: Duration = Duration::from_millis(50);
/// The number of rounds without progress after which a connection may be closed during a memory shortage.
const STALL_ROUNDS: u64 = 8;

/// A shard's account in one memory pool (requests or responses), and the tasks that wait for that memory.
#[derive(Default)]
pub(crate) struct ShardBudget {
    pub(crate) account: Account,
    pub(crate) queue: WaitQueue,
    /// The pool's count of shortages in the previous round.
    shortages_seen: Cell<u64>,
    /// The round until which stalled connections may be evicted because of the latest shortage.
    short_until: Cell<u64>,
}

/// One connection's memory usage in a [`ShardBudget`], and how long the connection has been stalled.
#[derive(Default)]
pub(crate) struct ConnectionUsage {
    bytes: Cell<usize>,
    /// The round of the connection's last progress, or `None` if it is not waiting for its peer.
    stalled_since: Cell<Option<u64>>,
}

impl ConnectionUsage {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Replaces this connection's charge in `budget` with `bytes`.
    pub(crate) fn set(&self, budget: &ShardBudget, bytes: usize) {
        budget.account.set(budget.account.own() + bytes - self.bytes.replace(bytes));
    }

    /// Starts to count a stall from `round`. It is a shortage too if the other connections alone exceed the limit.
    pub(crate) fn stall(&self, budget: &ShardBudget, round: u64) {
        self.stalled_since.set(Some(round));
        if budget.account.used().saturating_sub(self.bytes()) > budget.account.limit() {
            budget.account.pool().record_shortage();
        }
    }

    /// Ends the stall.
    pub(crate) fn resume(&self) {
        self.stalled_since.set(None);
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled_since.get().is_some()
    }

    pub(crate) fn stalled_rounds(&self, round: u64) -> u64 {
        self.stalled_since.get().map_or(0, |since| round - since)
    }
}

impl ShardBudget {
    pub(crate) fn new(account: Account) -> Self {
        ShardBudget { account, ..ShardBudget::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.account.own() == 0 && self.queue.is_empty()
    }

    /// During a shortage, closes stalled connections in descending order of bytes held times stall duration. Stops once
    /// this shard has freed its proportional share of the memory above three eighths of the limit.
    ///
    /// `usage_of` selects a connection's usage of this budget, and `what` names that memory in the log.
    pub(super) fn relieve(&self, conns: &Table, round: u64, usage_of: fn(&Conn) -> &ConnectionUsage, what: &str) {
        let account = &self.account;
        let shortages = self.account.pool().shortages();
        if self.shortages_seen.get() != shortages {
            self.shortages_seen.set(shortages);
            self.short_until.set(round + 2 * STALL_ROUNDS);
        }
        if round >= self.short_until.get() || account.is_below(quarters::HALF) {
            return;
        }
        let used = account.used();
        let mut stalled = Vec::new();
        let excess_fraction = used.saturating_sub(account.limit() / 8 * 3) as f64 / used as f64;
        let mut excess = (excess_fraction * account.own() as f64) as usize;
        table::for_each(conns, |conn| {
            // Stalled output counts too: a peer that reads no responses also keeps its own requests from being read.
            let rounds = usage_of(conn).stalled_rounds(round).max(conn.backlog().usage.stalled_rounds(round));
            if rounds >= STALL_ROUNDS && usage_of(conn).bytes() > 0 {
                stalled.push((rounds, conn.clone()));
            }
        });
        stalled.sort_by_key(|(rounds, conn)| Reverse(rounds * usage_of(conn).bytes() as u64));
        for (rounds, conn) in stalled {
            let bytes = usage_of(&conn).bytes();
            let ms = u128::from(rounds) * ROUND.as_millis();
            conn.evict(&format!("made no progress for {ms} ms with {bytes} bytes of {what}, and memory is short"));
            excess = excess.saturating_sub(bytes);
            if excess == 0 {
                break;
            }
        }
    }
}
