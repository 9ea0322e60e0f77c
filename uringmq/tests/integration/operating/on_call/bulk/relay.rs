//! A relay between `uringmq admin` and a server, which adds a fault to the broker's connections.
use crate::common::Server;
use std::io::{self, BufReader, Write};
use std::net::SocketAddr;
use uringmq_kit::relay::Passage;
use uringmq_kit::{Relay, frames};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{Response, write_response};

/// The request codes that only UringMQ has.
const OWN_CODES: std::ops::Range<i32> = 31000..32000;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    /// As the Apache broker does, knows none of UringMQ's requests. Runs requests that arrive together in reverse
    /// order, as its thread pool may.
    LikeApache,
    /// Closes the connection in place of the response to its second `SEND_COPIES`.
    LosesResponse,
}

/// The relays before a server's broker and its NameServer.
pub(crate) struct Relays {
    _broker: Relay,
    namesrv: Relay,
}

impl Relays {
    /// The address to use as the NameServer's. Its routes name the broker's relay.
    pub(crate) fn namesrv(&self) -> SocketAddr {
        self.namesrv.address
    }
}

pub(crate) fn start(server: &Server, fault: Fault) -> Relays {
    let broker = Relay::with(server.broker, move |passage| serve(passage, fault, |frame| frame));
    let (hidden, shown) = (server.broker, broker.address);
    let namesrv = Relay::with(server.namesrv, move |passage| {
        serve(passage, fault, |frame| frames::with_address(&frame, hidden, shown))
    });
    Relays { _broker: broker, namesrv }
}

fn refusal(opaque: i32) -> Vec<u8> {
    let mut frame = Vec::new();
    write_response(&mut frame, opaque, &Response::err(response::REQUEST_CODE_NOT_SUPPORTED, "not supported"));
    frame
}

/// Forwards one request at a time, and its response through `edit`.
fn serve(passage: &Passage, fault: Fault, edit: impl Fn(Vec<u8>) -> Vec<u8>) -> io::Result<()> {
    let (mut client, mut server) = (&passage.client, &passage.server);
    let mut input = BufReader::new(client);
    let mut copies = 0;
    loop {
        let mut together = vec![frames::read(&mut input)?];
        while fault == Fault::LikeApache && !input.buffer().is_empty() {
            together.push(frames::read(&mut input)?);
        }
        for frame in together.into_iter().rev() {
            let asked = frames::decode(&frame);
            if fault == Fault::LikeApache && OWN_CODES.contains(&asked.code) {
                client.write_all(&refusal(asked.opaque))?;
                continue;
            }
            server.write_all(&frame)?;
            let answer = frames::read(server)?;
            copies += usize::from(asked.code == request::SEND_COPIES);
            if copies == 2 {
                return Ok(());
            }
            client.write_all(&edit(answer))?;
        }
    }
}
