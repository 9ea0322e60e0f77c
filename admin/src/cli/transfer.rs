//! `export` and `import`: messages as JSON lines, in the format of `uringmq store export`.
use super::error::{Error, Result};
use super::find::FilterArgs;
use super::flags::{OptionalFlag, Parsed, within};
use super::output::{self, Output};
use super::{input, progress};
use crate::cluster::Cluster;
use crate::cluster::messages::Message;
use crate::cluster::scan::{Order, Scan};
use crate::cluster::transfer::{Importer, parse_line};
use clap::{Args, Subcommand};
use serde_json::json;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Write a topic's messages as JSON lines, the oldest first
    Export(ExportArgs),
    /// Send the messages of an export, with their ids, keys, tags and properties
    Import(ImportArgs),
}

#[derive(Args)]
#[group(skip)]
pub(super) struct ExportArgs {
    /// The topic
    #[arg(short = 't', long)]
    topic: String,
    /// A new file [default: standard output]
    #[arg(short = 'o', long)]
    output: Option<PathBuf>,
    #[command(flatten)]
    filter: FilterArgs,
}

#[derive(Args)]
#[group(skip)]
pub(super) struct ImportArgs {
    /// The export. All its lines are checked before the first is sent, unless it is a pipe or - for standard input
    #[arg(id = "FILE")]
    file: PathBuf,
    /// Send to this topic instead of each line's own
    #[arg(short = 't', long)]
    topic: Option<String>,
    /// Start at this line, to resume after a failure
    #[arg(long, value_parser = within(1..=u64::MAX))]
    from_line: Option<Parsed<u64>>,
    /// Only check the lines
    #[arg(long)]
    dry_run: bool,
}

impl Command {
    pub fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        match self {
            Self::Export(args) => {
                let filter = args.filter.get()?;
                let scan = Scan::open(cluster, &args.topic, &filter, Order::OldestFirst, None)?;
                export(out, scan, &|message| filter.matches(message), args.output.as_deref())
            }
            Self::Import(args) => import(cluster, args, out),
        }
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |cause| Error::File { path: path.to_owned(), cause }
}

/// A file has the suffix `.part` until it is complete.
pub(super) fn export(
    out: &Output<'_>,
    mut scan: Scan<'_>,
    is_wanted: &dyn Fn(&Message) -> bool,
    path: Option<&Path>,
) -> Result<()> {
    let mut each_line = |write: &mut dyn FnMut(&[u8]) -> Result<()>, shows_progress: bool| {
        let (bar, mut count) = (shows_progress.then(|| progress::bar("exporting", scan.left())), 0u64);
        while let Some(message) = scan.next()? {
            bar.iter().for_each(|bar| bar.set_position(scan.scanned));
            if is_wanted(&message) {
                write(message.to_line().as_bytes())?;
                count += 1;
            }
        }
        Ok::<_, Error>(count)
    };
    let Some(path) = path else { return each_line(&mut output::write, false).map(drop) };
    if path.exists() {
        return Err(at(path)(io::Error::new(io::ErrorKind::AlreadyExists, "it exists already")));
    }
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = Path::new(&part);
    let mut file = BufWriter::new(File::create(part).map_err(at(part))?);
    let count = each_line(&mut |line| file.write_all(line).map_err(at(part)), true)?;
    file.flush()
        .and_then(|()| file.get_ref().sync_all())
        .and_then(|()| std::fs::rename(part, path))
        .map_err(at(part))?;
    out.finish(json!({"exported": count, "file": path.display().to_string()}))
}

fn import(cluster: &Cluster, args: &ImportArgs, out: &Output<'_>) -> Result<()> {
    let (first, is_stdin) = (args.from_line.get_or(1)?, args.file == Path::new("-"));
    let each_message = |each: &mut dyn FnMut(u64, &Message) -> Result<()>| {
        let mut each_line = |number, line: &[u8]| {
            if number < first || line.trim_ascii().is_empty() {
                return Ok(());
            }
            let messages = parse_line(line, args.topic.as_deref()).map_err(|why| Error::BadLine { number, why })?;
            messages.iter().try_for_each(|message| each(number, message))
        };
        match is_stdin {
            true => input::each_numbered_line(io::stdin().lock(), &mut each_line),
            false => input::each_numbered_line(
                BufReader::new(File::open(&args.file).map_err(at(&args.file))?),
                &mut each_line,
            ),
        }
    };
    let (mut total, mut sent, mut importer) = (0u64, 0u64, Importer::new(cluster));
    if args.dry_run || (!is_stdin && args.file.is_file()) {
        each_message(&mut |_, _| {
            total += 1;
            Ok(())
        })?;
    }
    if args.dry_run {
        return out.finish(json!({"imported": total, "dryRun": true}));
    }
    let bar = progress::bar("importing", total);
    let outcome = each_message(&mut |number, message| {
        importer.send(message).map_err(|failure| Error::BadLine { number, why: failure.text })?;
        sent += 1;
        bar.set_position(sent);
        Ok(())
    });
    drop(bar);
    match outcome {
        Err(Error::BadLine { number, why }) if sent > 0 => Err(Error::PartlyImported { number, why, sent }),
        outcome => outcome.and_then(|()| out.finish(json!({"imported": sent, "dryRun": false}))),
    }
}
