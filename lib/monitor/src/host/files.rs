//! Reads `/sys` and `/proc` below a root directory, so that tests can supply copies. A missing file is no error.
use std::path::{Path, PathBuf};

/// Bounds the list that a damaged range would allocate.
const CPUS_MAX: usize = 8192;

pub(super) struct Files {
    root: PathBuf,
}

impl Files {
    pub(crate) fn below(root: &Path) -> Files {
        Files { root: root.to_owned() }
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.root.join(file)
    }

    pub(crate) fn text(&self, file: &str) -> Option<String> {
        text_of(&self.path(file))
    }

    pub(crate) fn cpu_list(&self, file: &str) -> Vec<usize> {
        self.text(file).and_then(|text| parse_cpus(&text)).unwrap_or_default()
    }

    /// The numbers that follow `prefix` in the names of a directory's entries, in ascending order.
    pub(crate) fn numbered(&self, dir: &str, prefix: &str) -> Vec<u32> {
        let entries = std::fs::read_dir(self.path(dir)).into_iter().flatten().flatten();
        let mut numbers =
            Vec::from_iter(entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()));
        numbers.sort_unstable();
        numbers
    }
}

/// A file's text without the white space around it. A process can give itself a name that is not UTF-8.
pub(super) fn text_of(path: &Path) -> Option<String> {
    Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).trim().to_owned())
}

/// Parses a list such as `0-3,8`.
pub(super) fn parse_cpus(text: &str) -> Option<Vec<usize>> {
    let mut cpus = Vec::new();
    for range in text.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        cpus.extend(first.parse::<usize>().ok()?..=last.parse::<usize>().ok()?.min(CPUS_MAX));
    }
    Some(cpus)
}

pub(super) fn show_cpus(cpus: &[usize]) -> String {
    let mut cpus = cpus.to_vec();
    cpus.sort_unstable();
    cpus.dedup();
    let range = |run: &[usize]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    Vec::from_iter(cpus.chunk_by(|a, b| a + 1 == *b).map(range)).join(",")
}
