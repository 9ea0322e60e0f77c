//! Cuts the log into the frames that a master sends. A frame has a limited size, and crosses no segment and no epoch.
use uringmq_broker_shard::tail_cache::TailCache;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::ha::{HEAD_BYTES, TransferHead};
use uringmq_proto::ha_switch::{self, Head};
use uringmq_proto::types::PhyOffset;

/// The target size of one socket write from the tail cache.
pub(super) const OUT_BYTES: usize = 256 * 1024;

/// The frame header format: that of the default HA protocol, or of controller mode.
pub(super) enum HeadFormat {
    Plain,
    Switch { epochs: Epochs, confirm: u64 },
}

impl HeadFormat {
    fn bytes(&self) -> usize {
        match self {
            HeadFormat::Plain => HEAD_BYTES,
            HeadFormat::Switch { .. } => ha_switch::HEAD_BYTES,
        }
    }

    /// Returns the log offset that a body starting at `at` must not cross: the start of the next epoch, if any.
    fn end(&self, at: u64) -> u64 {
        match self {
            HeadFormat::Plain => u64::MAX,
            HeadFormat::Switch { epochs, .. } => epochs.of(at).and_then(|(_, next)| next).unwrap_or(u64::MAX),
        }
    }

    /// Overwrites the start of `out` with a frame header.
    fn write(&self, out: &mut [u8], at: u64, body_bytes: usize) {
        match self {
            HeadFormat::Plain => out[..HEAD_BYTES].copy_from_slice(&TransferHead { at, body_bytes }.encode()),
            HeadFormat::Switch { epochs, confirm } => {
                let (epoch, end) = epochs.of(at).expect("a master has begun its epoch");
                assert!(end.is_none_or(|end| at + body_bytes as u64 <= end), "a frame lies within one epoch");
                let head = Head { body_bytes, at, epoch, confirm: *confirm };
                out[..ha_switch::HEAD_BYTES].copy_from_slice(&head.encode());
            }
        }
    }

    pub(super) fn push(&self, out: &mut Vec<u8>, at: u64, body_bytes: usize) {
        let start = out.len();
        out.resize(start + self.bytes(), 0);
        self.write(&mut out[start..], at, body_bytes);
    }
}

/// Splits the log into HA frames.
pub(super) struct Frames {
    pub segment_bytes: u64,
    pub body_max: usize,
    pub written: u64,
    pub heads: HeadFormat,
}

impl Frames {
    /// Appends frames for the contiguous bytes in the tail cache from log offset `at`. Returns the next offset to send.
    pub(super) fn of_tail(&self, tail: &TailCache, mut at: u64, out: &mut Vec<u8>) -> u64 {
        while out.len() < OUT_BYTES {
            let start = out.len();
            out.resize(start + self.heads.bytes(), 0);
            let from = at;
            let segment_end = at - at % self.segment_bytes + self.segment_bytes;
            let end = (from + self.body_max as u64).min(segment_end).min(self.written).min(self.heads.end(at));
            while at < end {
                let Some(rest) = tail.rest(PhyOffset(at)) else { break };
                let piece = &rest[..rest.len().min((end - at) as usize)];
                out.extend_from_slice(piece);
                at += piece.len() as u64;
            }
            if at == from {
                out.truncate(start);
                break;
            }
            self.heads.write(&mut out[start..], from, (at - from) as usize);
        }
        at
    }

