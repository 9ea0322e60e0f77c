//! Writes the commit log of a restored store. The broker's recovery builds the queues and the index from it.
use super::{RestoreError, at};
use hashbrown::HashMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use uringmq_broker_shard::writer::dedup::stamp::DedupStamp;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Checksums, NewRecord, Record};

/// The offset of each queue's first entry, by topic and queue id.
pub(super) type Firsts = HashMap<(String, u32), u64>;

pub(super) struct NewLog {
    dir: PathBuf,
    segment_bytes: u64,
    checksums: Checksums,
    end: u64,
    file: BufWriter<File>,
    firsts: Firsts,
}

fn create_segment(dir: &Path, start: u64, bytes: u64) -> Result<BufWriter<File>, RestoreError> {
    let path = dir.join(format!("{start:020}"));
    File::create(&path).and_then(|file| file.set_len(bytes).map(|()| BufWriter::new(file))).map_err(at(&path))
}

impl NewLog {
    pub(crate) fn create(
        dir: &Path,
        segment_bytes: u64,
        start: u64,
        checksums: Checksums,
    ) -> Result<Self, RestoreError> {
        let file = create_segment(dir, start, segment_bytes)?;
        Ok(NewLog { dir: dir.to_owned(), segment_bytes, checksums, end: start, file, firsts: Firsts::new() })
    }

    /// Appends a copy of the record `of`, keeping its queue offset and store time.
    pub(crate) fn append(&mut self, of: &Record<'_>) -> Result<(), RestoreError> {
        let mut properties = message::without(of.properties, &[prop::CRC32]);
        // This log lacks most messages, so a `DEDUP_STAMP` would not prove that its record is the latest with its id or
        // key. A half message keeps it, because it is checked for resends only at its commit.
        if of.topic != names::TRANS_HALF_TOPIC && DedupStamp::find(&properties).is_some() {
            properties = message::without(&properties, &[prop::DEDUP_STAMP]);
            message::push_property(&mut properties, prop::DEDUP_STAMP, message::DEDUP_COPY);
        }
        let copy = NewRecord {
            topic: of.topic,
            queue_id: of.queue_id as u32,
            flag: of.flag,
            sys_flag: of.sys_flag,
            born_timestamp_ms: of.born_timestamp_ms,
            born_host: of.born_host,
            store_host: of.store_host,
            reconsume_times: of.reconsume_times,
            // Clear `prepared_transaction_offset`, which refers to the old commit log, and drop the CRC32 property,
            // which covers the record's old offset.
            prepared_transaction_offset: 0,
            properties: &properties,
            body: of.body,
            more_properties: "",
        };
        let mut bytes = Vec::with_capacity(of.bytes);
        let bytes_max = self.segment_bytes as usize - record::BLANK_BYTES_MIN;
        if record::encode_with(&mut bytes, &copy, self.checksums, bytes_max).is_err() || bytes.len() > bytes_max {
            return Err(RestoreError::TooLarge(of.bytes));
        }
        let size = bytes.len();
        let room = self.segment_bytes - self.end % self.segment_bytes;
        // A record that does not fit begins the next segment, and a blank record fills the rest of this one.
        if (size + record::BLANK_BYTES_MIN) as u64 > room {
            let blank = [(room as u32).to_be_bytes(), record::MAGIC_BLANK.to_be_bytes()].concat();
            self.file.write_all(&blank).and_then(|()| self.file.flush()).map_err(at(&self.dir))?;
            self.end += room;
            self.file = create_segment(&self.dir, self.end, self.segment_bytes)?;
        }
        record::patch(&mut bytes, of.queue_offset as u64, self.end, of.store_timestamp_ms);
        self.file.write_all(&bytes).map_err(at(&self.dir))?;
        self.end += size as u64;
        self.add_entry(of.topic, copy.queue_id, of.queue_offset as u64);
        Ok(())
    }

    /// Records that a queue gets an entry at `offset`. [`NewLog::append`] does so for a record's own queue.
    pub(crate) fn add_entry(&mut self, topic: &str, queue: u32, offset: u64) {
        self.firsts.entry((topic.to_owned(), queue)).or_insert(offset);
    }

    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Returns the queues that have an entry.
    pub(crate) fn finish(mut self) -> Result<Firsts, RestoreError> {
        self.file.flush().map_err(at(&self.dir))?;
        Ok(self.firsts)
    }
}
