//! `store restore`: the command line and the progress bar. The broker's crate does the work.
use super::bar::Bar;
use super::{SOUND, ToolError};
use crate::time;
use clap::Args;
use std::cell::RefCell;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    /// An empty directory for the new store (the broker's storePathRootDir)
    #[arg(value_name = "PATH")]
    root: PathBuf,
    /// The lost broker's properties file, with its brokerClusterName, brokerName and tieredStoreUrl
    #[arg(short, long = "configFile", value_name = "FILE")]
    config_file: PathBuf,
    /// Restore even if the last master runs; that master then loses the tier
    #[arg(long)]
    force: bool,
    /// For a drill beside production: neither the restore nor the new store's broker writes to the bucket
    #[arg(long, conflicts_with = "force")]
    read_only: bool,
    /// Restore the state of this time, within the grace period, such as 90m or '2026-01-31 08:00:00'
    #[arg(long, value_name = "TIME", value_parser = time::parse, allow_hyphen_values = true)]
    at: Option<i64>,
    /// Restore less than the newest state, because of --at or of missing objects; without this, that is only shown
    #[arg(long)]
    yes: bool,
}

pub struct RestoreJob<'a> {
    pub config_file: &'a Path,
    pub root: &'a Path,
    pub is_forced: bool,
    pub is_read_only: bool,
    pub at_ms: Option<i64>,
    /// Whether less than the newest state may be restored.
    pub may_drop: bool,
    /// Called with the number of bytes downloaded so far and the total number of bytes.
    pub progress: &'a dyn Fn(u64, u64),
}

/// A function that restores a store, and returns its report.
pub(crate) type Restore = fn(&RestoreJob<'_>) -> Result<String, String>;

pub(super) fn main(args: &RestoreArgs, restore: Restore) -> Result<i32, ToolError> {
    if let Some(at_ms) = args.at {
        eprintln!("note: --at is {}", time::describe(at_ms));
    }
    let bar = RefCell::new(None);
    let progress = &|done, total| bar.borrow_mut().get_or_insert_with(|| Bar::new("restoring", 0, total)).at(done);
    let report = restore(&RestoreJob {
        config_file: &args.config_file,
        root: &args.root,
        is_forced: args.force,
        is_read_only: args.read_only,
        at_ms: args.at,
        may_drop: args.yes,
        progress,
    });
    drop(bar);
    writeln!(std::io::stdout(), "{}", report.map_err(ToolError::Unusable)?).map(|()| SOUND).map_err(ToolError::Output)
}
