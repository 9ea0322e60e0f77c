//! Decodes the master's stream of HA frames into a connection's [`Intake`]. A *frame* is a header with a log offset,
//! followed by the log's bytes from there. A frame without such bytes is a heartbeat. No I/O.
use super::{Ended, Intake};
use uringmq_proto::epochs::Epoch;
use uringmq_proto::ha::{self, TransferHead};
use uringmq_proto::ha_switch::{self, Head};

/// The HA protocol, which decides the format of a frame's header.
#[derive(Default)]
pub(super) enum Protocol {
    #[default]
    Plain,
    /// Controller mode. `last_epoch` is the epoch of the previous frame, or initially this log's last epoch.
    Switch { last_epoch: Option<Epoch> },
}

/// Incremental decoder for the master's HA frames.
#[derive(Default)]
pub(super) struct Frames {
    protocol: Protocol,
    /// A partly received frame header.
    head: Vec<u8>,
    /// The bytes of the current frame's body that have not arrived yet.
    body_left: usize,
}

impl Frames {
    pub(crate) fn new(protocol: Protocol) -> Self {
        Frames { protocol, ..Frames::default() }
    }

    /// Appends the frame bodies in `bytes` to `intake`. Each frame must start at the offset where the previous one
    /// ended.
    pub(crate) fn take(&mut self, mut bytes: &[u8], intake: &Intake) -> Result<(), Ended> {
        while !bytes.is_empty() {
            if self.body_left > 0 {
                let (body, rest) = bytes.split_at(bytes.len().min(self.body_left));
                intake.add_bytes(body);
                self.body_left -= body.len();
                bytes = rest;
                continue;
            }
            let head_bytes = match self.protocol {
                Protocol::Plain => ha::HEAD_BYTES,
                Protocol::Switch { .. } => ha_switch::HEAD_BYTES,
            };
            let (more, rest) = bytes.split_at(bytes.len().min(head_bytes - self.head.len()));
            self.head.extend_from_slice(more);
            bytes = rest;
            let Some(head) = self.head(intake)? else { continue };
            self.head.clear();
            intake.begin_frame(&head)?;
            self.body_left = head.body_bytes;
        }
        Ok(())
    }

    /// Decodes the frame header once it is complete. In controller mode, also records its epoch and confirm offset in
    /// `intake`.
    fn head(&mut self, intake: &Intake) -> Result<Option<TransferHead>, Ended> {
        let Protocol::Switch { last_epoch } = &mut self.protocol else { return Ok(TransferHead::decode(&self.head)?) };
        let Some(head) = Head::decode(&self.head)? else { return Ok(None) };
        if last_epoch.is_none_or(|last| last.epoch < head.epoch.epoch) {
            intake.add_epoch(head.epoch);
            *last_epoch = Some(head.epoch);
        }
        intake.raise_confirm(head.confirm);
        Ok(Some(TransferHead { at: head.at, body_bytes: head.body_bytes }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn intake(next: Option<u64>) -> Intake {
        Intake { next: Cell::new(next), ..Intake::new(0, &[]) }
    }

    fn stream(frames: &[(u64, &[u8])]) -> Vec<u8> {
        let one =
            |(at, body): &(u64, &[u8])| [&TransferHead { at: *at, body_bytes: body.len() }.encode()[..], body].concat();
        frames.iter().flat_map(one).collect()
    }

    #[test]
    fn a_stream_split_anywhere_gives_the_same_log() {
        let sent = stream(&[(100, b""), (100, b"abc"), (103, b"defgh"), (108, b"")]);
        for cut in 1..sent.len() {
            let (intake, mut frames) = (intake(None), Frames::default());
            for piece in sent.chunks(cut) {
                frames.take(piece, &intake).unwrap();
            }
            assert_eq!(
                (&intake.received.borrow().bytes[..], intake.next.get()),
                (&b"abcdefgh"[..], Some(108)),
                "cut {cut}"
            );
        }
    }

    #[test]
    fn epochs_and_the_confirm_offset_come_with_the_frames() {
        let frame = |at, body: &[u8], epoch, start, confirm| {
            let head = Head { body_bytes: body.len(), at, epoch: Epoch { epoch, start }, confirm };
            [&head.encode()[..], body].concat()
        };
        let sent = [
            frame(100, b"ab", 2, 0, 100),
            frame(102, b"c", 2, 0, 101),
            frame(103, b"de", 5, 103, 102),
            frame(105, b"", 5, 103, 105),
        ]
        .concat();
        for cut in 1..sent.len() {
            let intake = Intake::new(100, &[]);
            let protocol = Protocol::Switch { last_epoch: Some(Epoch { epoch: 2, start: 0 }) };
            let mut frames = Frames::new(protocol);
            for piece in sent.chunks(cut) {
                frames.take(piece, &intake).unwrap();
            }
            assert_eq!(
                (&intake.received.borrow().bytes[..], intake.next.get(), intake.confirm.get()),
                (&b"abcde"[..], Some(105), 105)
            );
            assert_eq!(intake.new_epochs.take(), [Epoch { epoch: 5, start: 103 }], "cut {cut}");
        }
    }

    #[test]
    fn a_frame_or_heartbeat_with_the_wrong_offset_ends_the_connection() {
        for (next, frames) in [(Some(5), stream(&[(6, b"")])), (Some(5), stream(&[(5, b"ab"), (8, b"c")]))] {
            let taken = Frames::default().take(&frames, &intake(next));
            assert!(matches!(taken, Err(Ended::WrongOffset { .. })), "{taken:?}");
        }
        let bad = Frames::default().take(&[0xFF; ha::HEAD_BYTES], &intake(None));
        assert!(matches!(bad, Err(Ended::Protocol(_))));
    }
}
