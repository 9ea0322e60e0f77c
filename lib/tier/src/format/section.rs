//! A section: the unit of compression, checksums and reads.
//!
//! | bytes | contents, big-endian |
//! | 1     | the format version |
//! | 1     | 0 if the payload is raw, 1 if it is an LZ4 block |
//! | 4     | the length of the payload |
//! | 4     | its length after decompression |
//! | n     | the payload |
//! | 4     | CRC-32 of all of the above |
use crate::error::Malformed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The tier format. Formats 1 and 2 differ only in the contents of the manifest.
const VERSION: u8 = 2;
const RAW: u8 = 0;
const LZ4: u8 = 1;
const HEAD_BYTES: usize = 10;
const CRC_BYTES: usize = 4;
/// No LZ4 block expands by more than this factor.
const RATIO_MAX: usize = 256;

/// Where a section is in its object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Section {
    pub at: u64,
    pub bytes: u32,
    pub raw_bytes: u32,
}

impl Section {
    pub(crate) fn range(&self) -> Range<u64> {
        self.at..self.at.saturating_add(self.bytes.into())
    }
}

/// The decoded contents of a section.
pub(crate) trait Decode: Sized + Send + Sync + 'static {
    /// About how much memory the value takes, in percent of the section's raw length.
    const MEMORY_PERCENT: usize = 400;

    fn decode(raw: Vec<u8>) -> Result<Self, Malformed>;
}

impl Decode for Vec<u8> {
    const MEMORY_PERCENT: usize = 100;

    fn decode(raw: Vec<u8>) -> Result<Self, Malformed> {
        Ok(raw)
    }
}

/// Frames `raw` as a section. The payload stays raw unless compression saves a tenth. `scratch` is reused between
/// calls.
pub(crate) fn seal(raw: &[u8], scratch: &mut Vec<u8>) -> Vec<u8> {
    scratch.resize(scratch.len().max(lz4_flex::block::get_maximum_output_size(raw.len())), 0);
    let (codec, payload) = match lz4_flex::block::compress_into(raw, scratch) {
        Ok(bytes) if bytes < raw.len() - raw.len() / 10 => (LZ4, &scratch[..bytes]),
        _ => (RAW, raw),
    };
    let mut out = Vec::with_capacity(HEAD_BYTES + payload.len() + CRC_BYTES);
    out.extend([VERSION, codec]);
    out.extend([payload.len(), raw.len()].into_iter().flat_map(|bytes| (bytes as u32).to_be_bytes()));
    out.extend_from_slice(payload);
    out.extend(crc32fast::hash(&out).to_be_bytes());
    out
}

fn u32_at(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// The whole length of the section that `bytes` begin with, or `None` if they are too short to include its length
/// field.
pub(crate) fn length(bytes: &[u8]) -> Option<usize> {
    Some(HEAD_BYTES + u32_at(bytes, 2)? + CRC_BYTES)
}

/// Checks that `stored` is exactly one intact section, and returns its raw payload.
pub(crate) fn open(stored: &[u8]) -> Result<Vec<u8>, Malformed> {
    let (covered, crc) = match stored.split_last_chunk::<CRC_BYTES>() {
        Some(parts) if length(stored) == Some(stored.len()) => parts,
        _ => return Err(Malformed("a section has the wrong length")),
    };
    if crc32fast::hash(covered) != u32::from_be_bytes(*crc) {
        return Err(Malformed("a section has the wrong checksum"));
    }
    let payload = &covered[HEAD_BYTES..];
    let raw_bytes = u32_at(covered, 6).unwrap_or_default();
    let raw = match (covered[0], covered[1]) {
        (1..=VERSION, RAW) => Some(payload.to_vec()),
        (1..=VERSION, LZ4) if raw_bytes / RATIO_MAX <= payload.len() => {
            lz4_flex::block::decompress(payload, raw_bytes).ok()
        }
        (1..=VERSION, _) => None,
        _ => return Err(Malformed("its format is from a later release")),
    };
    raw.filter(|raw| raw.len() == raw_bytes).ok_or(Malformed("a section cannot be decompressed"))
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("all sequences have a known length")
}

pub(crate) fn parse<T: DeserializeOwned>(raw: &[u8]) -> Result<T, Malformed> {
    match postcard::take_from_bytes(raw) {
        Ok((value, [])) => Ok(value),
        _ => Err(Malformed("a section cannot be decoded")),
    }
}

/// Encodes `value` as an object of one section.
pub(crate) fn seal_value(value: &impl Serialize) -> Vec<u8> {
    seal(&encode(value), &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_payload_that_shrinks_is_compressed() {
        let noise = Vec::from_iter(std::iter::repeat_with(|| fastrand::u8(..)).take(1000));
        for (raw, codec) in [(vec![7; 100_000], LZ4), (noise, RAW), (Vec::new(), RAW)] {
            let stored = seal(&raw, &mut Vec::new());
            assert_eq!((stored[1], open(&stored)), (codec, Ok(raw)));
        }
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let stored = seal(&[7; 300], &mut Vec::new());
        for at in 0..stored.len() {
            let mut changed = stored.clone();
            changed[at] ^= 1;
            assert!(open(&changed).is_err() && open(&stored[..at]).is_err(), "{at}");
        }
    }

    #[test]
    fn a_later_format_is_named() {
        let mut stored = seal(b"x", &mut Vec::new());
        stored.truncate(stored.len() - CRC_BYTES);
        stored[0] = VERSION + 1;
        stored.extend(crc32fast::hash(&stored).to_be_bytes());
        assert_eq!(open(&stored), Err(Malformed("its format is from a later release")));
    }
}
