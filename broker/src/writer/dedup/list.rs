//! The body of a record that lists the table's entries for one range of the commit log. Numbers are big-endian.
//!
//! | part                  | fields, with their bytes                                                        |
//! | --------------------- | ------------------------------------------------------------------------------- |
//! | head                  | start (8) and end (8) of the range                                              |
//! | each topic            | length of its name (1), name, offset from which it is checked (8), entries (4)  |
//! | each entry of a topic | name (8), offset (8), steady store time (8), content (4); the oldest first      |
//!
//! Recalls are listed as a topic with an empty name.
use super::index::Entry;
use super::stamp::Name;
use std::ops::Range;
use uringmq_proto::types::TopicId;

pub(super) const LISTED_BYTES: usize = 28;
/// Without the topic's name.
pub(super) const SECTION_HEAD_BYTES: usize = 13;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct List<'a> {
    pub range: Range<u64>,
    pub sections: Vec<Section<'a>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Section<'a> {
    pub topic: &'a str,
    pub since: u64,
    /// Topic ids are not stored, so decoded entries have the default one.
    pub entries: Vec<Entry>,
}

impl<'a> List<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = [self.range.start, self.range.end].map(u64::to_be_bytes).concat();
        for Section { topic, since, entries } in &self.sections {
            out.reserve(SECTION_HEAD_BYTES + topic.len() + entries.len() * LISTED_BYTES);
            out.push(topic.len() as u8);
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

fn number(body: &mut &[u8], bytes: usize) -> Option<u64> {
    Some(body.split_off(..bytes)?.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}
