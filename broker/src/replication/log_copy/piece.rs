//! Splits the log bytes that a slave receives into pieces of whole records. Each record is read once, on arrival, while
//! it is still in the CPU cache; that pass validates it and produces its entries. Used by [`super::slave`]; does no
//! socket or disk I/O.
//!
//! A *blank* is the record that fills the rest of a segment. A slave's segments must end where its master's do, so a
//! blank that ends anywhere else, or a record that leaves no room for one, shows a different segment size.
use crate::replication::state::state_log;
use std::collections::BTreeMap;
use std::mem;
use uringmq_broker_shard::committed::Entry;
use uringmq_broker_shard::dispatch::{LiteStartOffsets, entry_of, predates_recreation};
use uringmq_broker_shard::writer::copy::Piece;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::{PhyOffset, TopicId};
use uringmq_proto::{names, record};
use uringmq_store::StoreError;
use uringmq_store::derived::dispatch::{self, Dispatch};

/// The topic changes that a slave must make before it can build queue entries for received records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Needs {
    /// Topics to register locally, each with its minimum queue count and its consume queue type.
    pub topics: BTreeMap<String, (u32, QueueType)>,
    /// The lite topics among `topics` that the master has recreated, each with the commit log offset of its first
    /// message after the latest recreation.
    pub lives: LiteStartOffsets,
}

impl Needs {
    fn add(&mut self, d: &Dispatch<'_>, known: Option<Known>) {
        // A lite topic's offsets begin at 0 each time it is created. So if it exists here already, it was recreated.
        let begins_lite_topic = d.queue_offset == 0 && names::lite_parts(d.topic).is_some();
        let has_usable_id = known.is_some_and(|known| known.stays) && !begins_lite_topic;
        if !d.queued || has_usable_id {
            return;
        }
        if begins_lite_topic && (known.is_some() || self.topics.contains_key(d.topic)) {
            self.lives.insert(d.topic.into(), d.phy);
        }
        let (queues, form) = self.topics.entry(d.topic.to_owned()).or_default();
        *queues = (*queues).max(d.queue.saturating_add(1));
        // Until the master's topic configuration arrives, only an inner batch reveals that the topic uses batch queues.
        if d.count.is_some() {
            *form = QueueType::Batch;
        }
    }
}

/// A topic that this broker has.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    pub id: TopicId,
    /// Whether `id` is safe from expiry, so that queue entries can be built with it. False for a lite topic that may be
    /// expiring right now. Such a topic must be registered again first, or its new entries could be deleted with it.
    pub stays: bool,
}

/// The topic lookup and the settings needed to validate received records and build their entries.
pub(crate) struct Rules<'a> {
    pub topic: &'a dyn Fn(&str) -> Option<Known>,
    pub delay_levels_ms: &'a [u64],
    pub light_queues: bool,
    pub segment_bytes: u64,
    /// `None` on the first check of some records, which collects the topic changes that they need. On the second check,
    /// holds those changes, which the caller has applied. A record then gets no queue entry if its topic is still
    /// unknown, or was recreated later in the log.
    pub met: Option<&'a Needs>,
}

/// Log bytes received but not yet passed to the writer. They start at a record boundary and may end inside a record.
#[derive(Default)]
pub(crate) struct Received {
    pub bytes: Vec<u8>,
    /// The length of the prefix of `bytes` that holds complete, validated records.
    whole: usize,
    entries: Vec<Entry>,
    hashes: Vec<u32>,
    /// Whether a validated record announces a change of users or policies.
    pub(super) names_users: bool,
}

impl Received {
    pub(crate) fn has_piece(&self) -> bool {
        self.whole > 0
    }

