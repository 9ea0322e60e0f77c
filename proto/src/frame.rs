//! The length-prefixed remoting frame.
//!
//! | at | bytes | field                                                    |
//! | -- | ----- | -------------------------------------------------------- |
//! | 0  | 4     | bytes that follow this field: 4 + header + body          |
//! | 4  | 1     | serialize type: 0 JSON, 1 binary                         |
//! | 5  | 3     | header bytes                                             |
//! | 8  | h     | header                                                   |
//! | 8+h| rest  | body, opaque                                             |
//!
//! All server and client connections use this module. It does not interpret the header or the body.
use thiserror::Error;

/// Largest frame, its length prefix included (Java: `com.rocketmq.remoting.frameMaxLength`).
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest frame that a raised `maxMessageSize` allows.
pub const LARGE_FRAME_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The space reserved for the header in a frame that carries messages.
pub const HEADER_ROOM_BYTES: usize = 1024 * 1024;
/// The maximum total size of the records in a response with several records.
pub const RECORDS_BYTES_MAX: usize = FRAME_BYTES_MAX - HEADER_ROOM_BYTES;
/// The size of the fields before the header: frame length, serialize type and header length.
pub(crate) const PREFIX_BYTES: usize = 8;
/// The largest header size that the 24-bit length field can express.
pub(crate) const HEADER_BYTES_MAX: usize = 0xFF_FFFF;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serialize {
    Json,
    Binary,
}

#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub serialize: Serialize,
    pub header: &'a [u8],
    pub body: &'a [u8],
}

