//! Holds route requests briefly after a start, while running brokers register again. A client keeps a route for 30 s,
//! and one that lacks a broker makes consumers rebalance and moves the keys of ordered producers.
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use uringmq_proto::command::Command;
use uringmq_proto::frame::{self, Split};
use uringmq_remoting::Service;
use uringmq_remoting::connection::Conn;

/// Brokers try to connect every 250 ms, and their own lookups time out after 1 s.
pub(crate) const TIME: Duration = Duration::from_millis(750);
const HELD_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct WarmUp {
    /// How many more bytes of requests can be held; 0 outside the warm-up.
    free_bytes: Cell<usize>,
    held: RefCell<Vec<(Rc<Conn>, Vec<u8>)>>,
}

impl WarmUp {
    pub(crate) fn begin(&self) {
        self.free_bytes.set(HELD_BYTES_MAX);
    }

    /// Holds a request until `end`. Returns false if the caller must serve it now.
    pub(crate) fn hold(&self, conn: &Rc<Conn>, frame: &[u8]) -> bool {
        // Even an empty frame counts, so that nothing is held outside the warm-up.
        let Some(free_bytes) = self.free_bytes.get().checked_sub(frame.len().max(1)) else { return false };
        self.free_bytes.set(free_bytes);
        self.held.borrow_mut().push((conn.clone(), frame.to_vec()));
        true
    }

    /// Passes the held requests to `server`.
    pub(crate) fn end(&self, server: &impl Service) {
        self.free_bytes.set(0);
        for (conn, bytes) in self.held.take() {
            if let Ok(Split::Whole { frame, .. }) = frame::split_within(&bytes, false, usize::MAX)
                && let Ok(cmd) = Command::decode(frame)
            {
                server.on_request(&conn, &cmd, &bytes);
            }
        }
    }
}
