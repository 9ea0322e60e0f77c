//! Decides how many messages the next pull of a queue asks for.
//!
//! A merge by store time needs the next message of every queue, and keeps the rest of each pull in memory. The size of
//! a message is unknown until it arrives. So a queue's first pull asks for one, and later pulls grow while their bytes
//! fit into the queue's *share* of [`ALL_BYTES_MAX`].
use super::messages::Message;

/// The bytes that all queues of a topic read ahead together.
pub(super) const ALL_BYTES_MAX: usize = 16 << 20;
/// The largest share of one queue.
pub(super) const QUEUE_BYTES_MAX: usize = 1 << 20;
const COUNT_MAX: i64 = 1024;
/// A pull asks for at most this many times the count of the one before.
const GROWTH: i64 = 8;

pub(super) fn share(queues: usize) -> usize {
    (ALL_BYTES_MAX / queues.max(1)).min(QUEUE_BYTES_MAX)
}

/// The memory that these messages take.
pub(super) fn bytes_of<'a>(messages: impl IntoIterator<Item = &'a Message>) -> usize {
    let bytes = |message: &Message| size_of::<Message>() + message.properties.len() + message.stored_body.len();
    messages.into_iter().map(bytes).sum()
}

#[derive(Clone, Copy)]
pub(super) struct ReadAhead {
    pub count: i64,
}

impl ReadAhead {
    pub(super) const FIRST: Self = ReadAhead { count: 1 };

    /// Sets the next count, after `read` messages have taken `bytes`.
    pub(super) fn adapt(&mut self, read: usize, bytes: usize, share: usize) {
        let fitting = (read * share).checked_div(bytes).map_or(COUNT_MAX, |count| count as i64);
        self.count = fitting.min(self.count * GROWTH).clamp(1, COUNT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counts of the first six pulls of one of `queues` queues.
    fn counts(message_bytes: usize, queues: usize) -> [i64; 6] {
        let mut ahead = ReadAhead::FIRST;
        std::array::from_fn(|_| {
            let count = ahead.count;
            ahead.adapt(count as usize, count as usize * message_bytes, share(queues));
            count
        })
    }

    #[test]
    fn pulls_grow_until_they_fill_the_share_of_their_queue() {
        assert_eq!(counts(500, 8), [1, 8, 64, 512, 1024, 1024]);
        assert_eq!(counts(0, 8), [1, 8, 64, 512, 1024, 1024]);
        assert_eq!(counts(10 << 10, 8), [1, 8, 64, 102, 102, 102]);
        assert_eq!(counts(1 << 10, 1024), [1, 8, 16, 16, 16, 16]);
        assert_eq!(counts(4 << 20, 8), [1; 6]);
    }
}
