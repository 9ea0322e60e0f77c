//! Scans the commit log record by record and skips damaged ranges.
//!
//! Each record stores its own offset, so the next intact record after damage can be identified reliably: its header,
//! CRC and stored offset must all be valid.
use super::ToolError;
use super::files::{SegmentFile, SegmentFiles, read_at};
use std::fs::File;
use std::path::PathBuf;
use uringmq_proto::record::{self, BLANK_BYTES_MIN, Found, Record, RecordError};

const READ_BYTES: usize = 1 << 20;
/// A record that claims a larger size is treated as damaged.
const RECORD_BYTES_MAX: usize = uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;

/// The result of one step of a log scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// An intact record, available from [`LogScanner::record`].
    Record,
    /// A damaged range from `at` to `to`, where the next intact record starts.
    Bad { at: u64, to: u64, what: &'static str },
    /// The end of the log. If the last record is not followed by zeros, `torn` describes the damage.
    End { torn: Option<&'static str> },
}

enum Probe {
    Record(usize),
    Blank(u64),
    Zeros,
    Bad(&'static str),
    FileEnd,
}

pub(crate) struct LogScanner<'a> {
    log: &'a SegmentFiles,
    check_crc: bool,
    at: u64,
    /// The size of the current record, or 0 if the last step found no record.
    record_bytes: usize,
    /// The segment that is currently open.
    part: Option<SegmentFile>,
    file: Option<(PathBuf, File)>,
    buf: Vec<u8>,
    buf_at: u64,
    ended: bool,
}

impl<'a> LogScanner<'a> {
    /// Starts a scan at offset `at`, which must be the start of a record or of a segment.
    pub(crate) fn new(log: &'a SegmentFiles, at: u64, check_crc: bool) -> Self {
        LogScanner {
            log,
            check_crc,
            at: at.max(log.first()),
            record_bytes: 0,
            part: None,
            file: None,
            buf: Vec::new(),
            buf_at: 0,
            ended: false,
        }
    }

    /// Returns the offset of the current record, or the end of the log once the scan has finished.
    pub(crate) fn at(&self) -> u64 {
        self.at
    }

    /// Returns the record that [`LogScanner::next`] just found.
    ///
    /// # Panics
    /// Panics if the last step did not find a record.
    pub(crate) fn record(&self) -> Record<'_> {
        let from = (self.at - self.buf_at) as usize;
        match record::parse(&self.buf[from..from + self.record_bytes], false) {
            Ok(Found::Record(record)) => record,
            other => panic!("the validated record at {} cannot be parsed: {other:?}", self.at),
        }
    }

    pub(crate) fn next(&mut self) -> Result<Step, ToolError> {
        self.at += std::mem::take(&mut self.record_bytes) as u64;
        if self.ended {
            return Ok(Step::End { torn: None });
        }
        loop {
            if !self.enter()? {
                self.ended = true;
                return Ok(Step::End { torn: None });
            }
            match self.probe()? {
                Probe::Record(bytes) => {
                    self.record_bytes = bytes;
                    return Ok(Step::Record);
                }
                Probe::Blank(to) => self.at = to,
                Probe::FileEnd => match self.log.part_after(self.at - 1) {
                    Some(next) => self.at = next.start,
                    None => {
                        self.ended = true;
                        return Ok(Step::End { torn: None });
                    }
                },
                Probe::Zeros => return self.skip_damage("zeros", true),
                Probe::Bad(what) => return self.skip_damage(what, false),
            }
        }
    }

    /// Opens the segment that contains `at`, or else the next segment. Returns false after the last segment.
    fn enter(&mut self) -> Result<bool, ToolError> {
        if self.part.is_some_and(|part| part.start <= self.at && self.at < part.end()) {
            return Ok(true);
        }
        let Some(part) = self.log.part_of(self.at).or_else(|| self.log.part_after(self.at)) else { return Ok(false) };
        self.at = self.at.max(part.start);
        self.file = Some(self.log.open(part)?);
        self.part = Some(part);
        self.buf.clear();
        self.buf_at = self.at;
        Ok(true)
    }

    fn part(&self) -> SegmentFile {
        self.part.expect("a segment is open")
    }

    /// Returns the offset at which the current segment should end, even if its file was truncated.
    fn segment_end(&self) -> u64 {
        let part = self.part();
        part.start + part.bytes.max(self.log.file_bytes)
    }

    /// Returns the bytes from the current offset on: at least `need` bytes, or all up to the end of the file.
    fn load(&mut self, need: usize) -> Result<&[u8], ToolError> {
        let part = self.part();
        if self.at < self.buf_at || self.at > self.buf_at + self.buf.len() as u64 {
            self.buf.clear();
            self.buf_at = self.at;
        }
        let have = (self.buf_at + self.buf.len() as u64 - self.at) as usize;
        let rest = (part.end() - self.at) as usize;
        if have < need.min(rest) {
            self.buf.drain(..(self.at - self.buf_at) as usize);
            self.buf_at = self.at;
            let wanted = need.max(READ_BYTES).min(rest);
            self.buf.resize(wanted, 0);
            let (path, file) = self.file.as_mut().expect("opened with the part");
            let from = self.at + have as u64 - part.start;
            let read = read_at(file, from, &mut self.buf[have..]).map_err(ToolError::io("read", path))?;
            self.buf.truncate(have + read);
        }
        Ok(&self.buf[(self.at - self.buf_at) as usize..])
    }

    fn probe(&mut self) -> Result<Probe, ToolError> {
        let part = self.part();
        let segment_end = self.segment_end();
        let at = self.at;
        let check_crc = self.check_crc;
        let rest = (part.end() - at) as usize;
        if rest == 0 {
            return Ok(Probe::FileEnd);
        }
        let mut need = BLANK_BYTES_MIN;
        loop {
            let bytes = self.load(need)?;
            return Ok(match record::parse(bytes, check_crc) {
                Ok(Found::Record(r)) if r.phy_offset as u64 != at => Probe::Bad("record offset mismatch"),
                Ok(Found::Record(r)) => Probe::Record(r.bytes),
                Ok(Found::Blank { bytes }) if at + bytes as u64 == segment_end => Probe::Blank(segment_end),
                Ok(Found::Blank { .. }) => Probe::Bad("padding does not end at the end of the file"),
                Err(RecordError::Short { wants, .. }) if wants > RECORD_BYTES_MAX => Probe::Bad("impossible size"),
                Err(RecordError::Short { wants, has }) if has < wants.min(rest) => {
                    need = wants;
                    continue;
                }
                Err(RecordError::Short { .. }) if bytes.iter().all(|b| *b == 0) => Probe::Zeros,
                Err(RecordError::Short { .. }) => Probe::Bad("record extends past the end of the file"),
                Err(_) if bytes.iter().take(BLANK_BYTES_MIN).all(|b| *b == 0) => Probe::Zeros,
                Err(RecordError::Bad(what)) => Probe::Bad(what),
                Err(RecordError::Crc { .. }) => Probe::Bad("body CRC"),
            });
        }
    }

    /// Skips to the next intact record. If there is none, the log ends at the current offset.
    fn skip_damage(&mut self, what: &'static str, zeros: bool) -> Result<Step, ToolError> {
        let bad = self.at;
        // Always check CRCs here, to reject bytes that only happen to look like a record.
        let crc = std::mem::replace(&mut self.check_crc, true);
        let found = self.find_next()?;
        self.check_crc = crc;
        if found {
            return Ok(Step::Bad { at: bad, to: self.at, what });
        }
        self.at = bad;
        self.ended = true;
        Ok(Step::End { torn: (!zeros).then_some(what) })
    }

    fn find_next(&mut self) -> Result<bool, ToolError> {
        self.at += 1;
        while self.enter()? {
            let part = self.part();
            let bytes = self.load(READ_BYTES)?;
            let seen = bytes.len();
            match record::find_head(bytes) {
                Some(found) => {
                    self.at += found as u64;
                    if matches!(self.probe()?, Probe::Record(_)) {
                        return Ok(true);
                    }
                    self.at += 1;
                }
                None if self.at + seen as u64 >= part.end() => self.at = part.end(),
                // Overlap the reads, because a record header may span two of them.
                None => self.at += seen.saturating_sub(BLANK_BYTES_MIN).max(1) as u64,
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::files::file_name;

    #[test]
    fn a_record_after_damage_is_found_across_the_end_of_a_read() {
        let (dir, host) = (tempfile::tempdir().unwrap(), "127.0.0.1:1".parse().unwrap());
        let new = record::NewRecord {
            topic: "t",
            queue_id: 0,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: 1,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"body",
            properties: "",
            more_properties: "",
        };
        for at in READ_BYTES - 10..READ_BYTES + 2 {
            let mut segment = vec![0; at];
            record::encode(&mut segment, &new).unwrap();
            record::patch(&mut segment[at..], 0, at as u64, 1);
            std::fs::write(dir.path().join(file_name(0)), segment).unwrap();
            let log = SegmentFiles::list(dir.path()).unwrap();
            assert_eq!(
                LogScanner::new(&log, 0, true).next().unwrap(),
                Step::Bad { at: 0, to: at as u64, what: "zeros" }
            );
        }
    }
}