    /// Validates the newly completed records. `end` is the log offset where the received bytes end. If the result lists
    /// topics, no record was accepted: the caller must register them and check again. Fails with `Corrupt` if the bytes
    /// are not a valid log.
    pub(crate) fn check(&mut self, end: u64, rules: &Rules<'_>) -> Result<Needs, StoreError> {
        let fresh = &self.bytes[self.whole..];
        let from = end - fresh.len() as u64;
        let (entries, hashes) = (&mut self.entries, &mut self.hashes);
        let (entries_before, hashes_before) = (entries.len(), hashes.len());
        let mut needs = Needs::default();
        let mut fit = SegmentFit { segment_bytes: rules.segment_bytes, records_end: from, first_misfit: None };
        let check_crc = true;
        let walked = dispatch::walk(fresh, PhyOffset(from), rules.delay_levels_ms, check_crc, |d| {
            fit.add_record(d.phy.0, u64::from(d.bytes));
            self.names_users |= state_log::names_users(&d);
            let hash_from = hashes.len();
            record::index_key_hashes(d.topic, d.properties, d.sys_flag, |hash| hashes.push(hash));
            let mut enter = |d: Dispatch<'_>, hash_count: usize| {
                let topic = (rules.topic)(d.topic);
                match rules.met {
                    None => needs.add(&d, topic),
                    Some(met) if predates_recreation(&met.lives, d.topic, d.phy) => return,
                    Some(_) => {}
                }
                entries.extend(topic.map(|topic| entry_of(&d, topic.id, hash_from as u32, hash_count as u16)));
            };
            enter(d, hashes.len() - hash_from);
            if rules.light_queues {
                dispatch::for_each_light_queue(&d, |d| enter(d, 0));
            }
        });
        let whole_to = walked.and_then(|walked_to| {
            let to = fit.whole_end(walked_to.0, end)?;
            // Otherwise the slave would wait for the rest of a record that has already ended.
            if record::has_wrong_size(&fresh[(to - from) as usize..]) {
                return Err(StoreError::Corrupt { at: PhyOffset(to), what: WRONG_SIZE });
            }
            Ok(to)
        });
        match whole_to {
            Ok(to) if needs.topics.is_empty() => self.whole += (to - from) as usize,
            // Nothing is accepted, so take back what this walk has added.
            _ => {
                entries.truncate(entries_before);
                hashes.truncate(hashes_before);
            }
        }
        whole_to.map(|_| needs)
    }

    /// Removes and returns the validated records; `end` is as for [`Received::check`]. A mostly full buffer moves into
    /// the result, and `spare` supplies its replacement. Otherwise the bytes are copied: the tail cache will keep the
    /// buffer, and does not count unused capacity against its memory budget.
    pub(crate) fn take(&mut self, end: u64, spare: impl FnOnce() -> Vec<u8>) -> Piece {
        let at = PhyOffset(end - self.bytes.len() as u64);
        let whole = mem::take(&mut self.whole);
        let bytes = if whole < self.bytes.capacity() / 4 * 3 {
            self.bytes.drain(..whole).as_slice().to_vec()
        } else {
            let mut full = mem::replace(&mut self.bytes, spare());
            self.bytes.extend_from_slice(full.drain(whole..).as_slice());
            full
        };
        let (entries, hashes) = (self.entries.split_off(0), self.hashes.split_off(0));
        Piece { at, bytes, entries, hashes }
    }
}

/// Checks that the records and blanks of one walk fit this broker's segments.
struct SegmentFit {
    segment_bytes: u64,
    /// The end of the last whole record so far. The walk skips blanks, so a gap after this offset is one.
    records_end: u64,
    /// The offset of the first record or blank that does not fit.
    first_misfit: Option<u64>,
}

impl SegmentFit {
    fn add_record(&mut self, at: u64, bytes: u64) {
        if self.has_stray_blank_before(at) || bytes + BLANK_BYTES > self.rest_of_segment(at) {
            self.first_misfit.get_or_insert(self.records_end);
        }
        self.records_end = at + bytes;
    }

    /// Returns the end of the complete records and blanks. Fails with `Corrupt` if anything does not fit.
    fn whole_end(&self, walked_to: u64, received_end: u64) -> Result<u64, StoreError> {
        let misfit = |at: u64| StoreError::Corrupt { at: PhyOffset(at), what: BEYOND_SEGMENT };
        if let Some(at) = self.first_misfit {
            return Err(misfit(at));
        }
        if self.has_stray_blank_before(walked_to) {
            return Err(misfit(self.records_end));
        }
        // An end-of-segment blank is complete only once all its padding has arrived.
        let whole_end = if walked_to <= received_end { walked_to } else { self.records_end };
        // A record that is still incomplete although the rest of the segment has arrived does not fit either.
        if received_end - whole_end >= self.rest_of_segment(whole_end) {
            return Err(misfit(whole_end));
        }
        Ok(whole_end)
    }

    /// Whether a blank follows the last record, and ends at `at` although no segment does.
    fn has_stray_blank_before(&self, at: u64) -> bool {
        at > self.records_end && !at.is_multiple_of(self.segment_bytes)
    }

    fn rest_of_segment(&self, at: u64) -> u64 {
        self.segment_bytes - at % self.segment_bytes
    }
}

