//! Asks brokers where a topic's messages are, without fetching them.
//!
//! `LOCATE_MESSAGES` is UringMQ's own request. It returns the queue offsets of keys or ids from the key index, and the
//! topic's number of queues. That includes *hidden* queues, which still have messages after `readQueueNums` was
//! lowered. For a broker without that request, such as Apache's, the methods here fall back to ordinary requests.
//!
//! A *dead letter* is a message that a consumer group has given up on. It is stored again in the group's dead-letter
//! topic, and does not name the queue that it came from.
use super::messages::{COPIES_MAX, Message};
use super::{Bound, Broker, Cluster, Failure, Outcome, none_if_code, parse};
use serde_json::json;
use uringmq_proto::body::bulk::Located;
use uringmq_proto::codes::{request, response};
use uringmq_proto::message::prop;

/// Without `LOCATE_MESSAGES`, the search for hidden queues ends after this many unused ones in a row.
const UNUSED_QUEUES_MAX: i32 = 8;

/// Whether an ordinary request should be tried in place of one of UringMQ's own. Access control may refuse an unknown
/// request code; if a right is missing, the ordinary request reports that.
pub(super) fn is_unsupported(failure: &Failure) -> bool {
    matches!(failure.code, Some(response::REQUEST_CODE_NOT_SUPPORTED | response::NO_PERMISSION))
}

/// Returns the ids of the queues from `readable` on that have messages. Fails if the end of a queue cannot be read,
/// because a queue that was taken for empty would be missing from an export without a warning.
fn find_hidden_queues(readable: i32, offset_of: impl Fn(i32, Bound) -> Outcome<i64>) -> Outcome<Vec<i32>> {
    let mut hidden = Vec::new();
    let mut unchecked = readable..readable.saturating_add(UNUSED_QUEUES_MAX);
    while let Some(queue) = unchecked.next() {
        // A static topic refuses the id of a queue that this broker does not have. Any other topic reports offset 0.
        let end = none_if_code(response::NOT_LEADER_FOR_QUEUE, offset_of(queue, Bound::End))?.unwrap_or(0);
        // If the start cannot be read, none of the messages is taken to have expired, which at worst adds a warning.
        if end > 0 && end > offset_of(queue, Bound::First).unwrap_or(0) {
            hidden.push(queue);
            unchecked.end = unchecked.start.saturating_add(UNUSED_QUEUES_MAX);
        }
    }
    Ok(hidden)
}

impl Cluster {
    /// Returns `None` if the broker does not serve `LOCATE_MESSAGES`. With `with_coverage`, the broker also says from
    /// which offset on its index is complete for each queue.
    pub(super) fn locate(
        &self,
        broker: &Broker,
        topic: &str,
        keys: &[&str],
        with_coverage: bool,
    ) -> Outcome<Option<Located>> {
        let body = json!({"keys": keys, "withCoverage": with_coverage}).to_string();
        match self.ok(&broker.address, request::LOCATE_MESSAGES, &[("topic", topic.into())], body.as_bytes()) {
            Err(failure) if is_unsupported(&failure) => Ok(None),
            answer => parse(&answer?).map(Some),
        }
    }

    /// Returns the number of queues that a scan can read, given the topic's `readQueueNums` as `readable`.
    ///
    /// A broker with `LOCATE_MESSAGES` lets a tool pull from hidden queues, so they are included. Any other broker
    /// refuses such a pull. The result is then `readable`, and each hidden queue gets a warning.
    pub fn queues_to_scan(&self, broker: &Broker, topic: &str, readable: i32) -> Outcome<i32> {
        let with_coverage = false;
        if let Some(located) = self.locate(broker, topic, &[], with_coverage)? {
            return Ok(located.queues.max(readable));
        }
        let offset_of = |queue, bound| self.queue_offset(broker, (topic, queue), bound);
        for queue in find_hidden_queues(readable, offset_of)? {
            let name = &broker.name;
            self.warn(format!("queue {queue} of {name} has messages, but is left out; raise readQueueNums to read it"));
        }
        Ok(readable)
    }

