//! `export` and `import`: messages as JSON lines, in the format of `uringmq store export`.
use crate::error::{Error, Result};
use crate::find::FilterArgs;
use crate::flags::{OptionalFlag, Parsed, Parser, within};
use crate::input::BeforeRead;
use crate::interrupt::Interrupt;
use crate::output::{self, Output};
use crate::{input, progress};
use clap::{Args, Subcommand};
use serde_json::json;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use uringmq_admin::cluster::audit::Action;
use uringmq_admin::cluster::messages::Message;
use uringmq_admin::cluster::scan::{Order, Scan};
use uringmq_admin::cluster::transfer::{Checker, Importer, Stopped, parse_line};
use uringmq_admin::cluster::{Cluster, Outcome};
use uringmq_base::ranges::Ranges;
use uringmq_config::typed;

const READ_BYTES: usize = 1 << 20;
/// The note of a dry run. A broker has no request that tests a user's right without using it.
pub(crate) const SENDING_NOT_CHECKED: &str = "a dry run sends nothing, so the right to send was not checked";

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Write a topic's messages as JSON lines, the oldest first
    Export(ExportArgs),
    /// Send the messages of an export, with their ids, keys, tags and properties
    Import(ImportArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ExportArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// A new file, or - for standard output [default: -]
    #[arg(short = 'o', long)]
    output: Option<PathBuf>,
    /// Also export the timers and delayed messages that still wait; an import delivers them at their time
    #[arg(long)]
    waiting: bool,
    #[command(flatten)]
    filter: FilterArgs,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ImportArgs {
    /// The export. All its lines are checked before the first is sent, unless it is a pipe or - for standard input
    #[arg(id = "FILE")]
    file: PathBuf,
    /// Send to this topic instead of each line's own
    #[arg(short = 't', long)]
    topic: Option<String>,
    /// Start at this line, to resume after a failure
    #[arg(long, value_parser = within(1..=u64::MAX))]
    from_line: Option<Parsed<u64>>,
    /// Leave out these lines, as in 7,9-12. A failure names the lines that other queues have taken already
    #[arg(long, value_parser = Parser::new("line numbers and ranges, such as 7,9-12", line_numbers))]
    skip_lines: Option<Parsed<Ranges>>,
    /// Drop the unknown fields of a line, instead of refusing it
    #[arg(long)]
    ignore_unknown: bool,
    /// Only check the lines, and that their topics exist. The right to send is not checked
    #[arg(long)]
    dry_run: bool,
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::Export(args) => {
                let filter = args.filter.get()?;
                let scheduled = args.waiting.then(|| cluster.scheduled(&args.topic)).transpose()?;
                let mut scan = Scan::open(cluster, &args.topic, &filter, Order::OldestFirst, None)?;
                scan.use_tags(&filter);
                if scheduled.is_none() {
                    cluster.warn_of_unexported(&args.topic);
                }
                let mut waiting = scheduled.iter().flat_map(|scheduled| scheduled.messages());
                let is_wanted = |message: &Message| {
                    let matches = filter.matches(message);
                    if matches && let Some(scheduled) = &scheduled {
                        scheduled.note_exported(message);
                    }
                    matches
                };
                export(out, (scan, &mut waiting), &is_wanted, args.output.as_deref())
            }
            Self::Import(args) => import(cluster, args, out),
        }
    }
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> Error {
    move |cause| Error::File { path: path.to_owned(), cause }
}

