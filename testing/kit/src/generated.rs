//! Checks the files that are generated from the code's tables.
use std::path::{Path, PathBuf};

/// Ends a generated part that does not reach the end of its page.
const END: &str = "<!-- end -->";

fn path_of(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

/// Asserts that a file of the repository is `wanted`. With `UPDATE=1`, writes it instead.
#[track_caller]
pub fn check_file(file: &str, wanted: &str) {
    if std::env::var("UPDATE").as_deref() == Ok("1") {
        std::fs::write(path_of(file), wanted).expect(file);
    }
    let text = std::fs::read_to_string(path_of(file)).expect(file);
    let new = wanted.lines().filter(|line| !text.lines().any(|old| old == *line));
    assert!(text == wanted, "{file} is out of date; run this test with UPDATE=1. It lacks {:#?}", Vec::from_iter(new));
}

/// Like [`check_file`], for the part of a page that follows `mark`.
#[track_caller]
pub fn check_part(page: &str, mark: &str, wanted: &str) {
    let text = std::fs::read_to_string(path_of(page)).expect(page);
    let (before, rest) = text.split_once(mark).expect(mark);
    let after = rest.find(END).map_or("", |end| &rest[end..]);
    check_file(page, &[before, mark, wanted, after].concat());
}
