//! A relay between `uringmq admin` and a server, which adds a fault to the broker's connections.
use crate::common::Server;
use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{Command, OwnedCommand, Response, write_response};
use uringmq_proto::frame::{Split, split_within};

/// The request codes that only UringMQ has.
const OWN_CODES: std::ops::Range<i32> = 31000..32000;

/// Each listener ends after this many connections.
const CONNECTIONS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    /// As the Apache broker does, knows none of UringMQ's requests. Runs requests that arrive together in reverse order,
    /// as its thread pool may.
    LikeApache,
    /// Closes the connection in place of the response to its second `SEND_COPIES`.
    LosesResponse,
}

/// Returns the address to use as the NameServer's.
pub(crate) fn start(server: &Server, fault: Fault) -> SocketAddr {
    let front = listen(server.broker, fault, None);
    listen(server.namesrv, fault, Some([server.broker, front]))
}

/// `renamed` is an address in the responses, and the one that replaces it.
fn listen(server: SocketAddr, fault: Fault, renamed: Option<[SocketAddr; 2]>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().take(CONNECTIONS_MAX).flatten() {
            std::thread::spawn(move || serve(&client, server, fault, renamed));
        }
    });
    address
}

fn read_frame(input: &mut impl Read) -> io::Result<(Vec<u8>, OwnedCommand)> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let mut bytes = length.to_vec();
    bytes.resize(4 + u32::from_be_bytes(length) as usize, 0);
    input.read_exact(&mut bytes[4..])?;
    let Ok(Split::Whole { frame, .. }) = split_within(&bytes, false, usize::MAX) else { panic!("not a frame") };
    let command = OwnedCommand::from(&Command::decode(frame).unwrap());
    Ok((bytes, command))
}

fn frame_of(opaque: i32, response: &Response) -> Vec<u8> {
    let mut frame = Vec::new();
    write_response(&mut frame, opaque, response);
    frame
}

fn serve(mut client: &TcpStream, server: SocketAddr, fault: Fault, renamed: Option<[SocketAddr; 2]>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut server = TcpStream::connect(server)?;
    let mut input = BufReader::new(client);
    let mut copies = 0;
    loop {
        let mut together = vec![read_frame(&mut input)?];
        while fault == Fault::LikeApache && !input.buffer().is_empty() {
            together.push(read_frame(&mut input)?);
        }
        for (frame, asked) in together.into_iter().rev() {
            if fault == Fault::LikeApache && OWN_CODES.contains(&asked.code) {
                let refusal = Response::err(response::REQUEST_CODE_NOT_SUPPORTED, "not supported");
                client.write_all(&frame_of(asked.opaque, &refusal))?;
                continue;
            }
            server.write_all(&frame)?;
            let (mut frame, answer) = read_frame(&mut server)?;
            copies += usize::from(asked.code == request::SEND_COPIES);
            if copies == 2 {
                return Ok(());
            }
            if answer.code == response::SUCCESS
                && let Some([from, to]) = renamed
            {
                let body = String::from_utf8_lossy(&answer.body).replace(&from.to_string(), &to.to_string());
                frame = frame_of(asked.opaque, &Response::ok().body(body.into_bytes()));
            }
            client.write_all(&frame)?;
        }
    }
}
