//! The receipt handle, which links an acknowledgement to its pop, and the pop response strings from which clients build
//! the handle.
use std::fmt::Write as _;
use thiserror::Error;

/// The revive queue id that marks an ordered pop, which has no checkpoint.
pub const ORDER_REVIVE_QUEUE: i32 = 999;

/// Whether a message was popped from the requested topic or from one of its retry topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Source {
    /// The requested topic itself.
    Topic,
    /// The pop retry topic with the V1 name, `%RETRY%group_topic`.
    RetryV1,
    RetryV2,
}

impl Source {
    pub fn retry_flag(self) -> &'static str {
        match self {
            Source::Topic => "0",
            Source::RetryV1 => "1",
            Source::RetryV2 => "2",
        }
    }
    pub fn from_retry_flag(flag: &str) -> Option<Self> {
        [Source::Topic, Source::RetryV1, Source::RetryV2].into_iter().find(|source| source.retry_flag() == flag)
    }
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("extraInfo: {0}")]
pub struct ReceiptError(&'static str);

/// A parsed receipt handle: `startOffset popTime invisibleTime reviveQid retryFlag brokerName queueId msgQueueOffset`.
/// Older handles may lack the last field. Extra fields are ignored, because Apache's proxy appends the commit log
/// offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    /// The offset at which the pop started in the message's queue.
    pub start_offset: i64,
    pub pop_ms: i64,
    pub invisible_ms: i64,
    pub revive_queue: i32,
    pub source: Source,
    pub broker_name: &'a str,
    pub queue_id: i32,
    pub queue_offset: i64,
}

impl<'a> Receipt<'a> {
    /// Parses a receipt handle.
    ///
    /// # Errors
    /// Fails if a field is missing or a numeric field is invalid.
    pub fn parse(text: &'a str) -> Result<Self, ReceiptError> {
        Self::parse_at(text, "")
    }

    /// Like [`Receipt::parse`], given the name of the local `broker`. Broker names may contain spaces, so `broker` is
    /// matched first. Any other name is assumed to end before the next numeric field.
    ///
    /// # Errors
    /// Fails if a field is missing or a numeric field is invalid.
    pub fn parse_at(text: &'a str, broker: &str) -> Result<Self, ReceiptError> {
        fn number<T: std::str::FromStr>(text: Option<&str>, what: &'static str) -> Result<T, ReceiptError> {
            text.and_then(|text| text.parse().ok()).ok_or(ReceiptError(what))
        }
        let mut fields = text.splitn(6, ' ');
        let start_offset = number(fields.next(), "the start offset is not a number")?;
        let pop_ms = number(fields.next(), "the pop time is not a number")?;
        let invisible_ms = number(fields.next(), "the invisible time is not a number")?;
        let revive_queue = number(fields.next(), "the revive queue is not a number")?;
        let source =
            fields.next().and_then(Source::from_retry_flag).ok_or(ReceiptError("the retry flag is not 0, 1 or 2"))?;
        let rest = fields.next().unwrap_or_default();
        let is_number = |text: &str| text.split(' ').next().is_some_and(|field| field.parse::<i64>().is_ok());
        let mut ends = rest.match_indices(' ').map(|(at, _)| at).filter(|at| is_number(&rest[at + 1..]));
        let name_end = ends.clone().find(|at| rest[..*at] == *broker).or_else(|| ends.next());
        let (broker_name, rest) = rest.split_at(name_end.ok_or(ReceiptError("the broker name or queue is missing"))?);
        let mut fields = rest.trim_matches(' ').split(' ');
        let queue_id = number(fields.next(), "the queue is not a number")?;
        let queue_offset = match fields.next() {
            None => start_offset,
            offset => number(offset, "the queue offset is not a number")?,
        };
        Ok(Receipt { start_offset, pop_ms, invisible_ms, revive_queue, source, broker_name, queue_id, queue_offset })
    }

