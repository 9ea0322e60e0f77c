//! Reads the files that hold the older messages of compaction topics.
use super::ToolError;
use super::report::{Fault, Report};
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_proto::record::{self, Found, Record};
use uringmq_store::derived::compaction;

/// Returns the sorted paths in `dir`, or an empty list if `dir` is not a directory.
fn paths_in(dir: &Path) -> Result<Vec<PathBuf>, ToolError> {
    if !dir.is_dir() {
        return Ok(Vec::new());
    }
    let paths = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = paths.map_err(ToolError::io("list", dir))?;
    paths.sort();
    Ok(paths)
}

/// Hands each record of a topic's directory to `each`, queue by queue. Returns the files that are damaged.
fn walk(topic: &Path, mut each: impl FnMut(&Record<'_>) -> Result<(), ToolError>) -> Result<Vec<PathBuf>, ToolError> {
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut damaged = Vec::new();
    for queue in paths_in(topic)?.iter().filter(|queue| name(queue).parse::<u32>().is_ok()) {
        for path in paths_in(queue)?.into_iter().filter(|path| compaction::is_run(&name(path))) {
            let file = fs::read(&path).map_err(ToolError::io("read", &path))?;
            let Some(mut records) = compaction::records_of(&file) else {
                damaged.push(path);
                continue;
            };
            while let Ok(Found::Record(record)) = record::parse(records, false) {
                each(&record)?;
                records = &records[record.bytes..];
            }
        }
    }
    Ok(damaged)
}

/// Like [`walk`], but finds the topic's directory by the topic name.
pub(super) fn each_record(
    root: &Path,
    topic: &str,
    each: impl FnMut(&Record<'_>) -> Result<(), ToolError>,
) -> Result<Vec<PathBuf>, ToolError> {
    let dir = paths_in(&root.join(compaction::DIR))?
        .into_iter()
        .find(|dir| dir.file_name().is_some_and(|name| name == topic));
    dir.map_or(Ok(Vec::new()), |dir| walk(&dir, each))
}

pub(super) fn check(root: &Path, report: &mut Report) -> Result<(), ToolError> {
    for topic in paths_in(&root.join(compaction::DIR))? {
        for path in walk(&topic, |_| Ok(()))? {
            let file = path.strip_prefix(root).unwrap_or(&path).display().to_string();
            report.fault(Fault { file, at: 0, what: "does not match its checksums".to_owned() });
        }
    }
    Ok(())
}
