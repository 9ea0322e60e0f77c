//! How the state log's entries lie in records. This is a stored format.
//!
//! The bodies of the records form a stream of lines, each an entry in JSON. Short lines share a record, and a long one
//! spans several.
use serde::Serialize;
use std::collections::VecDeque;
use uringmq_proto::fastjson;
use uringmq_proto::record::Record;

/// The value of `prepared_transaction_offset` in every genuine state log record. A client of an Apache master could
/// send to the state log's topic, but cannot set this field.
pub const AUTHENTIC_MARK: i64 = i64::MIN;
/// The properties of a record that announces a change of users or policies. Their secrets stay out of the log, so a
/// slave fetches them from its master before it stores such a record.
pub const USERS_CHANGED: &str = "USERS_CHANGED\u{1}true\u{2}";
/// The message flag of a record whose body continues a line from the previous record.
const CONTINUES: i32 = 1;
const BODY_BYTES_MAX: usize = 48 << 10;

/// Encoded entries that wait to be written.
#[derive(Default)]
pub struct Lines {
    lines: VecDeque<Vec<u8>>,
    /// How many bytes of the first line are already written.
    written: usize,
    announces_users: bool,
}

/// The fields of the next record to write.
pub struct NextRecord {
    pub flag: i32,
    pub properties: &'static str,
    /// Whole lines, or a part of one that is too long.
    pub body: Vec<u8>,
}

impl Lines {
    pub fn push(&mut self, entry: &impl Serialize) {
        let mut line = fastjson::to_vec_strict(entry);
        line.push(b'\n');
        self.lines.push_back(line);
    }

    pub fn append(&mut self, mut other: Lines) {
        self.lines.append(&mut other.lines);
    }

    /// Gives the next record the properties [`USERS_CHANGED`].
    pub fn announce_users(&mut self) {
        self.announces_users = true;
    }

    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns `None` once all lines are written.
    pub fn next_record(&self, segment_bytes: u64) -> Option<NextRecord> {
        let limit = BODY_BYTES_MAX.min(segment_bytes as usize / 2);
        let first = &self.lines.front()?[self.written..];
        let mut body = first[..first.len().min(limit)].to_vec();
        let continues = self.written > 0;
        // A reader that lacks the start of a line drops the whole record, so no other line may follow its end.
        if !continues {
            for line in self.lines.iter().skip(1) {
                if body.len() + line.len() > limit {
                    break;
                }
                body.extend_from_slice(line);
            }
        }
        let flag = if continues { CONTINUES } else { 0 };
        let properties = if self.announces_users { USERS_CHANGED } else { "" };
        Some(NextRecord { flag, properties, body })
    }

    /// Consumes the bytes of `stored`, which came from [`Lines::next_record`].
    pub fn advance(&mut self, stored: &NextRecord) {
        self.announces_users = false;
        self.written += stored.body.len();
        while let Some(first) = self.lines.front()
            && first.len() <= self.written
        {
            self.written -= first.len();
            self.lines.pop_front();
        }
    }
}

/// Reassembles lines from the bodies of consecutive records.
#[derive(Default)]
pub struct Assembler {
    partial: Vec<u8>,
}

impl Assembler {
    pub fn is_inside_line(&self) -> bool {
        !self.partial.is_empty()
    }

    /// Returns the lines that `record` completes. A line whose start or end is missing is dropped: its master stopped
    /// while writing it.
    pub fn whole_lines(&mut self, record: &Record<'_>) -> Vec<u8> {
        if record.prepared_transaction_offset != AUTHENTIC_MARK {
            return Vec::new();
        }
        if record.flag != CONTINUES {
            self.partial.clear();
        } else if self.partial.is_empty() {
            return Vec::new();
        }
        self.partial.extend_from_slice(record.body);
        if record.body.ends_with(b"\n") { std::mem::take(&mut self.partial) } else { Vec::new() }
    }
}

/// What a search can tell about a record without decoding its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Landmark {
    /// Only a master with slaves writes such a record, and it begins each snapshot with one.
    ForSlaves,
    SnapshotBegins,
    SnapshotEnds,
}

