//! Records the requests that one real server sends to another.
use crate::frames;
use crate::relay::Relay;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use uringmq_proto::command::OwnedCommand;

/// A relay that records each request before it forwards it.
pub struct Tap {
    relay: Relay,
    sent: Arc<Mutex<Vec<OwnedCommand>>>,
}

impl Tap {
    pub fn to(server: SocketAddr) -> Tap {
        let sent = Arc::new(Mutex::new(Vec::new()));
        let recorded = sent.clone();
        let relay = Relay::with(server, move |passage| {
            let record = || loop {
                let frame = frames::read(&passage.client)?;
                recorded.lock().unwrap().push(frames::decode(&frame));
                (&passage.server).write_all(&frame)?;
            };
            passage.both_ways(record, || passage.forward_responses())
        });
        Tap { relay, sent }
    }

    pub fn address(&self) -> SocketAddr {
        self.relay.address
    }

    /// The requests with this code so far, oldest first.
    pub fn requests(&self, code: i32) -> Vec<OwnedCommand> {
        self.sent.lock().unwrap().iter().filter(|command| command.code == code).cloned().collect()
    }
}
