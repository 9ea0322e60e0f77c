//! Overwrites the `:authority` of every request before h2 reads it. The Python and Go clients put their whole list of
//! endpoints there, which is not a valid authority, and h2 has no option to accept it. The gateway never reads it.
//!
//! The filler has the encoded length of the value, so no frame changes its size. Decoded, it is no longer than the
//! value, so h2 evicts no entry of the HPACK table that the client still refers to. Validation is left to h2.
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use uringmq_net::tokio::Stream;

// RFC 9113, sections 3.4, 4.1 and 6.2.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The name `:authority` in HPACK's static table, as text, and in Huffman code.
const NAME_INDEX: usize = 1;
const NAME_PLAIN: &[u8] = b":authority";
const NAME_HUFFMAN: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";

/// Wraps the server side of an HTTP/2 connection and overwrites `:authority` values as they are read.
pub(crate) struct AnyAuthority {
    socket: Stream,
    frames: Frames,
}

impl AnyAuthority {
    pub(crate) fn new(socket: Stream) -> Self {
        AnyAuthority { socket, frames: Frames { before_block: PREFACE_BYTES, ..Frames::default() } }
    }
}

impl AsyncRead for AnyAuthority {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        self.frames.scan(&mut buffer.filled_mut()[start..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for AnyAuthority {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// An incremental scanner that finds the header blocks in HTTP/2 frames. Its input may be split at any byte.
#[derive(Default)]
struct Frames {
    /// The bytes of the next frame header read so far, followed by the pad length for a padded HEADERS frame.
    header: Vec<u8>,
    /// This field and the next two count the current frame's unread bytes before, inside and after its header block.
    before_block: usize,
    in_block: usize,
    after_block: usize,
    field: Field,
}

impl Frames {
    fn scan(&mut self, mut bytes: &mut [u8]) {
        loop {
            take(&mut bytes, &mut self.before_block);
            let mut block = take(&mut bytes, &mut self.in_block);
            while !block.is_empty() {
                self.field = self.field.advance(&mut block);
            }
            take(&mut bytes, &mut self.after_block);
            if bytes.is_empty() {
                return;
            }
            let mut missing = FRAME_HEADER_BYTES.saturating_sub(self.header.len()).max(1);
            self.header.extend_from_slice(take(&mut bytes, &mut missing));
            self.begin_frame();
        }
    }

    /// Parses the buffered frame header to locate the header block. Does nothing until the frame header is complete.
    fn begin_frame(&mut self) {
        let [high, middle, low, kind, flags, _, _, _, _, ref pad_length @ ..] = self.header[..] else { return };
        let has = |flag: u8| kind == HEADERS && flags & flag != 0;
        if has(PADDED) && pad_length.is_empty() {
            return;
        }
        let payload = (u32::from_be_bytes([0, high, middle, low]) as usize).saturating_sub(pad_length.len());
        self.before_block = match kind {
            HEADERS if has(PRIORITY) => PRIORITY_BYTES,
            HEADERS | CONTINUATION => 0,
            _ => payload,
        };
        self.after_block = pad_length.first().copied().map_or(0, usize::from);
        self.in_block = payload.saturating_sub(self.before_block + self.after_block);
        self.header.clear();
    }
}

/// Splits up to `wanted` bytes off the front of `bytes`, and reduces `wanted` by the number taken.
fn take<'a>(bytes: &mut &'a mut [u8], wanted: &mut usize) -> &'a mut [u8] {
    let count = bytes.len().min(*wanted);
    let (taken, rest) = std::mem::take(bytes).split_at_mut(count);
    (*bytes, *wanted) = (rest, *wanted - count);
    taken
}

/// The parser's state within an HPACK header field (RFC 7541, sections 5 and 6).
#[derive(Clone, Copy, Default)]
enum Field {
    #[default]
    Start,
    InInteger {
        meaning: Integer,
        sum: usize,
        shift: u32,
    },
    BeforeText(Text),
    InText {
        text: Text,
        is_huffman: bool,
        length: usize,
        left: usize,
    },
}

#[derive(Clone, Copy)]
enum Integer {
    /// An indexed header field or a dynamic table size update. No string literal follows.
    Alone,
    NameIndex,
    Length {
        text: Text,
        is_huffman: bool,
    },
}

#[derive(Clone, Copy)]
enum Text {
    /// A field name. `is_authority` is true while the bytes read so far match `:authority`.
    Name {
        is_authority: bool,
    },
    Value {
        is_authority: bool,
    },
}

impl Field {
    /// Consumes bytes from the front of `block`, which must not be empty, and returns the next state.
    fn advance(self, block: &mut &mut [u8]) -> Field {
        let mut next_byte = || take(block, &mut 1)[0];
        match self {
            Field::Start => match next_byte() {
                byte @ 0x80.. => Integer::Alone.begin(byte, 0x7f),
                byte @ 0x40..0x80 => Integer::NameIndex.begin(byte, 0x3f),
                byte @ 0x20..0x40 => Integer::Alone.begin(byte, 0x1f),
                byte => Integer::NameIndex.begin(byte, 0x0f),
            },
            Field::InInteger { meaning, sum, shift } => {
                let byte = next_byte();
                let sum = sum.saturating_add(usize::from(byte & 0x7f).wrapping_shl(shift));
                match byte & 0x80 {
                    0 => meaning.end(sum),
                    _ => Field::InInteger { meaning, sum, shift: shift.saturating_add(7) },
                }
            }
            Field::BeforeText(text) => {
                let byte = next_byte();
                Integer::Length { text, is_huffman: byte & 0x80 != 0 }.begin(byte, 0x7f)
            }
            Field::InText { mut text, is_huffman, length, mut left } => {
                let start = length - left;
                let part = take(block, &mut left);
                match &mut text {
                    Text::Name { is_authority } => {
                        let name = if is_huffman { NAME_HUFFMAN } else { NAME_PLAIN };
                        *is_authority &= length == name.len() && name[start..].starts_with(part);
                    }
                    Text::Value { is_authority: true } if is_huffman => {
                        part.iter_mut().zip(start..).for_each(|(byte, at)| *byte = huffman_filler(at, length));
                    }
                    Text::Value { is_authority: true } => part.fill(b'x'),
                    Text::Value { is_authority: false } => {}
                }
                match (left, text) {
                    (0, Text::Name { is_authority }) => Field::BeforeText(Text::Value { is_authority }),
                    (0, Text::Value { .. }) => Field::Start,
                    _ => Field::InText { text, is_huffman, length, left },
                }
            }
        }
    }
}

impl Integer {
    fn begin(self, byte: u8, mask: u8) -> Field {
        match byte & mask {
            value if value < mask => self.end(value.into()),
            _ => Field::InInteger { meaning: self, sum: mask.into(), shift: 0 },
        }
    }

    fn end(self, value: usize) -> Field {
        match self {
            Integer::Alone => Field::Start,
            Integer::NameIndex if value == 0 => Field::BeforeText(Text::Name { is_authority: true }),
            Integer::NameIndex => Field::BeforeText(Text::Value { is_authority: value == NAME_INDEX }),
            Integer::Length { text, is_huffman } => Field::InText { text, is_huffman, length: value, left: value },
        }
    }
}

/// Returns byte `at` of a Huffman-coded filler of `length` bytes: as many `~` as fit, then an `X` if it fits, then
/// padding. No character in an address has a longer code than `~`, so the decoded filler is no longer than the
/// original.
fn huffman_filler(at: usize, length: usize) -> u8 {
    const TILDE: &[u8] = b"1111111111101";
    const X: &[u8] = b"11111100";
    let bits = length.saturating_mul(8);
    let spare = bits % TILDE.len();
    let is_set = |bit: usize| match bit.checked_sub(bits - spare) {
        None => TILDE[bit % TILDE.len()] == b'1',
        Some(nth) => spare < X.len() || X.get(nth) != Some(&b'0'),
    };
    (at * 8..at * 8 + 8).fold(0, |byte, bit| (byte << 1) | u8::from(is_set(bit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, parts: &[&[u8]]) -> Vec<u8> {
        let payload = parts.concat();
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], &payload].concat()
    }

    /// Builds frames that carry the 7-byte `value` as `:authority` in several encodings, among decoys that must not
    /// change.
    fn frames_with(value: &[u8]) -> Vec<u8> {
        let decoy = b"\x41\x03a:1";
        [
            frame(0, 0, &[decoy]),
            frame(HEADERS, PADDED | PRIORITY, &[&[5], decoy, b"\x3f\xe1\x1f\x83\x41\x07", &value[..3], decoy]),
            frame(CONTINUATION, 0, &[&value[3..], b"\x0f\x10\x7f\x03", &decoy.repeat(26), b"\x04\x00"]),
            frame(HEADERS, 0, &[b"\x40\x0a:authority\x07", value, b"\x40\x0axauthority\x05", decoy]),
            frame(HEADERS, 0, &[b"\x10\x88", NAME_HUFFMAN, b"\x07", value]),
        ]
        .concat()
    }

    #[test]
    fn only_authorities_change_wherever_the_reads_are_split() {
        for read_bytes in 1..300 {
            let (mut bytes, mut frames) = (frames_with(b"a:1;b:2"), Frames::default());
            bytes.chunks_mut(read_bytes).for_each(|read| frames.scan(read));
            assert_eq!(bytes, frames_with(b"xxxxxxx"), "reads of {read_bytes}");
        }
    }
}
