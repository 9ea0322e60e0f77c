//! A summary is the object that is written when a span of upload rounds is closed. It lists the span's packs, and has
//! the row of every queue that had unexpired messages at that point. A binary search over summaries therefore finds any
//! queue offset or store time. The manifest holds only a reference to each summary.
use super::object::{ObjectId, ObjectRef};
use super::pack::{Class, PackRef};
use super::row::{PackSet, QueueId, Row, SPAN_PACKS_MAX};
use super::section::{self, Decode, Section};
use crate::error::Malformed;
use serde::{Deserialize, Serialize};

pub(crate) const PAGE_ROWS: usize = 256;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub packs: Vec<PackRef>,
    /// The first queue and the section of each page of rows.
    pub pages: Vec<(QueueId, Section)>,
    pub keys: Vec<KeyPart>,
}

/// One part of a span's key index: an object whose root section maps the key hashes from `first_key` to `last_key` to
/// the span's packs of one retention class.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct KeyPart {
    pub class: Class,
    pub first_key: u32,
    pub last_key: u32,
    pub object: ObjectRef,
}

impl Summary {
    pub(crate) fn page_of(&self, queue: &QueueId) -> Option<Section> {
        let index = self.pages.partition_point(|(first, _)| first <= queue).checked_sub(1)?;
        Some(self.pages[index].1)
    }

    /// The key tables that are needed while the packs in `live` exist.
    pub(crate) fn live_keys(&self, live: PackSet) -> impl Iterator<Item = &KeyPart> {
        self.keys.iter().filter(move |part| live.select(&self.packs).any(|pack| pack.class == part.class))
    }

    /// The packs in `live`, and their key tables.
    pub(crate) fn objects(&self, live: PackSet) -> impl Iterator<Item = ObjectRef> {
        live.select(&self.packs).map(|pack| pack.object).chain(self.live_keys(live).map(|part| part.object))
    }

    pub(crate) fn has(&self, live: PackSet, id: &ObjectId) -> bool {
        self.objects(live).any(|object| object.id == *id)
    }
}

impl Decode for Summary {
    fn decode(raw: Vec<u8>) -> Result<Self, Malformed> {
        let summary: Summary = section::parse(&raw)?;
        (summary.packs.len() <= SPAN_PACKS_MAX).then_some(summary).ok_or(Malformed("a summary has too many packs"))
    }
}

/// One section of a summary, with up to [`PAGE_ROWS`] rows sorted by queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct RowPage(pub Vec<(QueueId, Row)>);

impl RowPage {
    pub(crate) fn get(&self, queue: &QueueId) -> Option<Row> {
        self.0.binary_search_by(|(id, _)| id.cmp(queue)).ok().map(|index| self.0[index].1)
    }
}

impl Decode for RowPage {
    fn decode(raw: Vec<u8>) -> Result<Self, Malformed> {
        section::parse(&raw)
    }
}
