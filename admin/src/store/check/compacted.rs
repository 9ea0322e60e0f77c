//! Verifies the checksums of the files that hold the older messages of compaction topics.
use crate::store::ToolError;
use crate::store::report::{Fault, Report};
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_store::derived::compaction;

/// None if `dir` is no directory.
fn paths_in(dir: &Path) -> Result<Vec<PathBuf>, ToolError> {
    if !dir.is_dir() {
        return Ok(Vec::new());
    }
    let paths = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(ToolError::io("list", dir))
}

pub(super) fn check(root: &Path, report: &mut Report) -> Result<(), ToolError> {
    for topic in paths_in(&root.join(compaction::DIR))? {
        for queue in paths_in(&topic)? {
            for path in paths_in(&queue)? {
                if path.file_name().is_some_and(|name| compaction::is_run(&name.to_string_lossy()))
                    && !compaction::is_intact(&fs::read(&path).map_err(ToolError::io("read", &path))?)
                {
                    let file = path.strip_prefix(root).unwrap_or(&path).display().to_string();
                    report.fault(Fault { file, at: 0, what: "does not match its checksums".to_owned() });
                }
            }
        }
    }
    Ok(())
}
