//! Encodes a *list*: the entries that the table of recent messages has for one range of the commit log. A master stores
//! each list as the body of a record, and a start fills the table from them instead of scanning those ranges
//! (`delivery/dedup/`). Numbers are big-endian.
//!
//! | Part | Fields, with their bytes |
//! | --- | --- |
//! | Head | `range.start` (8), `range.end` (8) |
//! | Each [`Section`] | length of `topic` (1), `topic`, `since` (8), number of entries (4) |
//! | Each [`Entry`] of a section, oldest first | `name` (8), `phy` (8), `stored_ms` (8), `content` (4) |
//!
//! An entry stands for the message at the log offset `phy`, stored at the steady time `stored_ms`. Its `name` is a hash
//! of what identifies the message: its key, or its sender and id. Its `content` is a hash of what a resend must repeat.
//!
//! The body has no version. The record's `LIST_MARK` (`delivery/dedup/mod.rs`) names the format instead, so a new
//! format needs a new mark. A start ignores a list with another mark, and scans its range.
use super::index::Entry;
use super::stamp::Name;
use std::ops::Range;
use uringmq_proto::types::TopicId;

/// The encoded size of an entry.
pub(super) const LISTED_BYTES: usize = 28;
/// The encoded size of a section, without its topic's name and its entries.
pub(super) const SECTION_HEAD_BYTES: usize = 13;

#[derive(Debug, PartialEq, Eq)]
pub struct List<'a> {
    /// The commit log offsets that the list covers.
    pub range: Range<u64>,
    pub sections: Vec<Section<'a>>,
}

/// The entries of one topic.
#[derive(Debug, PartialEq, Eq)]
pub struct Section<'a> {
    /// Empty for the section of *recalls*, the records that cancel timers of any topic. They have entries too, because
    /// a timer that is sent again after its recall is no duplicate.
    pub topic: &'a str,
    /// The commit log offset from which the topic's sends have been checked. Earlier entries are void, in every list.
    pub since: u64,
    /// Topic ids are not stored, so decoded entries have the default one.
    pub entries: Vec<Entry>,
}

impl<'a> List<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = [self.range.start, self.range.end].map(u64::to_be_bytes).concat();
        for Section { topic, since, entries } in &self.sections {
            out.reserve(SECTION_HEAD_BYTES + topic.len() + entries.len() * LISTED_BYTES);
            out.push(topic.len() as u8); // no topic is longer than `names::TOPIC_BYTES_MAX`, which is 255
            out.extend(topic.as_bytes());
            out.extend(since.to_be_bytes());
            out.extend((entries.len() as u32).to_be_bytes());
            for entry in entries {
                out.extend([entry.name.0, entry.phy, entry.stored_ms as u64].map(u64::to_be_bytes).as_flattened());
                out.extend(entry.content.to_be_bytes());
            }
        }
        out
    }

    /// Returns `None` if the body ends within a part, or a topic's name is not UTF-8.
    pub fn decode(mut body: &'a [u8]) -> Option<Self> {
        let range = number(&mut body, 8)?..number(&mut body, 8)?;
        let mut sections = Vec::new();
        while let Some(length) = number(&mut body, 1) {
            let topic = std::str::from_utf8(body.split_off(..length as usize)?).ok()?;
            let since = number(&mut body, 8)?;
            let count = number(&mut body, 4)? as usize;
            let entries = body.split_off(..count * LISTED_BYTES)?.as_chunks().0.iter().map(entry).collect();
            sections.push(Section { topic, since, entries });
        }
        Some(List { range, sections })
    }
}

fn entry(bytes: &[u8; LISTED_BYTES]) -> Entry {
    let (words, content) = bytes.as_chunks();
    Entry {
        topic: TopicId::default(),
        name: Name(u64::from_be_bytes(words[0])),
        phy: u64::from_be_bytes(words[1]),
        stored_ms: i64::from_be_bytes(words[2]),
        content: u32::from_be_bytes(content.as_chunks().0[0]),
    }
}

/// Removes a number of this many bytes from the front of `body`.
fn number(body: &mut &[u8], bytes: usize) -> Option<u64> {
    Some(body.split_off(..bytes)?.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}
