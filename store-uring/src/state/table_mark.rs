//! The checksum file (*mark*) of a state table, which records what this store last saved. At startup it distinguishes a
//! table that was corrupted on disk (and now parses as different data, or not at all) from one written by the Apache
//! broker or edited by hand.
//!
//! `<table>.sum` is one line of [`LINE_BYTES`] bytes, overwritten in place. It is smaller than a sector, so the write
//! is atomic:
//!
//! | at  | bytes | field |
//! | 0   | 8     | CRC32 of the table, hexadecimal |
//! | 9   | 20    | its length; 0 = no table |
//! | 30  | 20    | its modification time, ms |
//! | 51  | 50    | the same three fields for the previous table |
//! | 102 | 8     | CRC32 of the preceding 102 bytes |
//! | 110 | 1     | line feed |
//!
//! The mark is synced before the new table is renamed into place, so the table is always one of the two it describes.
//! It is tied to the table file by length and modification time, not to the checkpoint, which is written far more
//! often. Once another program has replaced the file, the mark no longer applies.
use crate::io::{Access, File, Io, Metadata, Open, is_unreadable};
use crate::state::beside;
use crate::state::checkpoint::write_in_place;
use crate::{StoreError, file_failed};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const LINE_BYTES: usize = 111;
const SUMMED_BYTES: usize = 102;
const ENDING: &str = ".sum";

/// The fingerprint of one version of a table file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub crc: u32,
    pub bytes: u64,
    pub modified_ms: i64,
}

