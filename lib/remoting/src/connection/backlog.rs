//! Memory accounting for a connection's unsent responses, and admission control for large ones. A handler reserves
//! memory for a response before it reads the data. As response memory fills up, connections with unsent responses are
//! made to wait first, followed by those whose peer has not yet proved that it reads.
//!
//! A connection's output is *gathered* until the write task takes it, and *unsent* until the socket has taken it. The
//! output is *stalled* from when a write finds the socket full until the next write that succeeds.
//!
//! A waiting reservation is in its connection's queue, where only the first is considered, and is woken when that
//! connection's output shrinks. If it lacks memory that others hold, it is also in the shard's queue. A timer wakes
//! that one, and [`Shared::watch`](super::shared::Shared::watch) starts the timer.
use super::Conn;
use super::pressure::ConnectionUsage;
use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use uringmq_base::memory::quarters;
use uringmq_base::wake::WaitQueue;

/// The limit on unsent bytes in a socket's kernel buffer (`TCP_NOTSENT_LOWAT`). Without it, the kernel would buffer
/// megabytes outside this accounting.
pub(crate) const SOCKET_BYTES: usize = 256 * 1024;
/// The response memory that a connection is always granted while its socket is writable.
const FREE_BYTES: usize = 16 * 1024;
/// Sending this many bytes proves that the peer reads, because they exceed what the socket buffers can hold.
const PROOF_BYTES: u64 = 2 << 20;
/// The memory charged for each task that waits for a reservation.
const WAITER_BYTES: usize = 2048;

#[derive(Default)]
pub(crate) struct Backlog {
    /// What this connection is charged in the response pool, and whether its output is stalled.
    pub(crate) usage: ConnectionUsage,
    /// The size of the buffer that the write task is sending.
    pub(crate) buffer_bytes: Cell<usize>,
    /// All bytes that the socket has taken so far.
    pub(crate) sent_bytes: Cell<u64>,
    /// The total size of the granted reservations.
    reserved_bytes: Cell<usize>,
    /// Waiting reservations, in arrival order. `wanted_bytes` is their total size.
    pub(crate) queue: WaitQueue,
    wanted_bytes: Cell<usize>,
}

impl Backlog {
    /// The total size of granted and waiting reservations, whose responses have not been built yet.
    pub(crate) fn promised_bytes(&self) -> usize {
        self.reserved_bytes.get() + self.wanted_bytes.get()
    }
}

/// A reservation of memory for one response. Drop it once the response is written to its connection.
pub struct Reserved {
    conn: Rc<Conn>,
    bytes: usize,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let reserved = &self.conn.backlog().reserved_bytes;
        reserved.set(reserved.get() - self.bytes);
        self.conn.backlog_shrank();
    }
}

/// A guard that keeps a waiting reservation counted in `wanted_bytes` until it is dropped.
struct PendingReservation<'a> {
    conn: &'a Conn,
    bytes: usize,
}

impl Drop for PendingReservation<'_> {
    fn drop(&mut self) {
        let wanted = &self.conn.backlog().wanted_bytes;
        wanted.set(wanted.get() - self.bytes);
        self.conn.backlog_shrank();
    }
}

enum Admission {
    Granted,
    /// The reservation must wait until this connection's earlier responses have been sent.
    AfterOwnResponses,
    /// The reservation must wait until other connections free memory.
    OutOfMemory,
}

impl Conn {
    /// Like [`Conn::reserve`], but returns `None` instead of waiting.
    pub fn try_reserve(self: &Rc<Self>, bytes: usize) -> Option<Reserved> {
        let is_granted = self.backlog().queue.is_empty() && matches!(self.admission(bytes), Admission::Granted);
        is_granted.then(|| self.grant(bytes))
    }

