//! The state of one connection to the gRPC port.
//!
//! gRPC does not confirm that a response has arrived. The gateway needs to know, because it must not go on renewing a
//! message that its consumer never got. So [`Peer::has_received`] infers it from how the connection was used
//! afterwards.
use super::lock;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The maximum number of concurrent calls on one connection.
pub(crate) const CALLS_MAX: usize = 1024;
/// A response is assumed delivered if a new call arrives on its connection at least this long after it was sent.
const TRANSIT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Activity {
    open_calls: usize,
    last_call: Option<Instant>,
    /// When a receive last had messages for this connection.
    last_delivery: Option<Instant>,
    /// When the peer confirmed that it has all earlier responses.
    confirmed: Option<Instant>,
    has_had_telemetry: bool,
    end: Option<End>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// Closed by the peer with no call open, as proxies do. The client may still be alive.
    Finished,
    /// Closed by the peer during a call, or after the connection carried a telemetry stream.
    Broken,
    /// Closed by the gateway, because the peer was idle or did not read its responses.
    Aborted,
}

pub(crate) struct Peer {
    /// The client's address, taken from the PROXY protocol header if a load balancer sent one.
    pub address: SocketAddr,
    /// The local address that the peer connected to.
    pub local: SocketAddr,
    activity: Mutex<Activity>,
    is_used: AtomicBool,
    /// The number of unsent response chunks, indexed by the alternating check period in which they were queued.
    unsent: [AtomicUsize; 2],
    /// The current check period, 0 or 1. `is_stalled` switches it, and `server/listener.rs` calls that periodically.
    period: AtomicUsize,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, local: SocketAddr) -> Self {
        Peer {
            address,
            local,
            activity: Mutex::default(),
            is_used: false.into(),
            unsent: Default::default(),
            period: 0.into(),
        }
    }

    /// Stands for a connection that the client at `address` had before the gateway's restart. It carries no calls, so
    /// its local address is never read.
    pub(crate) fn from_before_restart(address: SocketAddr) -> Self {
        let unused_local = address;
        Peer::new(address, unused_local)
    }

    pub(crate) fn begin_call(&self, now: Instant, is_telemetry: bool) {
        let mut activity = lock(&self.activity);
        activity.open_calls += 1;
        activity.last_call = Some(now);
        activity.has_had_telemetry |= is_telemetry;
    }

    pub(crate) fn end_call(&self) {
        lock(&self.activity).open_calls -= 1;
    }

    /// Records that the peer has closed the connection.
    pub(crate) fn close(&self) {
        let mut activity = lock(&self.activity);
        let is_broken = activity.open_calls > 0 || activity.has_had_telemetry;
        activity.end = Some(if is_broken { End::Broken } else { End::Finished });
    }

    pub(crate) fn abort(&self) {
        lock(&self.activity).end = Some(End::Aborted);
    }

    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.activity).end.is_some()
    }

    /// False once the connection has closed, and for one from before the gateway's restart.
    pub(crate) fn is_in_use(&self) -> bool {
        let activity = lock(&self.activity);
        activity.end.is_none() && activity.last_call.is_some()
    }

    pub(crate) fn is_broken(&self) -> bool {
        lock(&self.activity).end.is_some_and(|end| end != End::Finished)
    }

    /// Whether a response that was sent at this time counts as having arrived.
    pub(crate) fn has_received(&self, sent: Instant) -> bool {
        let activity = lock(&self.activity);
        match activity.end {
            None | Some(End::Broken) => {
                activity.confirmed.is_some_and(|confirmed| confirmed >= sent)
                    || activity.last_call.is_some_and(|last_call| last_call >= sent + TRANSIT_MAX)
            }
            Some(End::Finished) => true,
            Some(End::Aborted) => false,
        }
    }

    /// Whether a response that was sent at this time may have been lost with the connection.
    pub(crate) fn may_have_lost(&self, sent: Instant) -> bool {
        self.is_closed() && !self.has_received(sent)
    }

    pub(crate) fn record_delivery(&self) {
        lock(&self.activity).last_delivery = Some(Instant::now());
    }

    pub(crate) fn may_have_messages_in_transit(&self) -> bool {
        let last_delivery = lock(&self.activity).last_delivery;
        last_delivery.is_some_and(|sent| !self.has_received(sent))
    }

    /// Records that all responses so far have arrived.
    pub(crate) fn mark_responses_received(&self) {
        lock(&self.activity).confirmed = Some(Instant::now());
    }

    pub(crate) fn mark_used(&self) {
        self.is_used.store(true, Relaxed);
    }

    /// Returns whether the client has made a call since the last check, and resets the flag. Even an otherwise idle
    /// client sends heartbeats.
    pub(crate) fn was_used(&self) -> bool {
        self.is_used.swap(false, Relaxed)
    }

    /// Counts a queued response chunk. Returns the current period, which must later be passed to `count_sent`.
    pub(crate) fn count_unsent(&self) -> usize {
        let period = self.period.load(Relaxed);
        self.unsent[period].fetch_add(1, Relaxed);
        period
    }

    pub(crate) fn count_sent(&self, period: usize) {
        self.unsent[period].fetch_sub(1, Relaxed);
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.unsent.iter().any(|count| count.load(Relaxed) > 0)
    }

    /// Starts a new check period. Returns true if a response stayed unsent throughout the previous period.
    pub(crate) fn is_stalled(&self) -> bool {
        let next = self.period.fetch_xor(1, Relaxed) ^ 1;
        self.unsent[next].load(Relaxed) > 0
    }
}
