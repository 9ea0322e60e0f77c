//! Replays the manifest. Each record is an *edit* of one column family: a list of tagged fields.
use super::bytes::{invalid, number, string};
use super::records;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

const COMPARATOR: u64 = 1;
const FIRST_LOG: u64 = 2;
/// Tags of single numbers: the next file, last sequence, previous log, oldest log, highest family, and atomic group.
const OTHER_NUMBERS: [u64; 6] = [3, 4, 9, 10, 203, 300];
const COMPACTION_CURSOR: u64 = 5;
const TABLE_REMOVED: u64 = 6;
const TABLE_ADDED: u64 = 103;
const FAMILY: u64 = 200;
const FAMILY_ADDED: u64 = 201;
const FAMILY_DROPPED: u64 = 202;
/// A tag with this bit has a string that a reader may skip.
const OPTIONAL: u64 = 1 << 13;
/// Ends the tagged strings that follow an added table.
const TABLE_END: u64 = 1;

#[derive(Default)]
pub(super) struct Family {
    pub(super) id: u64,
    pub(super) name: Vec<u8>,
    /// The number of the first write-ahead log that has writes which the tables lack.
    pub(super) first_log: u64,
    /// The numbers of the tables' files.
    pub(super) tables: BTreeSet<u64>,
}

#[derive(Default)]
struct Edit {
    family: u64,
    name: Option<Vec<u8>>,
    is_dropped: bool,
    first_log: u64,
    removed: Vec<u64>,
    added: Vec<u64>,
}

pub(super) fn read(path: &Path) -> io::Result<Vec<Family>> {
    let mut families = BTreeMap::new();
    records::read(path, |record| {
        let edit = parse(record)?;
        if edit.is_dropped {
            families.remove(&edit.family);
            return Ok(());
        }
        let new = || Family { id: edit.family, name: b"default".to_vec(), ..Family::default() };
        let family = families.entry(edit.family).or_insert_with(new);
        if let Some(name) = edit.name {
            family.name = name;
        }
        family.first_log = family.first_log.max(edit.first_log);
        // An edit that moves a table to another level both removes and adds it.
        family.tables.retain(|table| !edit.removed.contains(table));
        family.tables.extend(edit.added);
        Ok(())
    })?;
    if families.is_empty() {
        return Err(invalid(format!("{} is empty", path.display())));
    }
    Ok(families.into_values().collect())
}

fn parse(mut record: &[u8]) -> io::Result<Edit> {
    let rest = &mut record;
    let mut edit = Edit::default();
    while !rest.is_empty() {
        match number(rest)? {
            FAMILY => edit.family = number(rest)?,
            FAMILY_ADDED => edit.name = Some(string(rest)?.to_vec()),
            FAMILY_DROPPED => edit.is_dropped = true,
            FIRST_LOG => edit.first_log = number(rest)?,
            TABLE_REMOVED => {
                let _level = number(rest)?;
                edit.removed.push(number(rest)?);
            }
            TABLE_ADDED => edit.added.push(added_table(rest)?),
            COMPACTION_CURSOR => {
                let (_level, _key) = (number(rest)?, string(rest)?);
            }
            tag if OTHER_NUMBERS.contains(&tag) => {
                number(rest)?;
            }
            tag if tag == COMPARATOR || tag & OPTIONAL != 0 => {
                string(rest)?;
            }
            tag => return Err(invalid(format!("the manifest has the unknown tag {tag}"))),
        }
    }
    Ok(edit)
}

/// Takes the description of a table, and returns its file's number.
fn added_table(rest: &mut &[u8]) -> io::Result<u64> {
    let (_level, file, _bytes) = (number(rest)?, number(rest)?, number(rest)?);
    let (_first_key, _last_key) = (string(rest)?, string(rest)?);
    let (_first_sequence, _last_sequence) = (number(rest)?, number(rest)?);
    while number(rest)? != TABLE_END {
        string(rest)?;
    }
    Ok(file)
}
