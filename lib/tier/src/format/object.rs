//! The names of the objects that the manifest refers to, and the assembly of an object from sections.
use super::chunks::Chunks;
use super::section::{self, Section};
use object_store::PutPayload;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Kind {
    Pack,
    Summary,
    Keys,
    Snapshot,
    Compacted,
}

impl Kind {
    pub(crate) const ALL: [Kind; 5] = [Kind::Pack, Kind::Summary, Kind::Keys, Kind::Snapshot, Kind::Compacted];

    pub(crate) fn folder(self) -> &'static str {
        match self {
            Kind::Pack => "pack",
            Kind::Summary => "summary",
            Kind::Keys => "keys",
            Kind::Snapshot => "snapshot",
            Kind::Compacted => "compacted",
        }
    }
}

/// Identifies an object. No two uploads have the same `claim` and `serial`, so an object's contents never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ObjectId {
    pub kind: Kind,
    /// The commit log offset at which the object's round or span begins, or at which its snapshot was taken.
    pub log_offset: u64,
    /// The number of the commit with which the writer claimed the tier.
    pub claim: u64,
    pub serial: u64,
}

impl ObjectId {
    pub(crate) fn name(&self) -> String {
        format!("{}/{:020}-{}-{}", self.kind.folder(), self.log_offset, self.claim, self.serial)
    }

    /// Parses a name in the folder of `kind`.
    pub(crate) fn parse(kind: Kind, name: &str) -> Option<Self> {
        let numbers: Vec<u64> = name.split('-').map(|part| part.parse().ok()).collect::<Option<_>>()?;
        let [log_offset, claim, serial] = numbers.try_into().ok()?;
        Some(ObjectId { kind, log_offset, claim, serial })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObjectRef {
    pub id: ObjectId,
    pub root: Section,
}

impl ObjectRef {
    pub(crate) fn bytes(&self) -> u64 {
        self.root.range().end
    }
}

/// Allocates the object ids of the writer that claimed the tier in the commit numbered `claim`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Namer {
    pub claim: u64,
    pub serial: u64,
}

impl Namer {
    pub(crate) fn next(&mut self, kind: Kind, log_offset: u64) -> ObjectId {
        self.serial += 1;
        ObjectId { kind, log_offset, claim: self.claim, serial: self.serial }
    }

    /// Whether `id` has already been allocated, under this claim or an earlier one.
    pub(crate) fn has_named(&self, id: &ObjectId) -> bool {
        Namer { claim: id.claim, serial: id.serial } <= *self
    }
}

/// An object that is ready for upload.
pub(crate) struct Built {
    pub object: ObjectRef,
    pub payload: PutPayload,
}

/// Builds objects one after the other, and reuses the memory of those that were dropped.
#[derive(Default)]
pub(crate) struct ObjectWriter {
    chunks: Chunks,
    bytes: u64,
    scratch: Vec<u8>,
}

impl ObjectWriter {
    pub(crate) fn push(&mut self, raw: &[u8]) -> Section {
        let stored = section::seal(raw, &mut self.scratch);
        let section = Section { at: self.bytes, bytes: stored.len() as u32, raw_bytes: raw.len() as u32 };
        self.bytes += stored.len() as u64;
        self.chunks.append(&stored);
        section
    }

    pub(crate) fn finish(&mut self, id: ObjectId, root: &[u8]) -> Built {
        let root = self.push(root);
        self.bytes = 0;
        Built { object: ObjectRef { id, root }, payload: PutPayload::from_iter(self.chunks.take()) }
    }
}
