//! Lists the consume queues and index files as of the last checkpoint, so that a start notices one that was truncated,
//! deleted or replaced by an older version. An inventory that is missing or damaged is ignored.
//!
//! `<root>/queuesums/inventory.bin` holds `UMI1`, unsigned LEB128 numbers, and a big-endian CRC-32 of all that. The
//! numbers are the start of the log, the checkpoint's offset, the number of index files, a row for each of them, and
//! then a row for each queue. A topic name or an index header is stored as its length and its bytes.
//!
//! A *row* is the fields of one [`FileSum`] or [`Summary`], in the order in which `Rows` adds them and `Reader` takes
//! them. Rows have no length, so a new field changes the format. After each checkpoint, every shard encodes the rows of
//! its queues, and shard 0 joins and saves them.
use crate::derived::consume_queue::sums::Sum;
use crate::derived::consume_queue::{SUMS_DIR, Summary};
use crate::derived::index::FileSum;
use crate::derived::index_file::{Header, Layout};
use crate::io::Io;
use crate::state::json_table;
use crate::{StoreError, file_failed};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uringmq_proto::queue_entry::Bounds;
use uringmq_proto::types::{PhyOffset, QueueOffset};

const MAGIC: &[u8] = b"UMI1";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The start of the commit log when the inventory was saved.
    pub(crate) log_min: u64,
    /// The log offset of the last record that the checkpoint covered then. If the checkpoint is now further, it was
    /// written without a new inventory, as by Apache's broker, and this one is outdated.
    pub(crate) covered: u64,
    pub index: Vec<FileSum>,
    /// Each queue's topic, id and summary.
    pub queues: Vec<(String, u32, Summary)>,
}

/// Encoded rows of an inventory.
#[derive(Default)]
pub struct Rows(Vec<u8>);

impl Rows {
    pub fn add_queue(&mut self, topic: &str, queue: u32, summary: &Summary) {
        let Summary { bounds, last_phy, last_sum: sum } = *summary;
        self.add_bytes(topic.as_bytes());
        self.add(&[queue.into(), bounds.min.0, bounds.max.0, bounds.first, bounds.end, last_phy]);
        self.add(&[sum.from, sum.to, sum.entries.into(), sum.units.into()]);
    }

    fn add_index_file(&mut self, file: &FileSum) {
        self.add_bytes(&file.header.encode());
        self.add(&[file.name, file.summed_to.into(), file.crc.into(), file.heads, file.is_damaged.into()]);
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.add(&[bytes.len() as u64]);
        self.0.extend_from_slice(bytes);
    }

    /// LEB128 stores 7 bits in each byte, the lowest first. The high bit says that another byte follows.
    fn add(&mut self, numbers: &[u64]) {
        for mut number in numbers.iter().copied() {
            while number >= 0x80 {
                self.0.push(number as u8 | 0x80);
                number >>= 7;
            }
            self.0.push(number as u8);
        }
    }
}

/// The bytes that are not decoded yet. Each method returns `None` if they are too few or invalid.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn numbers<const N: usize>(&mut self) -> Option<[u64; N]> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            let digits = self.0.split_off(..=self.0.iter().position(|byte| *byte < 0x80)?)?;
            *number = digits.iter().rfold(0, |number, digit| number << 7 | u64::from(digit & 0x7F));
        }
        Some(numbers)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let [length] = self.numbers()?;
        self.0.split_off(..length as usize)
    }

    fn index_file(&mut self) -> Option<FileSum> {
        // The configured size of an index file is not known here, so accept any number of items.
        let unlimited = Layout { slots: u32::MAX, items: u32::MAX };
        let header = Header::decode(self.bytes()?, &unlimited)?;
        let [name, summed_to, crc, heads, is_damaged] = self.numbers()?;
        Some(FileSum { name, header, summed_to: summed_to as u32, crc: crc as u32, heads, is_damaged: is_damaged != 0 })
    }

    fn queue(&mut self) -> Option<(String, u32, Summary)> {
        let topic = str::from_utf8(self.bytes()?).ok()?.to_owned();
        let [queue, min, max, first, end, last_phy, from, to, entries, units] = self.numbers()?;
        let bounds = Bounds { min: QueueOffset(min), max: QueueOffset(max), first, end };
        let last_sum = Sum { from, to, entries: entries as u32, units: units as u32 };
        Some((topic, queue as u32, Summary { bounds, last_phy, last_sum }))
    }
}

