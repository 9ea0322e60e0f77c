//! `check`: cross-checks every commit log record, consume queue entry and key index item in one scan of the log, and
//! checks that the checkpoint is plausible. Read-only.
//!
//! After an unclean shutdown, the derived files may lag behind the log, and the log may end in a torn record. The next
//! start repairs both. In that case, a mismatch in data that the checkpoint does not cover is reported as a note, not
//! as a fault.
mod index;
mod queues;
mod units;

use super::bar::Bar;
use super::files::{SegmentFiles, file_name};
use super::log::{LogScanner, Step};
use super::report::{Fault, Report};
use super::{DAMAGED, LockedStore, ReadConfig, SOUND, StoreLocation, ToolError, compacted};
use clap::Args;
use index::IndexCheck;
use queues::Queues;
use std::fs;
use std::io::{self, ErrorKind};
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::record;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_store::derived::dispatch;
use uringmq_store::state::checkpoint::Checkpoint;

const CHECKPOINT_BYTES: u64 = 4096;

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    place: StoreLocation,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

pub(crate) use index::index_layout;

pub(crate) fn main(args: CheckArgs, read_config: ReadConfig) -> Result<i32, ToolError> {
    let store = args.place.lock_to_read(read_config)?;
    let report = check(&store)?;
    let out = io::stdout().lock();
    let printed = if args.json { report.json(out) } else { report.text(out) };
    match printed {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(ToolError::Output(error)),
        _ => Ok(if report.fault_count == 0 { SOUND } else { DAMAGED }),
    }
}

/// The state of the store after the broker's last shutdown.
struct ShutdownState {
    clean: bool,
    checkpoint: Checkpoint,
    /// Records below this commit log offset must have their consume queue entries on disk. `u64::MAX` after a clean
    /// shutdown.
    settled_below: u64,
}

fn check(store: &LockedStore) -> Result<Report, ToolError> {
    let log = store.log()?;
    let mut report = Report { min_offset: log.first(), segments: log.parts.len() as u64, ..Report::default() };
    for (name, what) in &log.faults {
        report.fault(Fault { file: log_file(&log, name), at: 0, what: what.clone() });
    }
    for path in &log.spare {
        report.remark(format!("{}: a second copy of a segment, without records; a start removes it", path.display()));
    }
    for pending in uringmq_store::recovery::rocksdb::pending(&store.root) {
        report.fault(Fault { file: pending.folder.to_owned(), at: 0, what: pending.what });
    }
    let stop = read_shutdown_state(store, &mut report)?;
    report.clean = stop.clean;
    let mut queues = Queues::open(&store.root, log.first(), stop.settled_below, &mut report)?;
    let mut index = IndexCheck::open(store, log.first(), stop.settled_below, &mut report)?;
    let dispatched = stop.checkpoint.logics_phy.0;
    let mut is_found = dispatched == 0 || dispatched < log.first();
    let mut last_ms = None;
    let levels = store.config.as_ref().map_or(&[][..], |config| &config.delay_levels_ms);
    let mut hashes = Vec::new();
    let mut walk = LogScanner::new(&log, log.first(), true);
    let mut bar = Bar::new("log", log.first(), log.end());
    loop {
        match walk.next()? {
            Step::Record => {
                let at = walk.at();
                let r = walk.record();
                bar.at(at);
                report.records += 1;
                report.record_bytes += r.bytes as u64;
                is_found |= at == dispatched;
                last_ms = last_ms.max(Some(r.store_timestamp_ms));
                queues.take(&dispatch::of_record(&r, PhyOffset(at), levels), &mut report)?;
                hashes.clear();
                record::index_key_hashes(r.topic, r.properties, r.sys_flag, |hash| hashes.push(hash));
                index.take(at, r.store_timestamp_ms, &hashes, &mut report)?;
            }
            Step::Bad { at, to, what } => {
                report.fault(log_fault(&log, at, format!("{what}: no record up to offset {to}")));
            }
            Step::End { torn } => {
                if let Some(what) = torn {
                    let fault = log_fault(
                        &log,
                        walk.at(),
                        format!("the log ends here but is followed by non-zero bytes: {what}"),
                    );
                    report.remark(format!("{} byte {}: {}", fault.file, fault.at, fault.what));
                }
                break;
            }
        }
    }
    report.end_offset = walk.at();
    drop(bar);
    let log_starts = queues.finish(walk.at(), &mut report)?;
    index.finish(&mut report)?;
    compacted::check(&store.root, &log_starts, &mut report)?;
    check_checkpoint(&stop.checkpoint, is_found, last_ms, &mut report);
    Ok(report)
}

/// Returns a segment's path for the report. With several log directories, `name` already includes the directory.
fn log_file(log: &SegmentFiles, name: &str) -> String {
    if log.dirs.len() > 1 { name.to_owned() } else { format!("commitlog/{name}") }
}

fn log_fault(log: &SegmentFiles, at: u64, what: String) -> Fault {
    let (start, name) = log.part_of(at).map_or_else(|| (at, file_name(at)), |part| (part.start, log.name(part)));
    Fault { file: log_file(log, &name), at: at - start, what: format!("offset {at}: {what}") }
}

fn read_shutdown_state(store: &LockedStore, report: &mut Report) -> Result<ShutdownState, ToolError> {
    let path = store_files::CHECKPOINT.path(&store.root);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == ErrorKind::NotFound => {
            report.remark("checkpoint: missing".to_owned());
            Vec::new()
        }
        Err(e) => return Err(ToolError::io("read", &path)(e)),
    };
    if !bytes.is_empty() && bytes.len() as u64 != CHECKPOINT_BYTES {
        report.remark(format!("checkpoint: has {} bytes instead of {CHECKPOINT_BYTES}", bytes.len()));
    }
    let checkpoint = Checkpoint::decode(&bytes);
    let clean = !store_files::ABORT.exists(&store.root);
    let settled_below = if clean { u64::MAX } else { checkpoint.logics_phy.0 };
    Ok(ShutdownState { clean, checkpoint, settled_below })
}

/// Checks the checkpoint against the log. Faults are reported at the field's byte offset in the checkpoint file.
fn check_checkpoint(c: &Checkpoint, is_found: bool, last_ms: Option<i64>, report: &mut Report) {
    let mut fault = |at, what| report.fault(Fault { file: "checkpoint".to_owned(), at, what });
    if !is_found {
        fault(40, format!("last dispatched record is at offset {}, but no record starts there", c.logics_phy));
    }
    for (at, name, ms) in [
        (0, "physicMsgTimestamp", c.physic_ms),
        (8, "logicsMsgTimestamp", c.logics_ms),
        (16, "indexMsgTimestamp", c.index_ms),
    ] {
        if let Some(last_ms) = last_ms
            && ms > last_ms
        {
            fault(at, format!("{name} is {ms}, later than the newest record of the log, {last_ms}"));
        }
    }
}
