//! The cases of `bench limits` with clients that stop: consumers that do not read their responses, and producers that
//! do not finish their requests.
use super::LimitsArgs;
use super::subject::Subject;
use crate::load::idle;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, Outgoing, PullRequest, write_send};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use uringmq_proto::codes::request;
use uringmq_proto::command::write_request;
use uringmq_runtime::sleep;

const TOPIC: &str = "Stalled";
const PULLS: i32 = 16;
const MIB: usize = 1 << 20;

/// Connections that each write as much of `bytes` as the broker accepts, and never read.
pub(super) struct Stalled {
    bytes: Vec<u8>,
    sockets: Vec<(TcpStream, usize)>,
}

impl Stalled {
    fn open(broker: SocketAddr, count: u32, bytes: Vec<u8>) -> Result<Self, BenchError> {
        let sockets = idle::open(broker, count as usize)?;
        sockets
            .iter()
            .try_for_each(|socket| socket.set_nonblocking(true))
            .map_err(BenchError::io("opening a connection"))?;
        Ok(Stalled { bytes, sockets: sockets.into_iter().map(|socket| (socket, 0)).collect() })
    }

    /// Stores the messages, and opens the consumers that will pull them.
    pub(super) async fn consumers(broker: SocketAddr, count: u32) -> Result<Self, BenchError> {
        let caller = Caller::dial(broker).await?;
        let body = vec![b's'; MIB];
        let mut pulls = Vec::new();
        caller.create_topic(TOPIC, 1).await?;
        caller.create_group().await?;
        for nth in 0..PULLS {
            caller.send(&message(&body)).await?;
            let ask = PullRequest { queue: 0, offset: nth.into(), max_msgs: 1, hold: true };
            write_request(&mut pulls, request::PULL_MESSAGE, nth, false, &ask.header(TOPIC).ext(), b"");
        }
        Stalled::open(broker, count, pulls)
    }

    /// Keeps writing each connection's remaining bytes for `secs`.
    pub(super) async fn write_for(&mut self, secs: f64) -> Result<(), BenchError> {
        let begun = Instant::now();
        while begun.elapsed().as_secs_f64() < secs {
            for (socket, written) in self.sockets.iter_mut().filter(|(_, written)| *written < self.bytes.len()) {
                let rest = &self.bytes[*written..];
                // An error means that the socket is full or the broker has closed it.
                *written += socket.write(&rest[..rest.len().min(MIB / 4)]).unwrap_or(0);
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

fn message(body: &[u8]) -> Outgoing<'_> {
    Outgoing { topic: TOPIC, half: false, queue: 0, properties: "", body, batch: false }
}

pub(super) async fn consumers(args: &LimitsArgs) -> Result<(), BenchError> {
    let subject = Subject::start(args, "")?;
    let mut stalled = Stalled::consumers(subject.lone.broker, args.stalled).await?;
    let ((), health) = subject.beside(MIB, stalled.write_for(args.secs / 12.0)).await?;
    println!("consumers: {} stop reading; {}", args.stalled, subject.summary(&health)?);
    Ok(())
}

pub(super) async fn producers(args: &LimitsArgs) -> Result<(), BenchError> {
    let (mut frame, count) = (Vec::new(), args.stalled / 2);
    write_send(&mut frame, 1, &message(&vec![b's'; 4_000_000]));
    for bytes in [1000, frame.len() - 1] {
        let subject = Subject::start(args, "")?;
        let mut stalled = Stalled::open(subject.lone.broker, count, frame[..bytes].to_vec())?;
        let ((), health) = subject.beside(MIB, stalled.write_for(args.secs / 12.0)).await?;
        println!("producers: {count} stop after {bytes} bytes of 4 MB; {}", subject.summary(&health)?);
    }
    Ok(())
}