    /// For each dead letter, returns the id of the queue of `topic` in which `broker` stored its original. That is
    /// `None` if the broker does not find the original, for example because it has expired.
    ///
    /// A letter has up to two ids that lead to its original:
    ///
    /// - `ORIGIN_MESSAGE_ID` is usually an offset id, which holds the log position of one record. It is exact, but a
    ///   letter may lack it, or it may name a record of a retry topic. So it is tried first.
    /// - The producer's id is kept by every copy, and is in the key index. The topic can have several messages with
    ///   it, and the oldest counts.
    pub(super) fn first_queues(&self, broker: &Broker, topic: &str, letters: &[&Message]) -> Outcome<Vec<Option<i32>>> {
        let producer_ids = Vec::from_iter(letters.iter().map(|letter| letter.id()));
        let mut keys = Vec::new();
        for (letter, producer_id) in letters.iter().zip(&producer_ids) {
            // The response lists its results by position, so an empty key takes the place of a missing id.
            keys.push(letter.property(prop::ORIGIN_MESSAGE_ID).unwrap_or_default());
            keys.push(producer_id.as_str());
        }
        let with_coverage = false;
        let Some(located) = self.locate(broker, topic, &keys, with_coverage)? else {
            return producer_ids.iter().map(|id| self.first_queue_by_query(broker, topic, id)).collect();
        };
        // The places of a key come oldest first.
        let oldest_queue = |key_index: usize| located.places.get(key_index)?.first().map(|(queue, _)| *queue);
        let queue_of = |letter_index: usize| {
            let by_origin_id = oldest_queue(2 * letter_index);
            let by_producer_id = oldest_queue(2 * letter_index + 1);
            by_origin_id.or(by_producer_id)
        };
        Ok((0..letters.len()).map(queue_of).collect())
    }

    /// Fetches the messages with a producer's id by `QUERY_MESSAGE`, and returns the queue of the oldest. That request
    /// searches only the key index, which has no offset ids.
    fn first_queue_by_query(&self, broker: &Broker, topic: &str, producer_id: &str) -> Outcome<Option<i32>> {
        let found = self.find_by_producer_id(broker, topic, producer_id, COPIES_MAX);
        // A user who may not read the topic can still send to it. The caller warns of letters without a queue.
        let oldest_first = none_if_code(response::NO_PERMISSION, found)?.unwrap_or_default();
        Ok(oldest_first.first().map(|oldest| oldest.queue))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a topic with one readable queue and a message in queue 5. Queue 3 fails with this response code, or
    /// gets no response.
    fn search_with_failure(code: Option<i32>) -> Outcome<Vec<i32>> {
        find_hidden_queues(1, |queue, bound| match (queue, bound) {
            (3, _) => Err(Failure { text: "failed".to_owned(), code }),
            (5, Bound::End) => Ok(1),
            _ => Ok(0),
        })
    }

    #[test]
    fn a_queue_whose_end_cannot_be_read_fails_the_search() {
        for code in [None, Some(response::SYSTEM_BUSY)] {
            assert_eq!(search_with_failure(code).unwrap_err().code, code);
        }
    }

    #[test]
    fn a_queue_whose_start_cannot_be_read_counts_as_hidden() {
        let found = find_hidden_queues(1, |queue, bound| match (queue, bound) {
            (5, Bound::End) => Ok(1),
            (5, _) => Err("failed".into()),
            _ => Ok(0),
        });
        assert_eq!(found.unwrap(), [5]);
    }

    #[test]
    fn a_queue_that_a_static_topic_lacks_is_skipped() {
        assert_eq!(search_with_failure(Some(response::NOT_LEADER_FOR_QUEUE)).unwrap(), [5]);
    }
}