/// The landmarks of `record`, in the order of writing.
pub fn landmarks(record: &Record<'_>) -> Vec<Landmark> {
    let mut found = Vec::new();
    if record.prepared_transaction_offset != AUTHENTIC_MARK || record.flag == CONTINUES {
        return found;
    }
    if record.properties.starts_with(USERS_CHANGED) {
        found.push(Landmark::ForSlaves);
    }
    for line in record.body.split(|byte| *byte == b'\n') {
        if line == br#""snapshotEnds""# {
            found.push(Landmark::SnapshotEnds);
        } else if line.starts_with(br#"{"snapshotBegins""#) {
            found.push(Landmark::SnapshotBegins);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::new_record;
    use uringmq_proto::record::{self, Found, NewRecord};

    /// Allows bodies of 100 bytes.
    const SEGMENT_BYTES: u64 = 200;

    fn lines_of(entries: &[&str]) -> Lines {
        let mut lines = Lines::default();
        for entry in entries {
            lines.push(entry);
        }
        lines
    }

    fn write(mut lines: Lines) -> Vec<NextRecord> {
        let mut records = Vec::new();
        while let Some(next) = lines.next_record(SEGMENT_BYTES) {
            lines.advance(&next);
            records.push(next);
        }
        records
    }

    fn with_stored<T>(next: &NextRecord, mark: i64, read: impl FnOnce(&Record<'_>) -> T) -> T {
        let plain = new_record("T", next.properties, &next.body);
        let mut bytes = Vec::new();
        record::encode(&mut bytes, &NewRecord { flag: next.flag, prepared_transaction_offset: mark, ..plain }).unwrap();
        let Ok(Found::Record(stored)) = record::parse(&bytes, false) else { panic!("no record") };
        read(&stored)
    }

    fn read<'a>(records: impl IntoIterator<Item = &'a NextRecord>, mark: i64) -> Vec<String> {
        let mut assembler = Assembler::default();
        let mut text = Vec::new();
        for next in records {
            text.extend(with_stored(next, mark, |stored| assembler.whole_lines(stored)));
        }
        text.split_inclusive(|byte| *byte == b'\n').map(|line| serde_json::from_slice(line).unwrap()).collect()
    }

    #[test]
    fn short_entries_share_a_record_and_a_long_one_spans_several() {
        let all = ["a", "b\nc", &"x".repeat(250), "d"];
        let records = write(lines_of(&all));
        assert_eq!(records[0].body, b"\"a\"\n\"b\\nc\"\n");
        assert_eq!(Vec::from_iter(records.iter().map(|next| next.body.len())), [11, 100, 100, 53, 4]);
        assert_eq!(Vec::from_iter(records.iter().map(|next| next.flag)), [0, 0, 1, 1, 0]);
        assert_eq!(read(&records, i64::MIN), all);
    }

    #[test]
    fn a_line_without_its_start_or_end_hides_no_other() {
        let all = write(lines_of(&["a", &"x".repeat(250), "b"]));
        assert_eq!(read(&all[2..], AUTHENTIC_MARK), ["b"]);
        let of_next_master = write(lines_of(&["c"]));
        assert_eq!(read(all[..3].iter().chain(&of_next_master), AUTHENTIC_MARK), ["a", "c"]);
    }

    #[test]
    fn a_record_that_a_client_sent_has_no_lines() {
        assert!(read(&write(lines_of(&["a"])), 0).is_empty());
    }

    #[test]
    fn only_the_first_record_announces_the_users() {
        let mut lines = lines_of(&[&"x".repeat(150)]);
        lines.announce_users();
        let properties = Vec::from_iter(write(lines).iter().map(|next| next.properties));
        assert_eq!(properties, ["USERS_CHANGED\u{1}true\u{2}", ""]);
    }

    #[test]
    fn landmarks_are_only_at_the_starts_of_genuine_lines() {
        use Landmark::{ForSlaves, SnapshotBegins, SnapshotEnds};
        let snapshot = "{\"snapshotBegins\":{}}\n\"barrier\"\n\"snapshotEnds\"\n";
        for (mark, flag, properties, body, expected) in [
            (AUTHENTIC_MARK, 0, USERS_CHANGED, snapshot, vec![ForSlaves, SnapshotBegins, SnapshotEnds]),
            (AUTHENTIC_MARK, 0, "", snapshot, vec![SnapshotBegins, SnapshotEnds]),
            (AUTHENTIC_MARK, 0, "", "{\"topicsDeleted\":[[\"snapshotEnds\"],7]}\n", vec![]),
            (AUTHENTIC_MARK, CONTINUES, "", snapshot, vec![]),
            (0, 0, USERS_CHANGED, snapshot, vec![]),
        ] {
            let next = NextRecord { flag, properties, body: body.into() };
            assert_eq!(with_stored(&next, mark, landmarks), expected, "{mark} {flag} {body}");
        }
    }
}
