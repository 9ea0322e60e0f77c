//! Lists the live keys of a closed RocksDB database, as far as the Apache broker uses the format.
//!
//! A database has named *column families* of keys. Its *manifest* lists each family's sorted *tables* (`*.sst`). Later
//! writes are only in the *write-ahead logs* (`*.log`). Of a key's versions the newest counts, and may be a deletion.
//! Deletions of ranges are ignored: the Apache broker uses them only for keys that no rule regards as pending.
mod bytes;
mod manifest;
mod records;
mod table;
mod write_ahead;

use manifest::Family;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::path::{Path, PathBuf};
use std::{fs, io};
use table::Table;

/// The file that names the manifest.
pub(super) const CURRENT: &str = "CURRENT";

/// One version of a key. Versions sort by key, and then from new to old.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    key: Vec<u8>,
    sequence: Reverse<u64>,
    /// `None` for a deletion.
    value: Option<Vec<u8>>,
}

pub(super) struct Database {
    dir: PathBuf,
    families: Vec<Family>,
}

impl Database {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let manifest = fs::read_to_string(dir.join(CURRENT))?;
        Ok(Database { dir: dir.to_owned(), families: manifest::read(&dir.join(manifest.trim_end()))? })
    }

    /// Calls `each` with the live keys of a column family and their values, in order. A missing family has none. Memory
    /// holds the family's part of the write-ahead logs, and an index and a block of each table.
    pub(super) fn visit(&self, family: &str, mut each: impl FnMut(&[u8], &[u8])) -> io::Result<()> {
        let Some(family) = self.families.iter().find(|known| known.name == family.as_bytes()) else { return Ok(()) };
        let recent = write_ahead::read(&self.dir, family)?;
        let recent = recent.into_iter().map(|(key, value)| Ok(Version { key, sequence: Reverse(u64::MAX), value }));
        let mut sources: Vec<Box<dyn Iterator<Item = io::Result<Version>>>> = vec![Box::new(recent)];
        for number in &family.tables {
            sources.push(Box::new(Table::open(&self.dir.join(format!("{number:06}.sst")))?));
        }
        let mut heads = BinaryHeap::new();
        for (source, versions) in sources.iter_mut().enumerate() {
            heads.extend(versions.next().transpose()?.map(|version| Reverse((version, source))));
        }
        let mut last_key = None;
        while let Some(Reverse((version, source))) = heads.pop() {
            heads.extend(sources[source].next().transpose()?.map(|version| Reverse((version, source))));
            if last_key.as_ref() == Some(&version.key) {
                continue;
            }
            if let Some(value) = &version.value {
                each(&version.key, value);
            }
            last_key = Some(version.key);
        }
        Ok(())
    }
}