fn path(root: &Path) -> PathBuf {
    root.join(SUMS_DIR).join("inventory.bin")
}

/// Encodes an inventory for a log that starts at `log_min`, and a checkpoint at `covered`.
pub fn encode(log_min: PhyOffset, covered: PhyOffset, index: &[FileSum], queues: &[Rows]) -> Vec<u8> {
    let mut all = Rows(MAGIC.to_vec());
    all.add(&[log_min.0, covered.0, index.len() as u64]);
    for file in index {
        all.add_index_file(file);
    }
    for rows in queues {
        all.0.extend_from_slice(&rows.0);
    }
    all.0.extend(crc32fast::hash(&all.0).to_be_bytes());
    all.0
}

fn decode(bytes: &[u8]) -> Option<Inventory> {
    let (text, _) = bytes.split_last_chunk().filter(|(text, crc)| crc32fast::hash(text).to_be_bytes() == **crc)?;
    let mut reader = Reader(text.strip_prefix(MAGIC)?);
    let [log_min, covered, files] = reader.numbers()?;
    let index = (0..files).map(|_| reader.index_file()).collect::<Option<_>>()?;
    let mut queues = Vec::new();
    while !reader.0.is_empty() {
        queues.push(reader.queue()?);
    }
    Some(Inventory { log_min, covered, index, queues })
}

/// Saves the result of [`encode`]. Calls must not overlap.
pub async fn save<I: Io>(io: &I, root: &Path, encoded: &[u8]) -> Result<(), StoreError> {
    let dir = root.join(SUMS_DIR);
    io.create_dir(&dir).await.map_err(|e| file_failed("create", &dir, e))?;
    json_table::save_without_backup(io, &path(root), encoded).await
}

/// Removes the inventory, which also works on a full disk.
pub async fn discard<I: Io>(io: &I, root: &Path) -> Result<(), StoreError> {
    let path = path(root);
    match io.remove(&path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(file_failed("remove", &path, error)),
        Ok(()) => io.sync_dir(&root.join(SUMS_DIR)).await.map_err(|error| file_failed("remove", &path, error)),
    }
}

/// Returns `None` if the inventory is missing, unreadable or damaged. A start can do without it.
pub async fn load<I: Io>(io: &I, root: &Path) -> Option<Inventory> {
    let read = json_table::read(io, &path(root)).await.transpose()?;
    let inventory = read.ok().and_then(|bytes| decode(&bytes));
    if inventory.is_none() {
        tracing::warn!(path = %path(root).display(), "the inventory of consume queues is damaged; writing a new one");
    }
    inventory
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inventory_is_read_back_unless_a_bit_has_changed() {
        let bounds = Bounds { min: QueueOffset(127), max: QueueOffset(128), first: 3, end: 4 };
        let summary = Summary { bounds, last_phy: u64::MAX, last_sum: Sum { from: 1, to: 2, entries: 5, units: 6 } };
        let file = FileSum { name: 7, header: Header::after(8, 9), summed_to: 1, crc: 10, heads: 11, is_damaged: true };
        let mut rows = Rows::default();
        rows.add_queue("T", 12, &summary);
        let mut bytes = encode(PhyOffset(13), PhyOffset(14), &[file], &[rows]);
        let queues = vec![("T".to_owned(), 12, summary)];
        assert_eq!(decode(&bytes), Some(Inventory { log_min: 13, covered: 14, index: vec![file], queues }));
        for at in 0..bytes.len() {
            assert_eq!(decode(&bytes[..at]), None);
            bytes[at] ^= 1;
            assert_eq!(decode(&bytes), None);
            bytes[at] ^= 1;
        }
    }
}
