//! Limits the size to which one client decompresses message bodies. A stored body can expand a thousandfold or more.
use super::Failure;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use uringmq_proto::compressed;

/// The limit of `uringmq admin`, which runs in a process of its own.
const DEFAULT_BYTES_MAX: usize = 128 << 20;

/// A client and all messages that it has read share one.
pub struct BodyLimit {
    bytes_max: usize,
    is_exceeded: AtomicBool,
}

impl Default for BodyLimit {
    fn default() -> Self {
        BodyLimit::new(DEFAULT_BYTES_MAX)
    }
}

impl BodyLimit {
    pub fn new(bytes_max: usize) -> Self {
        BodyLimit { bytes_max, is_exceeded: AtomicBool::new(false) }
    }

    /// Decompresses a body. Returns `None` if it is damaged, or exceeds the limit.
    pub(super) fn inflate(&self, sys_flag: i32, stored: &[u8]) -> Option<Vec<u8>> {
        let inflated = compressed::inflate(sys_flag, stored, self.bytes_max);
        if inflated.as_ref().is_err_and(|error| error.kind() == ErrorKind::FileTooLarge) {
            self.is_exceeded.store(true, Ordering::Relaxed);
        }
        inflated.ok()
    }

    /// Fails if a body has exceeded the limit since the last call.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if !self.is_exceeded.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let mib = self.bytes_max >> 20;
        let text = format!("a body expands to more than {mib} MiB, so it was not decompressed");
        if self.bytes_max < DEFAULT_BYTES_MAX {
            return Err(format!("{text}; uringmq admin find reads larger ones").into());
        }
        Err(text.into())
    }
}
