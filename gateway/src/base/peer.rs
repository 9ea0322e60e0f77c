//! One connection to the gRPC port.
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

pub struct Peer {
    /// The client's, also behind a load balancer.
    pub address: SocketAddr,
    /// The address that it connected to.
    pub local: SocketAddr,
    is_closed: AtomicBool,
    is_used: AtomicBool,
    /// The unsent pieces of responses, by the period in which they were made.
    unsent: [AtomicUsize; 2],
    period: AtomicUsize,
}

impl Peer {
    pub fn new(address: SocketAddr, local: SocketAddr) -> Self {
        Peer {
            address,
            local,
            is_closed: false.into(),
            is_used: false.into(),
            unsent: Default::default(),
            period: 0.into(),
        }
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Relaxed)
    }

    pub fn close(&self) {
        self.is_closed.store(true, Relaxed);
    }

    pub fn note_used(&self) {
        self.is_used.store(true, Relaxed);
    }

    /// Whether a call has begun since this was last asked. Every client sends heartbeats.
    pub fn was_used(&self) -> bool {
        self.is_used.swap(false, Relaxed)
    }

    /// Returns the argument for `note_sent`.
    pub fn note_unsent(&self) -> usize {
        let period = self.period.load(Relaxed);
        self.unsent[period].fetch_add(1, Relaxed);
        period
    }

    pub fn note_sent(&self, period: usize) {
        self.unsent[period].fetch_sub(1, Relaxed);
    }

    /// Begins a new period. True if a response has waited through the whole of the last one.
    pub fn is_stalled(&self) -> bool {
        let next = self.period.fetch_xor(1, Relaxed) ^ 1;
        self.unsent[next].load(Relaxed) > 0
    }
}
