//! Splits received bytes into commands.
use thiserror::Error;
use uringmq_proto::command::{Command, DecodeError};
use uringmq_proto::frame::{FRAME_BYTES_MAX, FrameError, Split, split_within};

/// The frames that a connection accepts.
#[derive(Clone, Copy, Debug)]
pub struct Framing {
    /// The maximum frame size in bytes, which must be at least [`FRAME_BYTES_MAX`].
    pub bytes_max: usize,
    /// Whether input that begins like TLS or HTTP is reported as such, and not as an oversized frame.
    pub detects_protocols: bool,
}

impl Default for Framing {
    fn default() -> Self {
        Framing { bytes_max: FRAME_BYTES_MAX, detects_protocols: false }
    }
}

pub enum Decoded<T> {
    /// `bytes` is the length of the frame, including its prefix.
    Complete { value: T, bytes: usize },
    /// `need` is the length that the frame will have, or 0 if that is not known yet.
    Partial { need: usize },
}

#[derive(Debug, Error)]
pub enum InvalidFrame {
    #[error(transparent)]
    Prefix(#[from] FrameError),
    #[error(transparent)]
    Header(#[from] DecodeError),
}

impl Framing {
    /// Calls `handle` with the first command of `input` and the bytes of its frame, if that frame is complete. The
    /// command is passed by reference instead of being returned, which avoids moving its fields for every message.
    #[inline]
    pub fn decode<T>(
        self,
        input: &[u8],
        handle: impl FnOnce(&Command<'_>, &[u8]) -> T,
    ) -> Result<Decoded<T>, InvalidFrame> {
        match split_within(input, self.detects_protocols, self.bytes_max)? {
            Split::More { need } => Ok(Decoded::Partial { need }),
            Split::Whole { frame, bytes } => match Command::decode(frame) {
                Ok(ref command) => Ok(Decoded::Complete { value: handle(command, &input[..bytes]), bytes }),
                Err(error) => Err(error.into()),
            },
        }
    }
}
