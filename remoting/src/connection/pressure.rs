//! What happens when the memory for partly received frames or for unsent responses runs short. Connections wait for it, and those that hold
//! some without making progress are closed. A stall is measured in rounds of a timer, so a shard that was itself stopped blames nobody.
use super::Conn;
use super::table::{self, Table};
use crate::memory::Account;
use std::cell::Cell;
use std::cmp::Reverse;
use std::time::Duration;
use uringmq_base::wake::WaitQueue;

pub(crate) const ROUND: Duration = Duration::from_millis(50);
/// A connection without progress for so many rounds is closed if its memory is wanted.
const STALL_ROUNDS: u64 = 8;

/// One kind of memory on one shard.
#[derive(Default)]
pub(crate) struct Room {
    pub(crate) account: Account,
    pub(crate) line: WaitQueue,
    shortages_seen: Cell<u64>,
    /// The round until which the last shortage counts.
    short_until: Cell<u64>,
}

/// What one connection has of a [`Room`].
#[derive(Default)]
pub(crate) struct Holding {
    bytes: Cell<usize>,
    /// The round of its last progress, while it is the peer's turn.
    stalled_since: Cell<Option<u64>>,
}

impl Holding {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(crate) fn set(&self, room: &Room, bytes: usize) {
        room.account.set(room.account.own() + bytes - self.bytes.replace(bytes));
    }

    pub(crate) fn stall(&self, room: &Room, round: u64) {
        self.stalled_since.set(Some(round));
        if room.account.used().saturating_sub(self.bytes()) > room.account.limit() {
            room.account.pool().note_shortage();
        }
    }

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

impl Room {
    pub(crate) fn new(account: Account) -> Self {
        Room { account, ..Room::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.account.own() == 0 && self.line.is_empty()
    }

    /// Closes stalled connections, those with the most bytes for the longest time first, until this shard has done its part to bring the
    /// process back to three eighths of the limit.
    pub(super) fn relieve(&self, conns: &Table, round: u64, of: fn(&Conn) -> &Holding, what: &str) {
        let (account, shortages) = (&self.account, self.account.pool().shortages());
        if self.shortages_seen.replace(shortages) != shortages {
            self.short_until.set(round + 2 * STALL_ROUNDS);
        }
        if round >= self.short_until.get() || account.is_below(2) {
            return;
        }
        let (used, mut stalled) = (account.used(), Vec::new());
        let mut excess =
            (used.saturating_sub(account.limit() / 8 * 3) as f64 / used as f64 * account.own() as f64) as usize;
        table::for_each(conns, |conn| {
            // A peer that reads nothing also keeps its own requests from being read.
            let rounds = of(conn).stalled_rounds(round).max(conn.backlog().holding.stalled_rounds(round));
            if rounds >= STALL_ROUNDS && of(conn).bytes() > 0 {
                stalled.push((rounds, conn.clone()));
            }
        });
        stalled.sort_by_key(|(rounds, conn)| Reverse(rounds * of(conn).bytes() as u64));
        for (rounds, conn) in stalled {
            let (bytes, ms) = (of(&conn).bytes(), u128::from(rounds) * ROUND.as_millis());
            conn.evict(&format!("made no progress for {ms} ms with {bytes} bytes of {what}, and memory is short"));
            excess = excess.saturating_sub(bytes);
            if excess == 0 {
                break;
            }
        }
    }
}