    pub fn text(&self) -> String {
        format!(
            "{} {} {} {} {} {} {} {}",
            self.start_offset,
            self.pop_ms,
            self.invisible_ms,
            self.revive_queue,
            self.source.retry_flag(),
            self.broker_name,
            self.queue_id,
            self.queue_offset
        )
    }
}

/// Builds the `startOffsetInfo`, `msgOffsetInfo` and `orderCountInfo` fields of a pop response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Infos {
    pub starts: String,
    pub offsets: String,
    pub counts: String,
}

impl Infos {
    fn part(text: &mut String, source: Source, queue: u32) {
        if !text.is_empty() {
            text.push(';');
        }
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{} {queue} ", source.retry_flag());
    }

    /// Adds the messages popped from one queue. `offsets` must be in the order of the response body.
    pub fn push(&mut self, source: Source, queue: u32, start: i64, offsets: impl Iterator<Item = i64>) {
        Self::part(&mut self.starts, source, queue);
        let _ = write!(self.starts, "{start}");
        Self::part(&mut self.offsets, source, queue);
        for (index, offset) in offsets.enumerate() {
            let _ = write!(self.offsets, "{}{offset}", if index > 0 { "," } else { "" });
        }
    }

    /// Adds the redelivery counts of an ordered pop: one entry for each offset with a nonzero count, then `of_queue` as
    /// the count for the whole queue.
    pub fn push_counts(&mut self, queue: u32, by_offset: impl Iterator<Item = (i64, i32)>, of_queue: i32) {
        for (offset, count) in by_offset.filter(|(_, count)| *count > 0) {
            if !self.counts.is_empty() {
                self.counts.push(';');
            }
            let _ = write!(self.counts, "0 qo{queue}%{offset} {count}");
        }
        Self::part(&mut self.counts, Source::Topic, queue);
        let _ = write!(self.counts, "{of_queue}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_is_read_as_it_is_written() {
        let text = "100 1700000000000 60000 3 0 b 0 102";
        let receipt = Receipt::parse(text).unwrap();
        assert_eq!((receipt.start_offset, receipt.queue_offset, receipt.source), (100, 102, Source::Topic));
        assert_eq!(receipt.text(), text);
        let spaced = Receipt::parse("1 2 3 4 0 broker-a #master 5 6").unwrap();
        assert_eq!((spaced.broker_name, spaced.queue_id, spaced.queue_offset), ("broker-a #master", 5, 6));
        assert_eq!(Receipt::parse(&format!("{text} 987654")), Ok(receipt), "the proxy's ninth field");
        let numbered = Receipt::parse_at("1 2 3 4 0 broker 1 5 6 987654", "broker 1").unwrap();
        assert_eq!((numbered.broker_name, numbered.queue_id, numbered.queue_offset), ("broker 1", 5, 6));
        let seven = Receipt::parse("100 1700000000000 60000 999 2 b 4").unwrap();
        assert_eq!((seven.queue_offset, seven.source, seven.queue_id), (100, Source::RetryV2, 4));
        for bad in
            ["", "1", "1 2 3 4 5 b 0 0", "1 2 3 4 0 b", "x 2 3 4 0 b 0 0", "1 2 3 4 0 b 0 x", "1 2 3 99999999999 0 b 0"]
        {
            assert!(Receipt::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_strings_list_every_offset_in_order() {
        let mut infos = Infos::default();
        infos.push(Source::Topic, 0, 100, [100, 101, 102].into_iter());
        infos.push(Source::RetryV1, 1, 0, [7].into_iter());
        assert_eq!((infos.starts.as_str(), infos.offsets.as_str()), ("0 0 100;1 1 0", "0 0 100,101,102;1 1 7"));
        infos.push_counts(0, [(100, 0), (101, 2)].into_iter(), 0);
        assert_eq!(infos.counts, "0 qo0%101 2;0 0 0");
    }
}
