//! Keeps a mistyped `--dir` from becoming a new, empty node next to the real one.
use super::card::{self, Store};
use super::waiting::{Step, fail};
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_broker_rules::config::BrokerConfig;

/// The search below `--dir` descends this many levels, and reads this many entries of each directory.
const DEPTH_MAX: usize = 2;
const ENTRIES_MAX: usize = 100;

/// Refuses the first start in a directory that lies inside or above that of a node.
pub(super) fn check_not_nested(dir: &Path, config: &BrokerConfig) -> Step<()> {
    if is_of_node(dir) || Store::of(config) != Store::Empty {
        return Ok(());
    }
    match other_node(&std::path::absolute(dir).map_err(fail)?) {
        None => Ok(()),
        Some(other) => Err(fail(format!(
            "--dir {0} is empty, but {1} has the data of a node. Start with --dir {1}; for a new node, choose a \
             directory that is neither inside nor above that one",
            dir.display(),
            other.display()
        ))),
    }
}

fn is_of_node(dir: &Path) -> bool {
    dir.join(card::FILE).is_file()
}

fn other_node(dir: &Path) -> Option<PathBuf> {
    let above = dir.ancestors().skip(1).find(|ancestor| is_of_node(ancestor));
    above.map(Path::to_owned).or_else(|| node_below(dir, DEPTH_MAX))
}

fn node_below(dir: &Path, depth: usize) -> Option<PathBuf> {
    if depth == 0 {
        return None;
    }
    let mut children = fs::read_dir(dir).ok()?.flatten().take(ENTRIES_MAX).map(|entry| entry.path());
    children.find_map(|child| if is_of_node(&child) { Some(child) } else { node_below(&child, depth - 1) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_found_from_above_and_from_inside_but_not_from_beside() {
        let root = tempfile::tempdir().unwrap();
        let node = root.path().join("uringmq/store");
        fs::create_dir_all(&node).unwrap();
        fs::write(node.join(card::FILE), "").unwrap();
        for dir in ["", "uringmq", "uringmq/store/store", "uringmq/store/a/b"] {
            assert_eq!(other_node(&root.path().join(dir)).as_ref(), Some(&node), "{dir}");
        }
        assert_eq!(other_node(&root.path().join("uringmq/second")), None);
    }
}
