//! Scans and escapes the content of JSON strings.

/// Strings are scanned eight bytes at a time, because most are too short for a `memchr` call to pay off.
const WORD_BYTES: usize = 8;
const EACH: u64 = 0x0101_0101_0101_0101;
const TOPS: u64 = 0x80 * EACH;

pub(crate) fn word_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|word| u64::from_le_bytes(*word))
}

/// Returns a mask with the top bit set in each byte of `word` that is below `limit` (at most 0x80). Only the first
/// match is exact: a borrow can cause false matches after it.
fn below(word: u64, limit: u8) -> u64 {
    word.wrapping_sub(EACH * limit as u64) & !word & TOPS
}

/// As [`below`], for the bytes equal to `byte`.
pub(crate) fn equal(word: u64, byte: u8) -> u64 {
    below(word ^ (EACH * byte as u64), 1)
}

/// Returns the index of the first matching byte in a mask from `below` or `equal`.
pub(crate) fn first_byte(hits: u64) -> usize {
    hits.trailing_zeros() as usize / 8
}

/// Appends `text` as a JSON string. Non-ASCII characters are written as UTF-8, without escapes.
pub(crate) fn push_text(out: &mut Vec<u8>, text: &str) {
    out.reserve(text.len() + 2);
    out.push(b'"');
    let bytes = text.as_bytes();
    let mut run = 0;
    while let Some(at) = next_escape(bytes, run) {
        out.extend_from_slice(&bytes[run..at]);
        run = at + 1;
        push_escape(out, bytes[at]);
    }
    out.extend_from_slice(&bytes[run..]);
    out.push(b'"');
}

/// Returns the index of the next byte that must be escaped: a control character, a quote or a backslash.
#[inline]
pub(crate) fn next_escape(bytes: &[u8], mut at: usize) -> Option<usize> {
    while let Some(word) = word_at(bytes, at) {
        let hits = below(word, 0x20) | equal(word, b'"') | equal(word, b'\\');
        if hits != 0 {
            return Some(at + first_byte(hits));
        }
        at += WORD_BYTES;
    }
    let rest = bytes.get(at..)?;
    rest.iter().position(|&b| needs_escape(b)).map(|n| at + n)
}

#[inline(always)]
pub(crate) fn needs_escape(byte: u8) -> bool {
    byte < 0x20 || byte == b'"' || byte == b'\\'
}

fn push_escape(out: &mut Vec<u8>, byte: u8) {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    match byte {
        b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
        b'\n' => out.extend_from_slice(b"\\n"),
        b'\r' => out.extend_from_slice(b"\\r"),
        b'\t' => out.extend_from_slice(b"\\t"),
        _ => {
            let (high, low) = (HEX[(byte >> 4) as usize], HEX[(byte & 15) as usize]);
            out.extend_from_slice(&[b'\\', b'u', b'0', b'0', high, low]);
        }
    }
}