    /// Appends frames for `bytes`, which start at log offset `at` and lie within one segment. Returns the next offset
    /// to send.
    pub(super) fn of_bytes(&self, mut bytes: &[u8], mut at: u64, out: &mut Vec<u8>) -> u64 {
        while !bytes.is_empty() {
            let room = usize::try_from(self.heads.end(at) - at).unwrap_or(usize::MAX);
            let (body, rest) = bytes.split_at(bytes.len().min(self.body_max).min(room));
            self.heads.push(out, at, body.len());
            out.extend_from_slice(body);
            (at, bytes) = (at + body.len() as u64, rest);
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use uringmq_broker_shard::committed::Span;

    /// Concatenates the bodies of the frames in `out`, asserting that each respects the size and segment limits.
    fn joined(mut out: &[u8], frames: &Frames, mut at: u64) -> Vec<u8> {
        let mut log = Vec::new();
        while !out.is_empty() {
            let head = TransferHead::decode(out).unwrap().expect("a whole head");
            assert_eq!(head.at, at);
            assert!((1..=frames.body_max).contains(&head.body_bytes));
            let last = at + head.body_bytes as u64 - 1;
            assert_eq!(at / frames.segment_bytes, last / frames.segment_bytes, "a body within one segment");
            log.extend_from_slice(&out[HEAD_BYTES..][..head.body_bytes]);
            out = &out[HEAD_BYTES + head.body_bytes..];
            at += head.body_bytes as u64;
        }
        log
    }

    #[test]
    fn small_spans_share_frames_and_no_frame_crosses_a_segment() {
        let log: Vec<u8> = (0..400u32).map(|n| n as u8).collect();
        let mut tail = TailCache::new(1 << 20);
        for (index, piece) in log.chunks(7).enumerate() {
            let phy = PhyOffset(index as u64 * 7);
            let buffer = Arc::new(piece.to_vec());
            tail.push(Span { phy, at: 0, bytes: piece.len() as u32, buffer }, |_| {});
        }
        let frames = Frames { segment_bytes: 128, body_max: 50, written: 333, heads: HeadFormat::Plain };
        for from in [0, 1, 120, 127, 128, 332] {
            let mut out = Vec::new();
            assert_eq!(frames.of_tail(&tail, from, &mut out), 333);
            assert_eq!(joined(&out, &frames, from), log[from as usize..333], "from {from}");
        }
        let mut out = Vec::new();
        assert_eq!((frames.of_tail(&tail, 333, &mut out), out.len()), (333, 0));
    }

    #[test]
    fn a_gap_in_the_tail_ends_the_frames() {
        let mut tail = TailCache::new(1 << 20);
        for phy in [10, 20] {
            let buffer = Arc::new(vec![1; 5]);
            tail.push(Span { phy: PhyOffset(phy), at: 0, bytes: 5, buffer }, |_| {});
        }
        let frames = Frames { segment_bytes: 128, body_max: 50, written: 25, heads: HeadFormat::Plain };
        let mut out = Vec::new();
        assert_eq!(frames.of_tail(&tail, 12, &mut out), 15);
        assert_eq!(joined(&out, &frames, 12), [1; 3]);
        assert_eq!(frames.of_tail(&tail, 15, &mut out), 15);
        let mut out = Vec::new();
        assert_eq!(frames.of_bytes(&[2; 120], 4, &mut out), 124);
        assert_eq!(joined(&out, &frames, 4), [2; 120]);
    }

    #[test]
    fn under_a_controller_no_body_crosses_an_epoch() {
        let log: Vec<u8> = (0..400u32).map(|n| n as u8).collect();
        let epochs = [(1, 0), (3, 20), (4, 130)].map(|(epoch, start)| uringmq_proto::epochs::Epoch { epoch, start });
        let epochs = Epochs::new(epochs).unwrap();
        let frames = Frames {
            segment_bytes: 128,
            body_max: 50,
            written: 400,
            heads: HeadFormat::Switch { epochs: epochs.clone(), confirm: 7 },
        };
        let mut tail = TailCache::new(1 << 20);
        tail.push(Span { phy: PhyOffset(0), at: 0, bytes: 400, buffer: Arc::new(log.clone()) }, |_| {});
        let (mut by_tail, mut by_bytes) = (Vec::new(), Vec::new());
        assert_eq!(frames.of_tail(&tail, 5, &mut by_tail), 400);
        assert_eq!(frames.of_bytes(&log[5..128], 5, &mut by_bytes), 128);
        for (out, to) in [(by_tail, 400), (by_bytes, 128)] {
            let (mut out, mut at) = (&out[..], 5);
            while !out.is_empty() {
                let head = Head::decode(out).unwrap().unwrap();
                assert_eq!((head.at, head.confirm), (at, 7));
                assert!((1..=50).contains(&head.body_bytes));
                let end = at + head.body_bytes as u64;
                for byte in [at, end - 1] {
                    assert_eq!(epochs.of(byte).unwrap().0, head.epoch, "byte {byte}");
                }
                assert_eq!(out[ha_switch::HEAD_BYTES..][..head.body_bytes], log[at as usize..end as usize]);
                out = &out[ha_switch::HEAD_BYTES + head.body_bytes..];
                at = end;
            }
            assert_eq!(at, to);
        }
    }
}
