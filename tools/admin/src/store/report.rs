//! The findings of `check`, printed as text or JSON.
use serde::Serialize;
use std::io::{self, Write};

/// The maximum number of faults, and of remarks, that are listed. Further faults are only counted.
const LISTED_MAX: usize = 1000;

/// An inconsistency in the store, with its location.
#[derive(Serialize, Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The file's path, relative to the store root.
    pub(crate) file: String,
    /// The byte offset within the file.
    pub(crate) at: u64,
    pub(crate) what: String,
}

#[derive(Serialize, Debug, Default)]
pub(crate) struct Report {
    pub(crate) clean: bool,
    pub(crate) min_offset: u64,
    pub(crate) end_offset: u64,
    pub(crate) segments: u64,
    pub(crate) records: u64,
    pub(crate) record_bytes: u64,
    pub(crate) queues: u64,
    pub(crate) queue_entries: u64,
    pub(crate) index_files: u64,
    pub(crate) index_items: u64,
    pub(crate) kept_files: u64,
    /// A record counts once for each queue that keeps it.
    pub(crate) kept_records: u64,
    pub(crate) kept_bytes: u64,
    pub(crate) fault_count: u64,
    pub(crate) faults: Vec<Fault>,
    /// Informational findings that are not damage.
    pub(crate) remarks: Vec<String>,
}

impl Report {
    pub(crate) fn fault(&mut self, fault: Fault) {
        self.fault_count += 1;
        if self.faults.len() < LISTED_MAX {
            self.faults.push(fault);
        }
    }

    pub(crate) fn remark(&mut self, text: String) {
        if self.remarks.len() < LISTED_MAX {
            self.remarks.push(text);
        }
    }

    /// Records a fault. If it is `repairable` without loss by the next broker startup, it is only a remark.
    pub(crate) fn found(&mut self, repairable: bool, fault: Fault) {
        if repairable {
            self.remark(format!(
                "{} byte {}: {}; the next broker start will repair this",
                fault.file, fault.at, fault.what
            ));
        } else {
            self.fault(fault);
        }
    }

    pub(crate) fn json(&self, mut out: impl Write) -> io::Result<()> {
        out.write_all(crate::json::line(self).as_bytes())
    }

    pub(crate) fn text(&self, mut out: impl Write) -> io::Result<()> {
        let stop = if self.clean { "stopped cleanly" } else { "not stopped cleanly" };
        writeln!(
            out,
            "log     {} to {}: {} records, {} bytes, in {} segments; {stop}",
            self.min_offset, self.end_offset, self.records, self.record_bytes, self.segments
        )?;
        writeln!(out, "queues  {}, {} entries", self.queues, self.queue_entries)?;
        writeln!(out, "index   {} files, {} items", self.index_files, self.index_items)?;
        if self.kept_files > 0 {
            writeln!(
                out,
                "kept    {} files, {} records, {} bytes",
                self.kept_files, self.kept_records, self.kept_bytes
            )?;
        }
        for remark in &self.remarks {
            writeln!(out, "note    {remark}")?;
        }
        for Fault { file, at, what } in &self.faults {
            writeln!(out, "WRONG   {file} byte {at}: {what}")?;
        }
        if self.fault_count > self.faults.len() as u64 {
            writeln!(out, "WRONG   ... and {} more", self.fault_count - self.faults.len() as u64)?;
        }
        match self.fault_count {
            0 => writeln!(out, "sound"),
            count => writeln!(out, "{count} faults"),
        }
    }
}
