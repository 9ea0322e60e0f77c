//! Counts what passes between `uringmq admin` and a server.
use crate::common::Server;
use crate::common::tool::admin_command;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use uringmq_kit::relay::Passage;
use uringmq_kit::{Relay, frames};
use uringmq_proto::command::OwnedCommand;

#[derive(Clone, Default)]
pub(super) struct Traffic {
    pub requests: Vec<OwnedCommand>,
    /// In both directions.
    pub bytes: usize,
}

impl Traffic {
    pub(super) fn with_code(&self, code: i32) -> impl Iterator<Item = &OwnedCommand> {
        self.requests.iter().filter(move |request| request.code == code)
    }
}

/// Relays before a server's broker and its NameServer. They count each frame before they forward it.
pub(super) struct Meter {
    pub broker: Relay,
    namesrv: Relay,
    traffic: Arc<Mutex<Traffic>>,
}

impl Meter {
    pub(super) fn before(server: &Server) -> Self {
        let traffic = Arc::new(Mutex::new(Traffic::default()));
        let counted = traffic.clone();
        let broker = Relay::with(server.broker, move |passage| carry(passage, &counted, None));
        Meter::routing_to(server, broker, traffic)
    }

    /// Sends the broker's traffic through a relay of the test's own, which is not counted.
    pub(super) fn with_broker(server: &Server, broker: Relay) -> Self {
        Meter::routing_to(server, broker, Arc::default())
    }

    fn routing_to(server: &Server, broker: Relay, traffic: Arc<Mutex<Traffic>>) -> Self {
        let (counted, addresses) = (traffic.clone(), (server.broker, broker.address));
        let namesrv = Relay::with(server.namesrv, move |passage| carry(passage, &counted, Some(addresses)));
        Meter { broker, namesrv, traffic }
    }

    pub(super) fn command(&self, line: &str) -> Command {
        admin_command(self.namesrv.address, line)
    }

    /// The traffic since the last [`Meter::take`].
    pub(super) fn so_far(&self) -> Traffic {
        self.traffic.lock().unwrap().clone()
    }

    pub(super) fn take(&self) -> Traffic {
        std::mem::take(&mut self.traffic.lock().unwrap())
    }
}

/// In the responses, the first of `addresses` is replaced with the second.
fn carry(passage: &Passage, traffic: &Mutex<Traffic>, addresses: Option<(SocketAddr, SocketAddr)>) -> io::Result<()> {
    let requests = || loop {
        let frame = frames::read(&passage.client)?;
        let mut counted = traffic.lock().unwrap();
        counted.bytes += frame.len();
        counted.requests.push(frames::decode(&frame));
        drop(counted);
        (&passage.server).write_all(&frame)?;
    };
    let responses = || loop {
        let mut frame = frames::read(&passage.server)?;
        traffic.lock().unwrap().bytes += frame.len();
        if let Some((hidden, shown)) = addresses {
            frame = frames::with_address(&frame, hidden, shown);
        }
        (&passage.client).write_all(&frame)?;
    };
    passage.both_ways(requests, responses)
}
