//! `store restore`: the command line and the progress bar. The broker's crate does the work.
use super::bar::Bar;
use super::{SOUND, ToolError};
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
    /// Restore even if a server listens at the last master's address; that master then stops uploading
    #[arg(long)]
    force: bool,
}

#[non_exhaustive]
pub struct RestoreJob<'a> {
    pub config_file: &'a Path,
    pub root: &'a Path,
    pub is_forced: bool,
    /// Called with the number of bytes downloaded so far and the total number of bytes.
    pub progress: &'a dyn Fn(u64, u64),
}

/// A function that restores a store, and returns its report.
pub type Restore = fn(&RestoreJob<'_>) -> Result<String, String>;

pub(super) fn main(args: &RestoreArgs, restore: Restore) -> Result<i32, ToolError> {
    let bar = RefCell::new(None);
    let progress = &|done, total| bar.borrow_mut().get_or_insert_with(|| Bar::new("restoring", 0, total)).at(done);
    let report =
        restore(&RestoreJob { config_file: &args.config_file, root: &args.root, is_forced: args.force, progress });
    drop(bar);
    writeln!(std::io::stdout(), "{}", report.map_err(ToolError::Unusable)?).map(|()| SOUND).map_err(ToolError::Output)
}