/// The space that must remain in a segment after a record, for the end-of-segment blank.
const BLANK_BYTES: u64 = record::BLANK_BYTES_MIN as u64;
const WRONG_SIZE: &str = "size is not the sum of its parts";
const BEYOND_SEGMENT: &str =
    "record does not fit this broker's segments: mappedFileSizeCommitLog must match the master's";

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::testing;

    const SEGMENT_BYTES: usize = 256;
    const RULES: Rules<'static> = Rules {
        topic: &|name| (name == "t").then_some(Known { id: TopicId(7), stays: true }),
        delay_levels_ms: &[],
        light_queues: false,
        segment_bytes: SEGMENT_BYTES as u64,
        met: None,
    };

    /// Builds a log of 100-byte records with one key each. Two records and a blank fill a segment.
    fn log(topics: &[&str]) -> Vec<u8> {
        let mut log = Vec::new();
        for (n, topic) in topics.iter().enumerate() {
            let mut stored = testing::record(topic, &format!("KEYS\u{1}{n}\u{2}"));
            let rest = SEGMENT_BYTES - log.len() % SEGMENT_BYTES;
            if rest < stored.len() {
                log.extend([rest as u32, record::MAGIC_BLANK].map(u32::to_be_bytes).concat());
                log.resize(log.len().next_multiple_of(SEGMENT_BYTES), 0);
            }
            record::patch(&mut stored, n as u64, log.len() as u64, 1);
            log.extend(stored);
        }
        log
    }

    fn received(bytes: Vec<u8>) -> Received {
        Received { bytes, ..Received::default() }
    }

    #[test]
    fn a_log_split_anywhere_gives_pieces_of_whole_records() {
        let log = log(&["t"; 3]);
        for cut in 1..=log.len() {
            let (mut received, mut end) = (Received::default(), 0);
            let (mut copy, mut found) = (Vec::new(), Vec::new());
            for bytes in log.chunks(cut) {
                received.bytes.extend_from_slice(bytes);
                end += bytes.len() as u64;
                assert!(received.check(end, &RULES).unwrap().topics.is_empty());
                let piece = received.take(end, Vec::new);
                assert_eq!(piece.at.0, copy.len() as u64);
                copy.extend(piece.bytes);
                let last_end = [0, 100, 200, 256, 356].into_iter().rfind(|at| *at <= end);
                assert_eq!(Some(copy.len() as u64), last_end, "cut {cut}");
                found.extend(piece.entries.iter().map(|e| (e.phy.0, piece.hashes[e.hash_from as usize])));
            }
            assert_eq!(copy, log);
            assert_eq!(found, [(0, "0"), (100, "1"), (256, "2")].map(|(at, key)| (at, record::index_hash("t", key))));
        }
    }

    #[test]
    fn records_wait_for_their_topic_and_get_one_entry() {
        let mut received = received(log(&["t", "u"]));
        let needs = received.check(200, &RULES).unwrap();
        assert_eq!(needs.topics, BTreeMap::from([("u".to_owned(), (1, QueueType::Plain))]));
        assert!(!received.has_piece());
        assert!(received.check(200, &Rules { met: Some(&needs), ..RULES }).unwrap().topics.is_empty());
        let piece = received.take(200, Vec::new);
        assert_eq!((piece.bytes.len(), piece.entries.len()), (200, 1));
    }

    #[test]
    fn offset_0_recreates_a_lite_topic_even_while_it_may_be_expiring() {
        const QUEUE: &str = "%LMQ%$P$a";
        for (stays, ends) in [(Some(true), true), (Some(false), true), (None, false)] {
            let topic = |_: &str| stays.map(|stays| Known { id: TopicId(7), stays });
            let needs = received(log(&[QUEUE])).check(108, &Rules { topic: &topic, ..RULES }).unwrap();
            assert_eq!((needs.topics.contains_key(QUEUE), needs.lives.contains_key(QUEUE)), (true, ends));
        }
    }

    #[test]
    fn the_log_of_a_master_with_another_segment_size_is_refused_however_it_arrives() {
        let log = log(&["t"; 3]);
        for (segment_bytes, first_misfit) in [(128, 100), (204, 100), (512, 200)] {
            for cut in 1..=log.len() {
                let (mut received, mut end) = (Received::default(), 0);
                let refused = log.chunks(cut).find_map(|bytes| {
                    received.bytes.extend_from_slice(bytes);
                    end += bytes.len() as u64;
                    received.check(end, &Rules { segment_bytes, ..RULES }).err()
                });
                let Some(StoreError::Corrupt { at, what }) = refused else { panic!("{segment_bytes}, cut {cut}") };
                assert_eq!((at.0, what), (first_misfit, BEYOND_SEGMENT), "{segment_bytes}, cut {cut}");
            }
        }
    }

    #[test]
    fn a_size_that_leads_past_the_end_of_the_log_is_refused_at_once() {
        let mut received = received(log(&["t"]));
        received.bytes[3] ^= 1;
        assert!(matches!(received.check(100, &RULES), Err(StoreError::Corrupt { what: WRONG_SIZE, .. })));
    }

    #[test]
    fn corrupt_records_are_refused() {
        for (byte, wrong) in [(188, "body CRC"), (101, BEYOND_SEGMENT)] {
            let mut received = received(log(&["t"; 3]));
            received.bytes[byte] ^= 1;
            let refused = received.check(356, &RULES);
            assert!(matches!(refused, Err(StoreError::Corrupt { at: PhyOffset(100), what }) if what == wrong));
            assert!(!received.has_piece());
        }
    }
}
