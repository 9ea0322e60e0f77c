//! Writes a run's report and saves its result. `bench report` reads saved results again, and compares two.
use super::page::{DATA_MARKS, page};
use super::result::{FORMAT, Run};
use super::view::View;
use super::{differences, verdict};
use crate::support::error::BenchError;
use clap::Args;
use std::path::{Path, PathBuf};

/// Where a measuring command puts its result.
#[derive(Args, Debug, Clone)]
pub(crate) struct Outputs {
    /// Also write the report to this self-contained HTML file; `bench report` can compare two of them
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Also save the whole result to this JSON file, for `bench report` or your own tools
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

impl Outputs {
    pub(crate) fn are_wanted(&self) -> bool {
        self.html.is_some() || self.save.is_some()
    }

    /// Refuses a path that would fail only after the measurements.
    pub(crate) fn check(&self) -> Result<(), BenchError> {
        if self.html.is_some() && self.html == self.save {
            return Err(BenchError::Process("--html and --save name the same file".to_owned()));
        }
        for (flag, path) in [("--html", &self.html), ("--save", &self.save)] {
            let Some(path) = path else { continue };
            let existed = path.symlink_metadata().is_ok();
            let opened = std::fs::OpenOptions::new().append(true).create(true).open(path);
            opened.map_err(BenchError::io(format!("{flag} {}", path.display())))?;
            if !existed {
                std::fs::remove_file(path).map_err(BenchError::io(format!("{flag} {}", path.display())))?;
            }
        }
        Ok(())
    }

    pub(crate) fn write(&self, run: &Run) -> Result<(), BenchError> {
        if let Some(path) = &self.save {
            write(path, &(serde_json::to_string_pretty(run).expect("plain numbers and text") + "\n"))?;
        }
        self.html.as_ref().map_or(Ok(()), |path| write(path, &page(&View::of(run))))
    }
}

/// A file that exists is kept under the suffix `.previous`, because a measurement cannot always be repeated.
fn write(path: &Path, text: &str) -> Result<(), BenchError> {
    if path.symlink_metadata().is_ok_and(|old| old.is_file() && old.len() > 0) {
        let mut previous = path.as_os_str().to_owned();
        previous.push(".previous");
        std::fs::rename(path, &previous).map_err(BenchError::io(format!("keeping the old {}", path.display())))?;
        eprintln!("The old {} is now {}.", path.display(), previous.display());
    }
    std::fs::write(path, text).map_err(BenchError::io(format!("writing {}", path.display())))
}

/// The verdicts on a run, as lines for a terminal.
pub(crate) fn verdicts(run: &Run) -> String {
    text_of(&View::of(run))
}

pub(super) fn text_of(view: &View<'_>) -> String {
    let mut lines = Vec::from_iter(verdict::paragraphs(view).iter().map(verdict::Paragraph::to_text));
    let found = differences::between_runs(view);
    if !found.is_empty() {
        lines.push("What differed between the runs:".to_owned());
        lines.extend(found.iter().map(|it| format!("  - {}: {} -> {}", it.subject, it.values[0], it.values[1])));
    } else if view.runs.len() > 1 {
        lines.push("The hosts, builds, settings and methods were the same.".to_owned());
    }
    // A broker or a saved file supplies some of this text, which must not control the terminal.
    lines.join("\n").replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}

#[derive(Args, Debug)]
pub(crate) struct ReportArgs {
    /// A file that --save or --html of sweep, ramp or compare has written
    result: PathBuf,
    /// A later result, to compare with the first
    after: Option<PathBuf>,
    /// Also write the report to this self-contained HTML file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

pub(crate) fn main(args: ReportArgs) -> Result<(), BenchError> {
    let before = read(&args.result)?;
    let after = args.after.as_deref().map(read).transpose()?;
    let view = after.as_ref().map_or_else(|| View::of(&before), |after| View::before_and_after(&before, after));
    if let Some(path) = &args.html {
        let target = path.canonicalize().ok();
        if target.is_some()
            && [&args.result].into_iter().chain(&args.after).any(|input| input.canonicalize().ok() == target)
        {
            return Err(BenchError::Process(format!("--html {} would overwrite a result", path.display())));
        }
        write(path, &page(&view))?;
    }
    println!("{}", text_of(&view));
    Ok(())
}

fn read(path: &Path) -> Result<Run, BenchError> {
    let text = std::fs::read_to_string(path).map_err(BenchError::io(format!("reading {}", path.display())))?;
    parse(&text).map_err(|why| BenchError::Process(format!("{}: {why}", path.display())))
}

pub(super) fn parse(text: &str) -> Result<Run, String> {
    let embedded = || Some(text.rsplit_once(DATA_MARKS[0])?.1.split_once(DATA_MARKS[1])?.0);
    let without_result = "this page holds no result; a comparison cannot be read back, so name its two results";
    let json =
        if text.starts_with('<') { embedded().filter(|json| !json.is_empty()).ok_or(without_result)? } else { text };
    let unreadable =
        |error| format!("not a file that --save or --html of sweep, ramp or compare has written ({error})");
    let value: serde_json::Value = serde_json::from_str(json).map_err(unreadable)?;
    match value["format"].as_u64() {
        Some(format) if format > u64::from(FORMAT) => {
            Err(format!("its format is {format}, and this release reads up to {FORMAT}"))
        }
        _ => serde_json::from_value(value).map_err(unreadable),
    }
}
