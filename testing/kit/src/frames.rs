//! Builds, reads and edits whole remoting frames, including those that no real client would send.
use std::io::{self, Read};
use std::net::SocketAddr;
use uringmq_proto::command::{Command, Head, OwnedCommand, Value, write_frame};
use uringmq_proto::frame::{Split, split_within};

/// The protocol version sent in binary headers: `V5_5_0`.
const VERSION: i16 = 513;
/// The serialize types of a header.
const JSON: u8 = 0;
const BINARY: u8 = 1;

/// Reads exactly one frame, with its length prefix.
pub fn read(mut input: impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(length.len() + u32::from_be_bytes(length) as usize, 0);
    input.read_exact(&mut frame[length.len()..])?;
    Ok(frame)
}

/// Decodes `bytes`, which must be exactly one frame.
pub fn decode(bytes: &[u8]) -> OwnedCommand {
    let Ok(Split::Whole { frame, bytes: whole }) = split_within(bytes, false, usize::MAX) else {
        panic!("not a frame: {}", bytes.escape_ascii())
    };
    assert_eq!(whole, bytes.len(), "more than one frame");
    OwnedCommand::from(&Command::decode(frame).expect("a header"))
}

/// Returns a copy of a JSON frame that names the address `shown` in place of `hidden`. A relay needs this, because its
/// client would otherwise learn the server's own address and connect to that.
pub fn with_address(frame: &[u8], hidden: SocketAddr, shown: SocketAddr) -> Vec<u8> {
    let (header, body) = json_parts(frame);
    let [header, body] = [header, body].map(|part| replaced(part, &hidden.to_string(), &shown.to_string()));
    frame_of_parts(JSON, header.len(), &header, &body)
}

fn replaced(mut bytes: &[u8], old: &str, new: &str) -> Vec<u8> {
    let mut out = Vec::new();
    while let Some(at) = memchr::memmem::find(bytes, old.as_bytes()) {
        out.extend_from_slice(&bytes[..at]);
        out.extend_from_slice(new.as_bytes());
        bytes = &bytes[at + old.len()..];
    }
    out.extend_from_slice(bytes);
    out
}

/// The header and the body of a JSON frame.
fn json_parts(frame: &[u8]) -> (&[u8], &[u8]) {
    assert_eq!(frame[4], JSON, "the serialize type");
    let header_bytes = u32::from_be_bytes(frame[4..8].try_into().expect("four bytes")) as usize;
    frame[8..].split_at(header_bytes)
}

pub fn json_frame(code: i32, opaque: i32, flag: i32, ext: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let ext: Vec<_> = ext.iter().map(|(key, value)| ((*key).into(), Value::from(*value))).collect();
    let mut out = Vec::new();
    write_frame(&mut out, &Head { code, opaque, flag, remark: None, ext: &ext }, &[body]);
    out
}

/// Returns a copy of a JSON frame with the header's version replaced.
pub(crate) fn with_version(frame: &[u8], version: i32) -> Vec<u8> {
    let (header, body) = json_parts(frame);
    let header = std::str::from_utf8(header).expect("JSON");
    let own = format!("\"version\":{}", uringmq_proto::command::VERSION);
    assert!(header.contains(&own), "{header}");
    let header = header.replace(&own, &format!("\"version\":{version}"));
    frame_of_parts(JSON, header.len(), header.as_bytes(), body)
}

/// Builds a frame with the ROCKETMQ binary header. A key length above 32767 is written unchecked, so a decoder reads it
/// as negative.
pub fn binary_frame(code: i32, opaque: i32, flag: i32, ext: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut fields = Vec::new();
    for (key, value) in ext {
        fields.extend_from_slice(&(key.len() as u16).to_be_bytes());
        fields.extend_from_slice(key.as_bytes());
        fields.extend_from_slice(&(value.len() as u32).to_be_bytes());
        fields.extend_from_slice(value.as_bytes());
    }
    let mut header = (code as i16).to_be_bytes().to_vec();
    header.push(0);
    header.extend_from_slice(&VERSION.to_be_bytes());
    header.extend_from_slice(&opaque.to_be_bytes());
    header.extend_from_slice(&flag.to_be_bytes());
    header.extend_from_slice(&[0; 4]); // no remark
    header.extend_from_slice(&(fields.len() as u32).to_be_bytes());
    header.extend_from_slice(&fields);
    frame_of_parts(BINARY, header.len(), &header, body)
}

/// Builds a frame with the given serialize type and stated header length, which tests may set to invalid values.
pub fn frame_of_parts(kind: u8, header_bytes: usize, header: &[u8], body: &[u8]) -> Vec<u8> {
    let mut out = ((4 + header.len() + body.len()) as u32).to_be_bytes().to_vec();
    out.push(kind);
    out.extend_from_slice(&(header_bytes as u32).to_be_bytes()[1..]);
    out.extend_from_slice(header);
    out.extend_from_slice(body);
    out
}