impl Content {
    pub(crate) fn of(text: &[u8], modified_ms: i64) -> Self {
        Content { crc: crc32fast::hash(text), bytes: text.len() as u64, modified_ms }
    }
    pub(crate) fn has(&self, text: &[u8]) -> bool {
        self.bytes > 0 && self.bytes == text.len() as u64 && self.crc == crc32fast::hash(text)
    }
    fn is_of(&self, meta: &Metadata) -> bool {
        self.bytes > 0 && self.bytes == meta.bytes && self.modified_ms == meta.modified_ms
    }
    fn encode(&self) -> String {
        format!("{:08x} {:020} {:020}", self.crc, self.bytes, self.modified_ms.max(0))
    }
    fn decode(fields: &mut std::str::SplitAsciiWhitespace<'_>) -> Option<Self> {
        Some(Content {
            crc: u32::from_str_radix(fields.next()?, 16).ok()?,
            bytes: fields.next()?.parse().ok()?,
            modified_ms: fields.next()?.parse().ok()?,
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TableChecksums {
    pub now: Content,
    pub before: Content,
}

/// The result of checking a table file against its checksum file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The contents match a saved version, or there is no checksum file.
    Fine,
    /// The contents differ because another program rewrote the file.
    Foreign,
    /// The contents differ although size and modification time are unchanged, which indicates corruption.
    Corrupt,
}

fn path_of(table: &Path) -> PathBuf {
    beside(table, ENDING)
}

impl TableChecksums {
    fn encode(&self) -> String {
        let fields = format!("{} {} ", self.now.encode(), self.before.encode());
        assert_eq!(fields.len(), SUMMED_BYTES, "fields of a fixed width");
        format!("{fields}{:08x}\n", crc32fast::hash(fields.as_bytes()))
    }

    fn decode(line: &[u8]) -> Option<Self> {
        let line = line.get(..LINE_BYTES)?;
        let (fields, sum) = line.split_at(SUMMED_BYTES);
        let sum = std::str::from_utf8(sum).ok()?.trim_end();
        if u32::from_str_radix(sum, 16).ok()? != crc32fast::hash(fields) {
            return None;
        }
        let mut fields = std::str::from_utf8(fields).ok()?.split_ascii_whitespace();
        Some(TableChecksums { now: Content::decode(&mut fields)?, before: Content::decode(&mut fields)? })
    }

    /// Reads the checksum file of `table`. Returns `None` if it is missing or corrupt.
    pub(crate) async fn read<I: Io>(io: &I, table: &Path) -> Result<Option<Self>, StoreError> {
        let path = path_of(table);
        let file = match io.open(&path, Open { access: Access::Read, direct: false }).await {
            Ok(file) => file,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(file_failed("open", &path, e)),
        };
        let sums = match file.read_at(0, LINE_BYTES).await {
            Ok(line) => TableChecksums::decode(line.as_ref()),
            Err(e) if is_unreadable(&e) => None,
            Err(e) => return Err(file_failed("read", &path, e)),
        };
        if sums.is_none() {
            tracing::warn!(path = %path.display(), "table checksum file is unreadable; ignoring it");
        }
        Ok(sums)
    }

    /// Like `read`, for use before the shards start. Also returns `None` if the file cannot be read.
    #[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
    pub(crate) fn read_blocking(table: &Path) -> Option<Self> {
        TableChecksums::decode(&std::fs::read(path_of(table)).ok()?)
    }

    /// Writes and syncs the checksum file of `table`.
    pub(crate) async fn write<I: Io>(&self, io: &I, table: &Path) -> Result<(), StoreError> {
        let dir = table.parent().unwrap_or(Path::new("."));
        write_in_place(io, dir, &path_of(table), self.encode().as_bytes()).await
    }

    /// Checks the contents and metadata of the main table file against the saved versions.
    pub(crate) fn compare(&self, text: &[u8], meta: &Metadata) -> Verdict {
        match self.knows(text) {
            true => Verdict::Fine,
            false if self.is_of(meta) => Verdict::Corrupt,
            false => Verdict::Foreign,
        }
    }

    /// Whether the file's size and modification time match a saved version, regardless of its contents.
    pub(crate) fn is_of(&self, meta: &Metadata) -> bool {
        self.now.is_of(meta) || self.before.is_of(meta)
    }

    /// Whether `text` has the size and CRC of the current or the previous version.
    pub(crate) fn knows(&self, text: &[u8]) -> bool {
        self.now.has(text) || self.before.has(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const META: Metadata = Metadata { bytes: 3, modified_ms: 1_700_000_000_123, is_dir: false };

    fn sums() -> TableChecksums {
        TableChecksums { now: Content::of(b"[2]", META.modified_ms), before: Content::of(b"[10]", 5) }
    }

    #[test]
    fn the_checksum_line_round_trips_and_a_flipped_bit_invalidates_it() {
        let line = sums().encode();
        assert_eq!(line.len(), LINE_BYTES);
        assert_eq!(TableChecksums::decode(line.as_bytes()), Some(sums()));
        let empty = TableChecksums { now: sums().now, before: Content::default() };
        assert_eq!(TableChecksums::decode(empty.encode().as_bytes()), Some(empty));
        for bit in 0..(LINE_BYTES - 1) * 8 {
            let mut flipped = line.clone().into_bytes();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let read = TableChecksums::decode(&flipped);
            // Flipping the case of a hex digit does not change its value.
            assert!(read.is_none() || read == Some(sums()), "bit {bit}");
        }
        assert_eq!(TableChecksums::decode(&line.as_bytes()[..LINE_BYTES - 1]), None);
        assert_eq!(TableChecksums::decode(&[0; 4096]), None);
    }

    #[test]
    fn changed_contents_with_unchanged_metadata_count_as_corrupt() {
        assert_eq!(sums().compare(b"[2]", &META), Verdict::Fine);
        assert_eq!(sums().compare(b"[2]", &Metadata { modified_ms: 9, ..META }), Verdict::Fine, "copied");
        assert_eq!(sums().compare(b"[10]", &Metadata { bytes: 4, ..META }), Verdict::Fine, "the one before");
        assert_eq!(sums().compare(b"[3]", &META), Verdict::Corrupt);
        assert_eq!(sums().compare(b"[3]", &Metadata { modified_ms: 9, ..META }), Verdict::Foreign);
        assert_eq!(sums().compare(b"[20]", &Metadata { bytes: 4, ..META }), Verdict::Foreign);
        let none = TableChecksums { now: sums().now, before: Content::default() };
        assert_eq!(none.compare(b"", &Metadata { bytes: 0, modified_ms: 0, is_dir: false }), Verdict::Foreign);
    }
}