    /// Waits until memory for a response of `bytes` can be reserved. Returns `None` if the connection closes first.
    pub async fn reserve(self: &Rc<Self>, bytes: usize) -> Option<Reserved> {
        let backlog = self.backlog();
        let shared = self.shared();
        let wanted = PendingReservation { conn: self, bytes: bytes.max(WAITER_BYTES) };
        backlog.wanted_bytes.set(backlog.wanted_bytes.get() + wanted.bytes);
        let in_own_queue = backlog.queue.waiter();
        let mut in_shard_queue = None;
        poll_fn(|cx| {
            if !self.is_open() {
                return Poll::Ready(None);
            }
            let admission = if in_own_queue.is_first() { self.admission(bytes) } else { Admission::AfterOwnResponses };
            match admission {
                Admission::Granted => return Poll::Ready(Some(self.grant(bytes))),
                Admission::AfterOwnResponses => in_shard_queue = None,
                Admission::OutOfMemory => {
                    shared.responses.account.pool().record_shortage();
                    in_shard_queue.get_or_insert_with(|| shared.responses.queue.waiter()).park(cx);
                }
            }
            in_own_queue.park(cx);
            self.count_backlog();
            shared.watch();
            Poll::Pending
        })
        .await
    }

    /// Decides whether a response of `bytes` may be built now. It is granted while the response pool is below half of
    /// its limit, plus a quarter if this connection holds no response memory, plus another quarter if its peer can be
    /// expected to read the response.
    fn admission(&self, bytes: usize) -> Admission {
        let backlog = self.backlog();
        let account = &self.shared().responses.account;
        let own_bytes = self.unsent_bytes() + backlog.reserved_bytes.get();
        let is_stalled = backlog.usage.is_stalled();
        let own_bytes_max = if is_stalled { SOCKET_BYTES } else { self.limits().out_bytes_high };
        if own_bytes >= own_bytes_max {
            return Admission::AfterOwnResponses;
        }
        // A response that fits into the socket's buffer leaves this process's memory whether the peer reads or not.
        let will_read = !is_stalled && (bytes <= SOCKET_BYTES || backlog.sent_bytes.get() >= PROOF_BYTES);
        let allowed_quarters = quarters::HALF + usize::from(own_bytes == 0) + usize::from(will_read);
        if account.is_below(allowed_quarters) || (!is_stalled && own_bytes + bytes <= FREE_BYTES) {
            Admission::Granted
        } else if is_stalled {
            Admission::AfterOwnResponses
        } else {
            Admission::OutOfMemory
        }
    }

    fn grant(self: &Rc<Self>, bytes: usize) -> Reserved {
        let reserved = &self.backlog().reserved_bytes;
        reserved.set(reserved.get() + bytes);
        self.count_backlog();
        Reserved { conn: self.clone(), bytes }
    }

    /// Updates this connection's charge in the response pool. Call it after its output or reservations have changed.
    pub(crate) fn count_backlog(&self) {
        let backlog = self.backlog();
        let built = self.gathered_bytes() + backlog.buffer_bytes.get();
        let bytes = built + backlog.reserved_bytes.get() + backlog.queue.len() * WAITER_BYTES;
        backlog.usage.set(&self.shared().responses, bytes);
    }

    /// As `count_backlog`, and wakes what may have waited for the decrease: the next reservation, and the read task.
    pub(crate) fn backlog_shrank(&self) {
        self.count_backlog();
        self.backlog().queue.wake_first();
        self.wake_if_paused();
    }

    /// Evicts a peer that accumulates unreserved responses while its socket is full and response memory is at 125% of
    /// its limit or more. Such responses cannot be made to wait.
    pub(crate) fn check_overdraft(&self, written_bytes: usize) {
        let backlog = self.backlog();
        let is_unreserved = written_bytes > WAITER_BYTES && backlog.reserved_bytes.get() == 0;
        if backlog.usage.is_stalled()
            && is_unreserved
            && self.gathered_bytes() > SOCKET_BYTES
            && !self.shared().responses.account.is_below(quarters::A_QUARTER_OVER)
        {
            self.evict(&format!("has not read {} bytes of responses, and memory is short", self.unsent_bytes()));
        }
    }
}