/// The result of looking for a frame at the start of a buffer.
#[derive(Debug)]
pub enum Split<'a> {
    /// The frame is incomplete. `need` is its total size in bytes, or 0 if that is not known yet.
    More { need: usize },
    /// A frame of `bytes` bytes, its prefix included.
    Whole { frame: Frame<'a>, bytes: usize },
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum FrameError {
    #[error("frame of {bytes} bytes, limit {FRAME_BYTES_MAX}")]
    TooLong { bytes: u64 },
    #[error("frame length {0} is below the minimum of 4 bytes")]
    TooShort(u32),
    #[error("header of {header} bytes in a frame of {frame}")]
    HeaderTooLong { header: usize, frame: usize },
    #[error("unknown serialize type {0}")]
    UnknownSerialize(u8),
    /// The first bytes are those of another protocol; the text names the likely mistake.
    #[error("another protocol: {0}")]
    OtherProtocol(&'static str),
}

/// The first bytes of other protocols, each with a diagnostic. Read as a frame length, each prefix would exceed 200
/// MiB, so none can be the start of an ordinary frame.
const OTHERS: &[(&[u8], &str)] = &[
    (&[0x16, 0x03], "a TLS handshake on a port without TLS"),
    (b"PRI * HTTP/2.0", "an HTTP/2 (gRPC) client on the remoting port; it needs grpcPort"),
    (b"GET ", "an HTTP request on the remoting port"),
    (b"POST", "an HTTP request on the remoting port"),
    (b"PUT ", "an HTTP request on the remoting port"),
    (b"HEAD", "an HTTP request on the remoting port"),
    (b"DELETE ", "an HTTP request on the remoting port"),
    (b"OPTIONS ", "an HTTP request on the remoting port"),
    (b"PROXY ", "a HAProxy PROXY preamble, which is not supported here"),
    (b"\r\n\r\n\0\r\nQUIT\n", "a HAProxy PROXY v2 preamble, which is not supported here"),
];

/// Splits the first frame off `buf`. Pass `first` for the first frame of a connection: the input is then also checked
/// for TLS, HTTP and HTTP/2, so that such a client is rejected immediately.
pub fn split(buf: &[u8], first: bool) -> Result<Split<'_>, FrameError> {
    split_within(buf, first, FRAME_BYTES_MAX)
}

/// As [`split`], with a higher limit than [`FRAME_BYTES_MAX`].
pub fn split_within(buf: &[u8], first: bool, bytes_max: usize) -> Result<Split<'_>, FrameError> {
    let Some(prefix) = buf.first_chunk::<4>() else {
        if first && buf.starts_with(OTHERS[0].0) {
            return Err(FrameError::OtherProtocol(OTHERS[0].1));
        }
        return Ok(Split::More { need: 0 });
    };
    let length = u32::from_be_bytes(*prefix);
    let bytes = length as usize + 4;
    if bytes > FRAME_BYTES_MAX {
        // Compare only the bytes received so far: four are enough to identify the protocol.
        let other = OTHERS.iter().find(|(start, _)| {
            let seen = start.len().min(buf.len());
            start[..seen] == buf[..seen]
        });
        match other {
            Some((_, mistake)) if first => return Err(FrameError::OtherProtocol(mistake)),
            _ if bytes > bytes_max => return Err(FrameError::TooLong { bytes: length as u64 + 4 }),
            _ => {}
        }
    }
    if length < 4 {
        return Err(FrameError::TooShort(length));
    }
    let Some(&[kind, h2, h1, h0]) = buf.get(4..8).and_then(|word| word.first_chunk::<4>()) else {
        return Ok(Split::More { need: bytes });
    };
    let serialize = match kind {
        0 => Serialize::Json,
        1 => Serialize::Binary,
        other => return Err(FrameError::UnknownSerialize(other)),
    };
    let header = u32::from_be_bytes([0, h2, h1, h0]) as usize;
    if header > bytes - PREFIX_BYTES {
        return Err(FrameError::HeaderTooLong { header, frame: bytes });
    }
    match buf.get(PREFIX_BYTES..bytes) {
        None => Ok(Split::More { need: bytes }),
        Some(rest) => {
            let (header, body) = rest.split_at(header);
            Ok(Split::Whole { frame: Frame { serialize, header, body }, bytes })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, header: &[u8], body: &[u8]) -> Vec<u8> {
        let mut out = ((4 + header.len() + body.len()) as u32).to_be_bytes().to_vec();
        out.extend_from_slice(&(((kind as u32) << 24) | header.len() as u32).to_be_bytes());
        out.extend_from_slice(header);
        out.extend_from_slice(body);
        out
    }

    #[test]
    fn whole_frames_are_split_and_the_rest_is_left() {
        let mut buf = frame(0, b"{}", b"body");
        let bytes = buf.len();
        buf.extend_from_slice(&frame(1, &[0; 21], b""));
        for first in [false, true] {
            let Split::Whole { frame, bytes: took } = split(&buf, first).unwrap() else { panic!("not whole") };
            assert_eq!(
                (frame.serialize, frame.header, frame.body, took),
                (Serialize::Json, &b"{}"[..], &b"body"[..], bytes)
            );
            let Split::Whole { frame, bytes: took } = split(&buf[bytes..], first).unwrap() else { panic!("not whole") };
            assert_eq!((frame.serialize, frame.header.len(), frame.body.len(), took), (Serialize::Binary, 21, 0, 29));
        }
    }

    #[test]
    fn every_prefix_of_a_frame_asks_for_more() {
        let whole = frame(0, b"{\"code\":1}", b"x");
        for cut in 0..whole.len() {
            match split(&whole[..cut], true).unwrap() {
                Split::More { need } => assert_eq!(need, if cut < 4 { 0 } else { whole.len() }),
                Split::Whole { .. } => panic!("whole at {cut}"),
            }
        }
    }

    /// Covers invalid frame prefixes. Invalid headers are tested in `command.rs`.
    #[test]
    fn short_long_and_garbled_frames_are_errors() {
        assert_eq!(split(&[0, 0, 0, 0], true).unwrap_err(), FrameError::TooShort(0));
        assert_eq!(split(&[0, 0, 0, 2, 1, 1], true).unwrap_err(), FrameError::TooShort(2));
        assert_eq!(split(&[0, 0, 0, 8, 7, 0, 0, 4, 0, 0, 0, 0], true).unwrap_err(), FrameError::UnknownSerialize(7));
        assert_eq!(
            split(&[0, 0, 0, 8, 0, 0, 0, 5], false).unwrap_err(),
            FrameError::HeaderTooLong { header: 5, frame: 12 }
        );
        assert_eq!(split(&[255; 4], false).unwrap_err(), FrameError::TooLong { bytes: u32::MAX as u64 + 4 });
        let limit = (FRAME_BYTES_MAX as u32 - 4).to_be_bytes();
        assert!(matches!(split(&limit, true), Ok(Split::More { need: FRAME_BYTES_MAX })));
        let beyond = (FRAME_BYTES_MAX as u32 - 3).to_be_bytes();
        assert_eq!(split(&beyond, true).unwrap_err(), FrameError::TooLong { bytes: FRAME_BYTES_MAX as u64 + 1 });
    }

    /// A TLS, HTTP or PROXY protocol client must be identified from its first bytes, without waiting for a full frame.
    #[test]
    fn other_protocols_are_named_at_once_on_a_fresh_connection_only() {
        let greetings: [&[u8]; 8] = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            b"GET / HTTP/1.1\r\n",
            b"POST /x HTTP/1.1\r\n",
            b"PUT /x HTTP/1.1\r\n",
            b"HEAD / HTTP/1.1\r\n",
            &[0x16, 3, 1, 2, 0, 1],
            b"PROXY TCP4 1.2.3.4",
            b"\r\n\r\n\0\r\nQUIT\n",
        ];
        for greeting in greetings {
            for cut in 4..=greeting.len() {
                let error = split(&greeting[..cut], true).unwrap_err();
                assert!(matches!(error, FrameError::OtherProtocol(_)), "{greeting:?} cut at {cut}: {error}");
                assert!(matches!(split(&greeting[..cut], false).unwrap_err(), FrameError::TooLong { .. }));
            }
        }
        assert!(matches!(split(&[0x16, 3], true).unwrap_err(), FrameError::OtherProtocol(m) if m.contains("TLS")));
        assert!(matches!(split(b"GXYZ", true).unwrap_err(), FrameError::TooLong { .. }));
    }
}
