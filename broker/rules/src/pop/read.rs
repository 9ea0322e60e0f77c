//! What a pop does after one read of a queue.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Pop,
    /// The queue is blocked until the delivered batch is acknowledged or visible again. No checkpoint is written.
    Ordered,
    /// Reads messages without changing any consumption state.
    Peek,
}

/// The result of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    Found,
    /// The group's position was outside the queue, and the read has corrected it.
    OutOfRange,
    /// The read saw only messages that the group must not receive, whatever its filter.
    NotForGroup,
    /// The read saw only messages that the filter rejects, or that are being deleted.
    Unmatched,
    /// The queue has no new message.
    Nothing,
}

/// How a read moves the group in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advance {
    /// Not at all, or only through the checkpoint of the messages found.
    None,
    /// The offset moves to the first message found. An ordered pop passes its messages only on acknowledgement. It must
    /// pass the skipped ones before them, because the new batch no longer records which of those were acknowledged.
    ToFirstFound,
    /// The position moves to the end of the read.
    ToEnd,
}

impl Read {
    /// Whether the pop reads the queue again at once.
    pub fn is_repeated(self) -> bool {
        matches!(self, Read::OutOfRange | Read::NotForGroup)
    }

    /// Whether the read has passed offsets without taking a message.
    pub fn skips(self) -> bool {
        self.is_repeated() || self == Read::Unmatched
    }

    pub fn advance(self, mode: Mode) -> Advance {
        match (mode, self) {
            (Mode::Peek, _) | (_, Read::Nothing) | (Mode::Pop, Read::Found) => Advance::None,
            (Mode::Ordered, Read::Found) => Advance::ToFirstFound,
            (Mode::Pop | Mode::Ordered, Read::OutOfRange | Read::NotForGroup | Read::Unmatched) => Advance::ToEnd,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_that_are_not_delivered_are_passed_at_once() {
        // The read, and how it moves an unordered and an ordered pop.
        for (read, unordered, ordered) in [
            (Read::Found, Advance::None, Advance::ToFirstFound),
            (Read::OutOfRange, Advance::ToEnd, Advance::ToEnd),
            (Read::NotForGroup, Advance::ToEnd, Advance::ToEnd),
            (Read::Unmatched, Advance::ToEnd, Advance::ToEnd),
            (Read::Nothing, Advance::None, Advance::None),
        ] {
            let advances = [Mode::Pop, Mode::Ordered, Mode::Peek].map(|mode| read.advance(mode));
            assert_eq!(advances, [unordered, ordered, Advance::None], "{read:?}");
        }
    }

    #[test]
    fn a_filter_that_matches_nothing_ends_the_reads_of_a_pass() {
        for (read, skips, is_repeated) in [
            (Read::Found, false, false),
            (Read::OutOfRange, true, true),
            (Read::NotForGroup, true, true),
            (Read::Unmatched, true, false),
            (Read::Nothing, false, false),
        ] {
            assert_eq!((read.skips(), read.is_repeated()), (skips, is_repeated), "{read:?}");
        }
    }
}