/// Writes the messages of a scan, and then `others`. The audit record comes first, so that a killed export has one too.
pub(crate) fn export(
    out: &Output<'_>,
    source: (Scan<'_>, &mut dyn Iterator<Item = Outcome<Message>>),
    is_wanted: &dyn Fn(&Message) -> bool,
    path: Option<&Path>,
) -> Result<()> {
    let details = path.map(|path| format!("to {}", path.display()));
    let name = source.0.topic.to_string();
    let topic = Some(&*name).filter(|topic| !topic.is_empty());
    let action = Action { kind: "export", topic, details: details.as_deref(), ..Action::default() };
    out.cluster.announce(&action)?;
    write_all(out, source, is_wanted, path).inspect_err(|error| {
        // The export's own error says more than a failure to record it.
        let _ = out.cluster.announce(&Action { failure: Some(&error.to_string()), ..action });
    })
}

/// A file has the suffix `.part` until it is complete.
fn write_all(
    out: &Output<'_>,
    (mut scan, others): (Scan<'_>, &mut dyn Iterator<Item = Outcome<Message>>),
    is_wanted: &dyn Fn(&Message) -> bool,
    path: Option<&Path>,
) -> Result<()> {
    let mut each_line = |write: &mut dyn FnMut(&[u8]) -> Result<()>, shows_progress: bool| {
        let bar = shows_progress.then(|| progress::bar("exporting", scan.left()));
        let mut count = 0u64;
        while let Some(message) = scan.next_message().transpose().or_else(|| others.next()).transpose()? {
            if let Some(bar) = &bar {
                bar.set_position(scan.scanned);
            }
            if is_wanted(&message) {
                write(message.to_line().as_bytes())?;
                count += 1;
            }
        }
        Ok::<_, Error>(count)
    };
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        return each_line(&mut output::write, false).map(drop);
    };
    if path.exists() {
        return Err(file_error(path)(io::Error::new(io::ErrorKind::AlreadyExists, "it exists already")));
    }
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = Path::new(&part);
    let mut file = BufWriter::new(File::create(part).map_err(file_error(part))?);
    let count = each_line(&mut |line| file.write_all(line).map_err(file_error(part)), true)?;
    file.flush()
        .and_then(|()| file.get_ref().sync_all())
        .and_then(|()| std::fs::rename(part, path))
        .map_err(file_error(part))?;
    out.finish(json!({"exported": count, "file": path.display().to_string()}))
}

fn line_numbers(text: &str) -> Option<Ranges> {
    let mut lines = Ranges::default();
    for item in typed::list(text).ok()? {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let first = first.parse::<u64>().ok().filter(|first| *first > 0)?;
        let last = last.parse::<u64>().ok().filter(|last| *last >= first)?;
        lines.add(first, last.checked_add(1)?);
    }
    Some(lines)
}

impl ImportArgs {
    fn is_stdin(&self) -> bool {
        self.file == Path::new("-")
    }

    fn open(&self) -> Result<Box<dyn Read>> {
        if self.is_stdin() {
            return Ok(Box::new(io::stdin()));
        }
        Ok(Box::new(File::open(&self.file).map_err(file_error(&self.file))?))
    }

    /// Calls `each` with the number and the messages of every line that is to be imported.
    fn each_line(&self, input: impl Read, mut each: impl FnMut(u64, Vec<Message>) -> Result<()>) -> Result<()> {
        let first = self.from_line.get_or(1)?;
        let skipped = self.skip_lines.get()?.unwrap_or_default();
        let mut last = 0;
        input::each_numbered_line(BufReader::with_capacity(READ_BYTES, input), &mut |number, line| {
            last = number;
            if number < first || skipped.contains(number) || line.trim_ascii().is_empty() {
                return Ok(());
            }
            let messages = parse_line(line, self.topic.as_deref(), self.ignore_unknown);
            each(number, messages.map_err(|why| Error::BadLine { number, why })?)
        })?;
        // An import that is interrupted after its last line resumes at the next one.
        if first > last + 1 {
            return Err(Error::BadLine { number: first, why: format!("--from-line is beyond the last line, {last}") });
        }
        Ok(())
    }

    /// Returns the error that says how to resume.
    fn error_of(&self, mut stopped: Stopped, sent: u64) -> Error {
        if stopped.why.contains("MESSAGE_ILLEGAL") {
            stopped.why += "; correct the line, or add it to --skip-lines";
        }
        if sent == 0 {
            return Error::BadLine { number: stopped.line, why: stopped.why };
        }
        let skipped = self.skip_lines.get().ok().flatten().unwrap_or_default();
        skipped.iter().for_each(|(from, to)| stopped.done.add(from, to));
        let skip = stopped.later_lines().map(|lines| format!(" --skip-lines {lines}"));
        let flags = format!("--from-line {}{}", stopped.resume_at, skip.unwrap_or_default());
        Error::PartlyImported { number: stopped.line, why: stopped.why, sent, flags }
    }
}

fn import(cluster: &Cluster, args: &ImportArgs, out: &Output<'_>) -> Result<()> {
    let mut total = 0;
    if args.dry_run || (!args.is_stdin() && args.file.is_file()) {
        let mut checker = Checker::new(cluster, args.dry_run);
        args.each_line(args.open()?, |number, messages| {
            messages
                .iter()
                .try_for_each(|message| checker.check(message))
                .map_err(|why| Error::BadLine { number, why })?;
            total += messages.len() as u64;
            Ok(())
        })?;
    }
    if args.dry_run {
        out.note(SENDING_NOT_CHECKED);
        return out.finish(json!({"imported": total, "dryRun": true}));
    }
    out.print_warnings();
    let input = args.open()?;
    let bar = progress::bar("importing", total);
    let importer = RefCell::new(Importer::new(cluster));
    // A read can return only an `io::Error`, so the real cause is kept here.
    let failure = RefCell::new(None);
    let stop_reading = |stopped: Stopped| {
        failure.replace(Some(stopped));
        io::Error::other("the import has stopped")
    };
    let interrupt = Interrupt::catch();
    let go_on = || if interrupt.is_requested() { Err(io::Error::other("interrupted")) } else { Ok(()) };
    let mut next_line = args.from_line.get_or(1)?;
    // A read from a pipe can take any time, and the messages that have arrived must not wait for it.
    let before = || importer.borrow_mut().flush().map_err(stop_reading).and_then(|()| go_on());
    let read = args.each_line(BeforeRead { input, before }, |number, messages| {
        go_on().map_err(Error::Input)?;
        next_line = number + 1;
        bar.set_position(importer.borrow().sent);
        importer.borrow_mut().push(number, messages).map_err(stop_reading).map_err(Error::Input)
    });
    let mut importer = importer.into_inner();
    let stopped = failure.into_inner().or_else(|| importer.flush().err());
    drop(bar);
    match (stopped, read) {
        (Some(stopped), _) => Err(args.error_of(stopped, importer.sent)),
        (None, Err(Error::BadLine { number, why })) => Err(args.error_of(Stopped::at(number, why), importer.sent)),
        (None, Err(Error::Input(cause))) => {
            Err(args.error_of(Stopped::at(next_line, cause.to_string()), importer.sent))
        }
        (None, read) => read.and_then(|()| out.finish(json!({"imported": importer.sent, "dryRun": false}))),
    }
}
