//! Memory accounting for a connection's unsent responses, and admission control for large ones. A handler reserves
//! memory for a response before it reads the data. As response memory fills up, connections with unsent responses are
//! made to wait first, followed by those whose peer has not yet proved that it reads.
use super::Conn;
use super::pressure::ConnectionUsage;
use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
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
    pub(crate) usage: ConnectionUsage,
    /// The size of the buffer that the write task is sending.
    pub(crate) buffer_bytes: Cell<usize>,
    pub(crate) sent_bytes: Cell<u64>,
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
struct PendingReservation<'a>(&'a Conn, usize);

impl Drop for PendingReservation<'_> {
    fn drop(&mut self) {
        let wanted = &self.0.backlog().wanted_bytes;
        wanted.set(wanted.get() - self.1);
        self.0.backlog_shrank();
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
        let wanted = PendingReservation(self, bytes.max(WAITER_BYTES));
        backlog.wanted_bytes.set(backlog.wanted_bytes.get() + wanted.1);
        let own = backlog.queue.waiter();
        let mut common = None;
        poll_fn(|cx| {
            if !self.is_open() {
                return Poll::Ready(None);
            }
            match if own.is_first() { self.admission(bytes) } else { Admission::AfterOwnResponses } {
                Admission::Granted => return Poll::Ready(Some(self.grant(bytes))),
                Admission::AfterOwnResponses => common = None,
                Admission::OutOfMemory => {
                    shared.responses.account.pool().record_shortage();
                    common.get_or_insert_with(|| shared.responses.queue.waiter()).park(cx);
                }
            }
            own.park(cx);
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
        let has = self.unsent_bytes() + backlog.reserved_bytes.get();
        let is_full = backlog.usage.is_stalled();
        if has >= if is_full { SOCKET_BYTES } else { self.limits().out_bytes_high } {
            return Admission::AfterOwnResponses;
        }
        let will_read = !is_full && (bytes <= SOCKET_BYTES || backlog.sent_bytes.get() >= PROOF_BYTES);
        let quarters = 2 + usize::from(has == 0) + usize::from(will_read);
        match account.is_below(quarters) || (!is_full && has + bytes <= FREE_BYTES) {
            true => Admission::Granted,
            false if is_full => Admission::AfterOwnResponses,
            false => Admission::OutOfMemory,
        }
    }

    fn grant(self: &Rc<Self>, bytes: usize) -> Reserved {
        let reserved = &self.backlog().reserved_bytes;
        reserved.set(reserved.get() + bytes);
        self.count_backlog();
        Reserved { conn: self.clone(), bytes }
    }

    pub(crate) fn count_backlog(&self) {
        let backlog = self.backlog();
        let built = self.gathered_bytes() + backlog.buffer_bytes.get();
        let bytes = built + backlog.reserved_bytes.get() + backlog.queue.len() * WAITER_BYTES;
        backlog.usage.set(&self.shared().responses, bytes);
    }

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
            && !self.shared().responses.account.is_below(5)
        {
            self.evict(&format!("has not read {} bytes of responses, and memory is short", self.unsent_bytes()));
        }
    }
}
