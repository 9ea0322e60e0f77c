//! `dump` and `export`: write records as JSON lines: those of the kept files queue by queue, and then the commit log's.
//! Damaged ranges are reported on standard error and skipped. `export` also reads DLedger logs.
//!
//! A message that a limit or a purge has dropped is in the files until it expires. `export` leaves it out, and `dump`
//! shows only its place.
use super::bar::Bar;
use super::compacted::{self, Seen};
use super::dledger::{self, ScanItem};
use super::files::SegmentFiles;
use super::filter::Filter;
use super::log::{LogScanner, Step};
use super::{DAMAGED, IsDropped, LockedStore, ReadConfig, ReadDrops, SOUND, StoreLocation, ToolError};
use crate::json;
use crate::line::{Body, dropped_line, line};
use clap::Args;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use uringmq_proto::names;
use uringmq_proto::record::Record;
use uringmq_store::state::lock;

#[derive(Args, Debug)]
pub(crate) struct DumpArgs {
    #[command(flatten)]
    place: StoreLocation,
    /// Start at this commit log offset, which must be the start of a record, and leave out the kept files
    #[arg(long, value_name = "N")]
    offset: Option<u64>,
    #[command(flatten)]
    filter: Filter,
    /// Print at most N records
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// How to print message bodies. Bodies that a client compressed are not decompressed
    #[arg(long, value_enum, default_value_t = Body::None)]
    body: Body,
}

#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    place: StoreLocation,
    /// The topic to export
    #[arg(long)]
    topic: String,
    /// The output file, which must not exist. It has the suffix .part until the export is complete
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// How to write message bodies. Bodies that a client compressed are not decompressed
    #[arg(long, value_enum, default_value_t = Body::Base64)]
    body: Body,
}

/// Prints the records that match a filter.
struct Printer<'a, W> {
    filter: &'a Filter,
    body: Body,
    limit: u64,
    out: W,
    records: u64,
    /// The number of damaged log ranges and damaged kept files.
    damaged: u64,
    kept: Seen,
    is_dropped: IsDropped,
    lists_dropped: bool,
    /// The number of dropped records that were not printed.
    left_out: u64,
}

impl<'a, W: Write> Printer<'a, W> {
    fn new(filter: &'a Filter, body: Body, limit: u64, is_dropped: IsDropped, out: W) -> Self {
        let kept = Seen::default();
        Printer {
            filter,
            body,
            limit,
            out,
            records: 0,
            damaged: 0,
            kept,
            is_dropped,
            lists_dropped: false,
            left_out: 0,
        }
    }

    fn goes_on(&self) -> bool {
        self.records < self.limit
    }

    /// Prints a record of the log, unless the kept files have stood for it.
    fn record(&mut self, record: &Record<'_>) -> Result<(), ToolError> {
        if self.kept.has(record) { Ok(()) } else { self.print(record) }
    }

    fn print(&mut self, record: &Record<'_>) -> Result<(), ToolError> {
        if !self.filter.takes(record) {
            return Ok(());
        }
        let is_dropped = (self.is_dropped)(record);
        if is_dropped && !self.lists_dropped {
            self.left_out += 1;
            return Ok(());
        }
        let shown = if is_dropped { dropped_line(record) } else { line(record, self.body) };
        self.out.write_all(json::line(&shown).as_bytes()).map_err(ToolError::Output)?;
        self.records += 1;
        Ok(())
    }

    fn bad(&mut self, at: u64, to: u64, what: &str) {
        self.damaged += 1;
        eprintln!("uringmq store: no record from offset {at} to {to}: {what}");
    }

    /// Returns the process exit status.
    fn status(&self) -> i32 {
        if self.damaged == 0 { SOUND } else { DAMAGED }
    }
}

fn print<W: Write>(store: &LockedStore, from: Option<u64>, printer: &mut Printer<'_, W>) -> Result<(), ToolError> {
    let log = store.log()?;
    let start = match from {
        Some(at) if log.part_of(at).is_none() && at != log.end() => {
            let first = log.first();
            let end = log.end();
            return Err(ToolError::Unusable(format!(
                "--offset {at} is outside the log, which is from {first} to {end}"
            )));
        }
        Some(at) => at,
        None => skipped_by_time(&log, printer.filter)?,
    };
    let mut walk = LogScanner::new(&log, start, true);
    let mut bar = Bar::new("log", start, log.end());
    while printer.goes_on() {
        match walk.next()? {
            Step::Record => {
                bar.at(walk.at());
                printer.record(&walk.record())?;
            }
            Step::Bad { at, to, what } => printer.bad(at, to, what),
            Step::End { .. } => break,
        }
    }
    printer.out.flush().map_err(ToolError::Output)
}

