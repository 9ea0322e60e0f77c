//! Takes RocksDB's variable-length numbers and strings from the front of a slice.
use std::io;

pub(super) fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

pub(super) fn take<'a>(bytes: &mut &'a [u8], count: u64) -> io::Result<&'a [u8]> {
    bytes.split_off(..count as usize).ok_or_else(|| invalid("a field is cut short"))
}

/// Seven bits in each byte, lowest first. The eighth bit says that more follow.
pub(super) fn number(bytes: &mut &[u8]) -> io::Result<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = take(bytes, 1)?[0];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(invalid("a number is too long"))
}

/// A length, and as many bytes.
pub(super) fn string<'a>(bytes: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let count = number(bytes)?;
    take(bytes, count)
}
