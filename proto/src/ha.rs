//! Frames of Apache's default HA protocol, with which a slave replicates its master's commit log. The slave opens a TCP
//! connection to the master's haListenPort. Integers are big-endian.
//!
//! The slave sends only offset reports: 8 bytes that hold the end offset of its log. The first report tells the master
//! where to start.
//!
//! The master sends:
//!
//! | at | bytes | field |
//! | -- | ----- | ----- |
//! | 0  | 8     | log offset of the body's first byte; in a heartbeat (no body), of the next byte to be sent |
//! | 8  | 4     | body length |
//! | 12 | n     | raw log bytes from one segment, not aligned to record boundaries |
use thiserror::Error;

pub(crate) const REPORT_BYTES: usize = 8;
pub const HEAD_BYTES: usize = 12;
/// The maximum body size of a transfer frame. Apache's master sends 32 KiB by default, and its slave has a 4 MiB
/// buffer.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// A violation of the HA protocol. The connection must be closed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum HaError {
    #[error("offset {0} is negative")]
    Offset(i64),
    #[error("invalid body length {bytes} at offset {at}, limit {BODY_BYTES_MAX}")]
    Body { at: u64, bytes: i32 },
}

/// The header of a transfer frame. `at` is the commit log offset of the body's first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferHead {
    pub at: u64,
    /// The body length, which is 0 for a heartbeat.
    pub body_bytes: usize,
}

impl TransferHead {
    pub fn encode(self) -> [u8; HEAD_BYTES] {
        assert!(self.body_bytes <= BODY_BYTES_MAX, "a body of {} bytes", self.body_bytes);
        let mut out = [0; HEAD_BYTES];
        out[..8].copy_from_slice(&self.at.to_be_bytes());
        out[8..].copy_from_slice(&(self.body_bytes as u32).to_be_bytes());
        out
    }

    /// Decodes the header at the start of `bytes`. Returns `None` if it is incomplete.
    ///
    /// # Errors
    /// Returns [`HaError`] if the offset is negative or the body length is out of range.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, HaError> {
        let Some((at, rest)) = bytes.split_first_chunk::<8>() else { return Ok(None) };
        let Some(body_bytes) = rest.first_chunk::<4>() else { return Ok(None) };
        let at = i64::from_be_bytes(*at);
        let at = u64::try_from(at).map_err(|_| HaError::Offset(at))?;
        let bytes = i32::from_be_bytes(*body_bytes);
        match usize::try_from(bytes) {
            Ok(body_bytes) if body_bytes <= BODY_BYTES_MAX => Ok(Some(TransferHead { at, body_bytes })),
            _ => Err(HaError::Body { at, bytes }),
        }
    }
}

/// Decodes the complete offset reports at the start of `bytes`. Returns the latest offset, if any, and the number of
/// bytes consumed.
///
/// # Errors
/// Fails if an offset is negative.
pub fn take_reports(bytes: &[u8]) -> Result<(Option<u64>, usize), HaError> {
    let whole = bytes.len() - bytes.len() % REPORT_BYTES;
    let mut newest = None;
    for report in bytes[..whole].as_chunks::<REPORT_BYTES>().0 {
        let offset = i64::from_be_bytes(*report);
        newest = Some(u64::try_from(offset).map_err(|_| HaError::Offset(offset))?);
    }
    Ok((newest, whole))
}

/// UringMQ only: the field of a `GET_BROKER_HA_STATUS` response that lists `SOURCE_ADDRESS=BROKER_ID` for each slave.
/// Slaves send their ids only in controller mode.
pub const SLAVE_IDS_FIELD: &str = "slaveIds";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_header_is_encoded_as_in_apache() {
        let head = TransferHead { at: 0x0102_0304_0506, body_bytes: 0x0708 };
        assert_eq!(head.encode(), [0, 0, 1, 2, 3, 4, 5, 6, 0, 0, 7, 8]);
        let mut bytes = head.encode().to_vec();
        bytes.push(9);
        assert_eq!(TransferHead::decode(&bytes), Ok(Some(head)));
        for cut in 0..HEAD_BYTES {
            assert_eq!(TransferHead::decode(&bytes[..cut]), Ok(None), "{cut} bytes");
        }
    }

    #[test]
    fn invalid_offsets_and_body_lengths_are_rejected() {
        let head = |at: i64, bytes: i32| [&at.to_be_bytes()[..], &bytes.to_be_bytes()[..]].concat();
        assert_eq!(TransferHead::decode(&head(-1, 0)), Err(HaError::Offset(-1)));
        assert_eq!(TransferHead::decode(&head(5, -1)), Err(HaError::Body { at: 5, bytes: -1 }));
        let large = BODY_BYTES_MAX as i32 + 1;
        assert_eq!(TransferHead::decode(&head(5, large)), Err(HaError::Body { at: 5, bytes: large }));
        assert!(TransferHead::decode(&head(i64::MAX, BODY_BYTES_MAX as i32)).is_ok());
    }

    #[test]
    fn the_newest_complete_report_wins_and_a_partial_one_is_not_consumed() {
        let mut bytes = [7u64.to_be_bytes(), 9u64.to_be_bytes()].concat();
        assert_eq!(take_reports(&bytes), Ok((Some(9), 16)));
        bytes.extend([0; 7]);
        assert_eq!(take_reports(&bytes), Ok((Some(9), 16)));
        assert_eq!(take_reports(&bytes[..7]), Ok((None, 0)));
        assert_eq!(take_reports(&(-2i64).to_be_bytes()), Err(HaError::Offset(-2)));
    }
}
