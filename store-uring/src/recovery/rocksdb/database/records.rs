//! The framing of the manifest and the write-ahead logs. A record is cut into fragments that fit blocks of 32 KiB.
//!
//! | bytes | field of a fragment |
//! | 4     | masked CRC-32C of the kind and the data |
//! | 2     | length of the data |
//! | 1     | kind: 1 whole, 2 first, 3 middle, 4 last |
use super::bytes::invalid;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const BLOCK_BYTES: u64 = 32 * 1024;
const HEADER_BYTES: usize = 7;

/// Calls `each` with the records of a file. A crash can cut the last record short, or leave zeros in its place. That
/// ends the file; any other damage is an error.
pub(super) fn read(path: &Path, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let file = File::open(path)?;
    let (mut block, mut record) = (Vec::new(), Vec::new());
    loop {
        block.clear();
        let is_last = ((&file).take(BLOCK_BYTES).read_to_end(&mut block)? as u64) < BLOCK_BYTES;
        let mut rest = &block[..];
        while let Some((header, after)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let [checksum @ .., low, high, kind] = *header;
            let length = usize::from(u16::from_le_bytes([low, high]));
            if *header == [0; HEADER_BYTES] || (is_last && length > after.len()) {
                break;
            }
            let is_intact = |data: &&[u8]| masked_crc(kind, data) == u32::from_le_bytes(checksum);
            let Some(data) = after.get(..length).filter(is_intact) else {
                return Err(invalid(format!("{} has a damaged record", path.display())));
            };
            if !(1..=4).contains(&kind) {
                return Err(invalid(format!("{} has a record of the unknown kind {kind}", path.display())));
            }
            record.extend_from_slice(data);
            if matches!(kind, 1 | 4) {
                each(&record)?;
                record.clear();
            }
            rest = &after[length..];
        }
        if is_last {
            return Ok(());
        }
    }
}

fn masked_crc(kind: u8, data: &[u8]) -> u32 {
    const CASTAGNOLI: u32 = 0x82f6_3b78;
    const MASK: u32 = 0xa282_ead8;
    static TABLE: [u32; 256] = {
        let mut table = [0; 256];
        let mut byte = 0;
        while byte < table.len() {
            let (mut crc, mut bit) = (byte as u32, 0);
            while bit < u8::BITS {
                crc = (crc >> 1) ^ (CASTAGNOLI * (crc & 1));
                bit += 1;
            }
            table[byte] = crc;
            byte += 1;
        }
        table
    };
    let step = |crc: u32, byte: &u8| TABLE[usize::from(crc as u8 ^ byte)] ^ (crc >> 8);
    let crc = !data.iter().fold(step(!0, &kind), step);
    crc.rotate_right(15).wrapping_add(MASK)
}
