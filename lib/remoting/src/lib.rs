//! Framed connections on either I/O back end, used by the broker, the NameServer and UringMQ's own clients. This crate
//! handles sockets, frames and commands, but does not interpret the commands.
//!
//! A connection runs as two tasks on the shard that owns its socket. One reads and dispatches frames, and the other
//! writes the buffered output. Queuing output is synchronous, so all responses produced in one event loop iteration go
//! out in one write.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod client;
pub mod connection;
pub mod greeting;
pub mod listener;
pub mod local;
mod party;
pub mod stop;

use connection::Conn;
use std::rc::Rc;
use tracing::debug;
use uringmq_proto::command::Command;
use uringmq_proto::frame::FRAME_BYTES_MAX;

/// A server's connection callbacks, with one instance per shard. All calls are synchronous and run on the shard that
/// owns the socket. Work that must wait has to be spawned or sent elsewhere.
pub trait Service: 'static {
    fn on_open(&self, conn: &Rc<Conn>) {
        let _ = conn;
    }
    /// Called for each request, in arrival order. `frame` is the whole frame, including its length prefix.
    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, frame: &[u8]);
    /// The maximum frame size, which must be at least [`FRAME_BYTES_MAX`]. A larger frame closes its connection.
    fn frame_bytes_max(&self) -> usize {
        FRAME_BYTES_MAX
    }
    /// Whether `on_request` rejects requests that would hold more memory while [`Conn::is_congested`]. If so, a
    /// connection that has been paused for a second by its requests in flight is read again, so that its other requests
    /// are served.
    fn refuses_when_congested(&self) -> bool {
        false
    }
    /// Called for a response that no [`Conn::call`] awaits. It is either late, or belongs to a request sent through
    /// [`Conn::write`] with an `opaque` that the caller chose. It must be negative if the connection also has calls.
    fn on_answer(&self, conn: &Rc<Conn>, answer: &Command<'_>) {
        debug!(peer = %conn.peer(), opaque = answer.opaque, code = answer.code, "response matches no pending request");
    }
    /// Called after the frames from one socket read have been dispatched, so that the service can flush batched work.
    fn on_turn(&self, conn: &Rc<Conn>) {
        let _ = conn;
    }
    /// Called once when the connection has ended, whether by the peer, an error, the idle timeout or `Conn::close`.
    fn on_close(&self, conn: &Rc<Conn>) {
        let _ = conn;
    }
}

/// Limits of a server's or client's connections.
#[derive(Clone, Debug)]
pub struct Limits {
    /// A connection is closed after this long without reads or writes, or if one large frame takes longer to arrive. 0
    /// disables the timeout.
    pub idle_ms: u64,
    /// The maximum size of one read into the shard's shared buffer. A connection itself buffers only input that is not
    /// yet dispatched.
    pub read_bytes: usize,
    /// Reading pauses while a connection's unsent output exceeds this. `held_bytes_high` is the corresponding limit for
    /// requests in flight.
    pub out_bytes_high: usize,
    pub held_bytes_high: usize,
    /// The memory budget for all partly received frames of a shard. A frame is charged as its bytes arrive.
    pub receive_budget_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            idle_ms: 120_000,
            read_bytes: 256 * 1024,
            out_bytes_high: 8 * 1024 * 1024,
            held_bytes_high: 32 * 1024 * 1024,
            receive_budget_bytes: 256 * 1024 * 1024,
        }
    }
}
