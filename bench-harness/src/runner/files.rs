//! Writes a run's report and saves its result. `bench report` reads saved results again, and compares two.
use super::observe;
use crate::support::error::BenchError;
use clap::Args;
use std::path::{Path, PathBuf};
use uringmq_bench_report::page::page;
use uringmq_bench_report::result::{Fact, Run};
use uringmq_bench_report::text::{parse, text_of, to_json};
use uringmq_bench_report::view::View;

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

    /// Starts a run. It examines the host and the floor of `dir`, which takes seconds, only if a file will show them.
    pub(crate) fn begin(&self, title: &str, method: Vec<Fact>, dir: &Path, size: u32) -> Run {
        if self.are_wanted() { observe::begin(title, method, Some(dir), size) } else { Run::default() }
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
            write(path, &to_json(run))?;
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

#[derive(Args, Debug)]
pub(crate) struct ReportArgs {
    /// A file that --save or --html of sweep, ramp, group or compare has written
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
