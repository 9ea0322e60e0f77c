//! Advances the commit log's watermarks, and asserts their order. A violation ends the process, because the broker
//! could otherwise serve or acknowledge data that the log does not hold.
use crate::Marks;
use std::sync::atomic::{AtomicU64, Ordering};
use uringmq_proto::types::PhyOffset;

/// Raises a commit log watermark to `to`. Only one thread writes each watermark, so the load and the store cannot race.
fn advance(name: &str, mark: &AtomicU64, to: PhyOffset) {
    let from = mark.load(Ordering::Relaxed);
    assert!(from <= to.0, "the {name} offset would move back from {from} to {to}");
    mark.store(to.0, Ordering::Release);
}

pub(super) fn advance_min(marks: &Marks, to: PhyOffset) {
    advance("minimum", &marks.min, to);
}

pub(super) fn advance_written(marks: &Marks, to: PhyOffset) {
    advance("written", &marks.written, to);
}

pub(super) fn advance_readable(marks: &Marks, to: PhyOffset) {
    let written = marks.written.load(Ordering::Relaxed);
    assert!(to.0 <= written, "the readable offset {to} would pass the written offset {written}");
    advance("readable", &marks.readable, to);
}

/// Syncs can end out of order, so a lower offset is ignored.
pub(super) fn advance_durable(marks: &Marks, to: PhyOffset) {
    marks.durable.fetch_max(to.0, Ordering::Release);
}

/// Moves the watermarks of a slave's empty log to the first offset that its master sends.
pub(super) fn start_at(marks: &Marks, at: PhyOffset) {
    advance_min(marks, at);
    advance_written(marks, at);
    advance_durable(marks, at);
    advance_readable(marks, at);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks_at_100() -> Marks {
        let marks = Marks::default();
        start_at(&marks, PhyOffset(100));
        marks
    }

    #[test]
    #[should_panic(expected = "the written offset would move back from 100 to 99")]
    fn a_watermark_cannot_move_back() {
        advance_written(&marks_at_100(), PhyOffset(99));
    }

    #[test]
    #[should_panic(expected = "the readable offset 101 would pass the written offset 100")]
    fn unwritten_bytes_cannot_become_readable() {
        advance_readable(&marks_at_100(), PhyOffset(101));
    }
}
