//! Replays the write-ahead logs. Each record is a batch: a header, and then tagged writes to any column families.
use super::bytes::{invalid, number, string, take};
use super::manifest::Family;
use super::records;
use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

/// The first sequence number and the count of the writes.
const BATCH_HEADER_BYTES: u64 = 12;

/// The last write of each key: its value, or `None` for a deletion.
pub(super) type Writes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

enum Write {
    Put,
    Delete,
    DeleteRange,
}

/// Returns the writes to a column family that its tables lack.
pub(super) fn read(dir: &Path, family: &Family) -> io::Result<Writes> {
    let mut logs = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(log) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok()) {
            logs.insert(log, entry.path());
        }
    }
    let mut writes = Writes::new();
    for (_, path) in logs.range(family.first_log..) {
        records::read(path, |batch| apply(batch, family.id, &mut writes))?;
    }
    Ok(writes)
}

fn apply(mut batch: &[u8], wanted: u64, writes: &mut Writes) -> io::Result<()> {
    let rest = &mut batch;
    take(rest, BATCH_HEADER_BYTES)?;
    while !rest.is_empty() {
        // Each write has one tag for the default family, and one that a family's id follows.
        let (write, family) = match take(rest, 1)?[0] {
            1 => (Write::Put, 0),
            5 => (Write::Put, number(rest)?),
            0 | 7 => (Write::Delete, 0),
            4 | 8 => (Write::Delete, number(rest)?),
            15 => (Write::DeleteRange, 0),
            14 => (Write::DeleteRange, number(rest)?),
            tag => return Err(invalid(format!("a write-ahead log has the unknown tag {tag}"))),
        };
        let key = string(rest)?;
        let value = match write {
            Write::Put => Some(string(rest)?),
            Write::Delete => None,
            Write::DeleteRange => {
                let _end = string(rest)?;
                continue;
            }
        };
        if family == wanted {
            writes.insert(key.to_vec(), value.map(<[u8]>::to_vec));
        }
    }
    Ok(())
}
