//! Iterates over a block-based table of format version 4 or 5, which the Apache broker selects.
//!
//! The footer points to the index block, whose entries point to the data blocks. In a block, each key shares a prefix
//! with the previous one. The checksums of blocks are not verified.
use super::Version;
use super::bytes::{invalid, number, take};
use std::cmp::Reverse;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::vec;

/// The kind of checksum, the places of the meta index and of the index, padding, the format version and `MAGIC`.
const FOOTER_BYTES: usize = 53;
const MAGIC: u64 = 0x88e2_41b7_85f4_cff7;
/// Each block is followed by its kind of compression and a checksum.
const TRAILER_BYTES: u64 = 5;
/// Far above any real block, so that a damaged length cannot exhaust the memory.
const BLOCK_BYTES_MAX: u64 = 256 << 20;

/// Where a block is in the file.
struct Place {
    at: u64,
    bytes: u64,
}

impl Place {
    fn take(rest: &mut &[u8]) -> io::Result<Place> {
        Ok(Place { at: number(rest)?, bytes: number(rest)? })
    }
}

pub(super) struct Table {
    file: File,
    blocks: vec::IntoIter<Place>,
    versions: vec::IntoIter<Version>,
}

impl Table {
    pub(super) fn open(path: &Path) -> io::Result<Table> {
        let file = File::open(path).map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", path.display())))?;
        let mut footer = [0; FOOTER_BYTES];
        file.read_exact_at(&mut footer, file.metadata()?.len().saturating_sub(FOOTER_BYTES as u64))?;
        let is_known = |end: &[u8]| [4_u32, 5].iter().any(|format| end.ends_with(&format.to_le_bytes()));
        if !footer.strip_suffix(&MAGIC.to_le_bytes()).is_some_and(is_known) {
            return Err(invalid(format!("{} is not a table of format version 4 or 5", path.display())));
        }
        let places = &mut &footer[1..];
        let (_meta_index, index) = (Place::take(places)?, Place::take(places)?);
        let blocks = parse_index(entries(&read_block(&file, &index)?)?)?;
        Ok(Table { file, blocks: blocks.into_iter(), versions: vec::IntoIter::default() })
    }
}

impl Iterator for Table {
    type Item = io::Result<Version>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.versions.as_slice().is_empty() {
            let place = self.blocks.next()?;
            match read_block(&self.file, &place).and_then(|block| parse_data(entries(&block)?)) {
                Ok(versions) => self.versions = versions.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
        self.versions.next().map(Ok)
    }
}

fn bounded(bytes: u64) -> io::Result<usize> {
    if bytes > BLOCK_BYTES_MAX { Err(invalid("a table has an oversized block")) } else { Ok(bytes as usize) }
}

fn read_block(file: &File, place: &Place) -> io::Result<Vec<u8>> {
    let mut stored = vec![0; bounded(place.bytes.saturating_add(TRAILER_BYTES))?];
    file.read_exact_at(&mut stored, place.at)?;
    let compression = stored.split_off(place.bytes as usize)[0];
    if compression == 0 {
        return Ok(stored);
    }
    let mut packed = &stored[..];
    let bytes = bounded(number(&mut packed)?)?;
    match compression {
        4 | 5 => lz4_flex::block::decompress(packed, bytes).map_err(|error| invalid(error.to_string())),
        7 => {
            let mut block = vec![0; bytes];
            let decoder = ruzstd::decoding::StreamingDecoder::new(packed);
            decoder.map_err(|error| invalid(error.to_string()))?.read_exact(&mut block)?;
            Ok(block)
        }
        _ => Err(invalid("a table is compressed with neither LZ4 nor Zstandard")),
    }
}

/// A block without its end: the positions of the entries that share no prefix, an optional hash index with its size,
/// and the count of those positions. The count's top bit announces the hash index.
fn entries(block: &[u8]) -> io::Result<&[u8]> {
    const HAS_HASH_INDEX: u32 = 1 << 31;
    let trimmed = || {
        let (mut rest, count) = block.split_last_chunk::<4>()?;
        let count = u32::from_le_bytes(*count);
        if count & HAS_HASH_INDEX != 0 {
            let (before, buckets) = rest.split_last_chunk::<2>()?;
            rest = before.get(..before.len().checked_sub(usize::from(u16::from_le_bytes(*buckets)))?)?;
        }
        rest.get(..rest.len().checked_sub((count & !HAS_HASH_INDEX) as usize * 4)?)
    };
    trimmed().ok_or_else(|| invalid("a table has a damaged block"))
}

/// By default no index entry shares a prefix. One that did would also abbreviate its place.
fn parse_index(mut entries: &[u8]) -> io::Result<Vec<Place>> {
    let rest = &mut entries;
    let mut places = Vec::new();
    while !rest.is_empty() {
        let (shared, own) = (number(rest)?, number(rest)?);
        if shared != 0 {
            return Err(invalid("a table has an index with shared prefixes"));
        }
        take(rest, own)?;
        places.push(Place::take(rest)?);
    }
    Ok(places)
}

/// A stored key ends with the kind of write in one byte, and its sequence number in seven.
fn parse_data(mut entries: &[u8]) -> io::Result<Vec<Version>> {
    let rest = &mut entries;
    let (mut versions, mut stored_key) = (Vec::new(), Vec::new());
    while !rest.is_empty() {
        let (shared, own, value_bytes) = (number(rest)?, number(rest)?, number(rest)?);
        stored_key.truncate(shared as usize);
        stored_key.extend_from_slice(take(rest, own)?);
        let value = take(rest, value_bytes)?;
        let (key, tail) = stored_key.split_last_chunk::<8>().ok_or_else(|| invalid("a table has a damaged key"))?;
        let value = match tail[0] {
            1 => Some(value.to_vec()),
            0 | 7 => None,
            kind => return Err(invalid(format!("a table has a write of the unknown kind {kind}"))),
        };
        versions.push(Version { key: key.to_vec(), sequence: Reverse(u64::from_le_bytes(*tail) >> 8), value });
    }
    Ok(versions)
}