fn print_kept<W: Write>(root: &Path, printer: &mut Printer<'_, W>) -> Result<(), ToolError> {
    for queue in compacted::queues(root)? {
        // A light queue keeps records of other topics.
        let may_match = |topic: &String| *topic == queue.topic || names::is_light_queue(&queue.topic);
        if !printer.goes_on() || !printer.filter.topic.as_ref().is_none_or(may_match) {
            continue;
        }
        let damaged = queue.walk(|record, place| {
            if printer.kept.add(&queue, record, place) {
                printer.print(record)?;
            }
            Ok(printer.goes_on())
        })?;
        printer.damaged += damaged.len() as u64;
        for path in damaged {
            eprintln!("uringmq store: {} does not match its checksums", path.display());
        }
    }
    Ok(())
}

fn print_dledger<W: Write>(dir: &Path, printer: &mut Printer<'_, W>) -> Result<(), ToolError> {
    dledger::walk(dir, |item| {
        match item {
            ScanItem::Record(record) => printer.record(&record)?,
            ScanItem::Bad { at, to, what } => printer.bad(at, to, what),
        }
        Ok(printer.goes_on())
    })?;
    printer.out.flush().map_err(ToolError::Output)
}

/// Returns the offset at which the scan can start. A segment is skipped if the next segment's first record is older
/// than `--from`.
fn skipped_by_time(log: &SegmentFiles, filter: &Filter) -> Result<u64, ToolError> {
    let mut start = log.first();
    let Some(from_ms) = filter.from else { return Ok(start) };
    for part in log.parts.iter().skip(1) {
        let mut walk = LogScanner::new(log, part.start, true);
        if walk.next()? != Step::Record || walk.record().store_timestamp_ms >= from_ms {
            break;
        }
        start = part.start;
    }
    Ok(start)
}

pub(crate) fn main(args: DumpArgs, read_config: ReadConfig, read_drops: ReadDrops) -> Result<i32, ToolError> {
    let store = args.place.lock_to_read(read_config)?;
    let out = BufWriter::new(io::stdout().lock());
    let is_dropped = read_drops(&store.root).map_err(ToolError::Unusable)?;
    let mut printer = Printer::new(&args.filter, args.body, args.limit.unwrap_or(u64::MAX), is_dropped, out);
    // A match would reveal the key.
    printer.lists_dropped = args.filter.key.is_none();
    if args.offset.is_none() {
        print_kept(&store.root, &mut printer)?;
    }
    print(&store, args.offset, &mut printer)?;
    Ok(printer.status())
}

pub(crate) fn export(args: ExportArgs, read_config: ReadConfig, read_drops: ReadDrops) -> Result<i32, ToolError> {
    let dledger = dledger::data_dirs(&args.place.root)?;
    if dledger.len() > 1 {
        let all: Vec<String> = dledger.iter().map(|dir| dir.display().to_string()).collect();
        return Err(ToolError::Unusable(format!(
            "found logs of several DLedger replicas; specify one of {}",
            all.join(", ")
        )));
    }
    let store = if dledger.is_empty() {
        args.place.lock_to_read(read_config)?
    } else {
        args.place.lock_any_to_read(read_config)?
    };
    // If the path is a replica's directory, the lock file is in the enclosing store.
    let _store_lock = match dledger.first().and_then(|dir| dir.parent()?.parent()) {
        Some(store) if store != args.place.root => lock::lock_to_read(store)?,
        _ => None,
    };
    if args.output.as_os_str() == "-" {
        return Err(ToolError::Unusable("-o needs a file; `store dump` writes to standard output".to_owned()));
    }
    if args.output.exists() {
        return Err(ToolError::Unusable(format!("{} exists already", args.output.display())));
    }
    let is_dropped = read_drops(&store.root).map_err(ToolError::Unusable)?;
    let mut name = args.output.clone().into_os_string();
    name.push(".part");
    let part = PathBuf::from(name);
    let create = OpenOptions::new().write(true).create(true).truncate(true).open(&part);
    let out = BufWriter::new(create.map_err(ToolError::io("create", &part))?);
    let filter = Filter { topic: Some(args.topic.clone()), ..Filter::default() };
    let mut printer = Printer::new(&filter, args.body, u64::MAX, is_dropped, out);
    print_kept(&store.root, &mut printer)?;
    // In a DLedger store, the plain commit log holds the messages from before DLedger was enabled.
    print(&store, None, &mut printer)?;
    for dir in &dledger {
        print_dledger(dir, &mut printer)?;
    }
    let (records, left_out) = (printer.records, printer.left_out);
    let status = printer.status();
    let file: File = printer.out.into_inner().map_err(|e| ToolError::Output(e.into_error()))?;
    file.sync_all().map_err(ToolError::io("sync", &part))?;
    fs::rename(&part, &args.output).map_err(ToolError::io("rename", &part))?;
    println!("{records} messages of {} in {}", args.topic, args.output.display());
    if left_out > 0 {
        println!("left out, because a purge or a limit has dropped them: {left_out}");
    }
    Ok(status)
}
