//! Tracks whether a client is still alive. Time is counted in the gateway's one-second ticks, so that a pause of this
//! process does not make clients time out.
use crate::base::peer::Peer;
use std::sync::Arc;
use tracing::warn;

/// The timeout, in seconds, for a client that makes no calls. Clients send a heartbeat every 10 or 30 s.
const SILENT_TICKS_MAX: u32 = 120;
/// The timeout, in seconds, for a client without an open connection. It exceeds the heartbeat interval, because some
/// proxies close the connection after each call.
const UNCONNECTED_TICKS_MAX: u32 = 40;
/// The seconds that a client has to reconnect after its connection breaks.
const BROKEN_TICKS_MAX: u32 = 10;
/// The seconds to wait before warning that a transactional producer has no telemetry stream. Its first transaction may
/// arrive before its settings, and reopening a stream takes a moment.
const STREAMLESS_TICKS_MAX: u32 = 10;

pub(crate) struct Presence {
    /// The connection of the last call.
    peer: Arc<Peer>,
    silent_ticks: u32,
    unconnected_ticks: u32,
    is_transactional: bool,
    /// For a transactional producer, the ticks since it lost its telemetry stream or sent a half message without one.
    /// `None` after a warning.
    streamless_ticks: Option<u32>,
}

impl Presence {
    pub(crate) fn new(peer: &Arc<Peer>) -> Self {
        Presence {
            peer: peer.clone(),
            silent_ticks: 0,
            unconnected_ticks: 0,
            is_transactional: false,
            streamless_ticks: None,
        }
    }

    pub(crate) fn record_call(&mut self, peer: &Arc<Peer>) {
        (self.peer, self.silent_ticks, self.unconnected_ticks) = (peer.clone(), 0, 0);
    }

    /// The connection of the last call.
    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    pub(crate) fn expect_stream(&mut self) {
        self.is_transactional = true;
        self.streamless_ticks.get_or_insert(0);
    }

    /// Advances the timers by one second. `stream` is the connection that carries the client's telemetry stream.
    pub(crate) fn tick(&mut self, client_id: &str, stream: Option<&Peer>) {
        // Behind a proxy, the telemetry connection may carry no other calls. Mark it as used so that it is not closed
        // as idle.
        if self.silent_ticks == 0
            && let Some(stream) = stream
        {
            stream.mark_used();
        }
        self.silent_ticks += 1;
        self.unconnected_ticks += u32::from(stream.is_none() && self.peer.is_closed());
        if stream.is_some() {
            self.streamless_ticks = self.is_transactional.then_some(0);
        } else if let Some(ticks) = &mut self.streamless_ticks {
            *ticks += 1;
        }
        if self.streamless_ticks.take_if(|ticks| *ticks > STREAMLESS_TICKS_MAX).is_some() && !self.peer.is_broken() {
            warn!(
                client = ?client_id,
                "a transactional gRPC producer has no telemetry stream, so it gets no checks; restart it if this \
                 lasts; behind nginx, set grpc_read_timeout and client_body_timeout to 1h"
            );
        }
    }

    pub(crate) fn is_gone(&self) -> bool {
        let unconnected_max = if self.peer.is_broken() { BROKEN_TICKS_MAX } else { UNCONNECTED_TICKS_MAX };
        self.silent_ticks > SILENT_TICKS_MAX || self.unconnected_ticks > unconnected_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;
    use std::time::Instant;

    fn open_peer() -> Arc<Peer> {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        Arc::new(Peer::new(address, address))
    }

    /// The ticks after its last call at which a client is gone.
    fn ticks_until_gone(last_call: &Arc<Peer>, stream: Option<&Peer>) -> Option<u32> {
        let mut presence = Presence::new(last_call);
        (1..1000).find(|_| {
            presence.tick("client", stream);
            presence.is_gone()
        })
    }

    #[test]
    fn a_stream_keeps_a_client_whose_connection_has_closed_until_it_is_silent() {
        let (finished, stream) = (open_peer(), open_peer());
        finished.close();
        assert_eq!(ticks_until_gone(&finished, None), Some(41));
        assert_eq!(ticks_until_gone(&finished, Some(&stream)), Some(121));
    }

    #[test]
    fn a_client_whose_connection_broke_during_a_call_is_gone_sooner() {
        let broken = open_peer();
        broken.begin_call(Instant::now(), false);
        assert_eq!(ticks_until_gone(&broken, None), Some(121));
        broken.close();
        assert_eq!(ticks_until_gone(&broken, None), Some(11));
    }
}
