//! Lists, edits and damages the files of a server.
use super::tool::Run;
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The entries of a directory, sorted; none if it does not exist.
pub(crate) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()));
    files.sort();
    files
}

/// Opens an existing file for changes in place.
pub(crate) fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Inverts the bits of `mask` in one byte.
pub(crate) fn flip(path: &Path, at: u64, mask: u8) {
    let file = open(path);
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ mask], at).unwrap();
}

pub(crate) fn zero(path: &Path, at: u64, bytes: usize) {
    open(path).write_all_at(&vec![0; bytes], at).unwrap();
}

pub(crate) fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))).expect("JSON")
}

pub(crate) fn edit_json(path: &Path, change: impl FnOnce(&mut Value)) {
    let mut value = read_json(path);
    change(&mut value);
    fs::write(path, value.to_string()).unwrap();
}

/// Runs `tar` in `dir`. `action` is a group of flags that ends with `f`, such as `-czf`.
pub(crate) fn tar(dir: &Path, action: &str, archive: &Path, more: &[&str]) {
    Command::new("tar").arg("-C").arg(dir).arg(action).arg(archive).args(more).run().succeeds();
}

/// Unpacks a fixture and preserves modification times, which the broker uses to distinguish an edited metadata file
/// from a corrupted one.
pub(crate) fn unpack(archive: &Path, into: &Path) {
    tar(into, "-xzf", archive, &["--no-same-owner", "--warning=no-timestamp"]);
}

/// A shared-memory directory for ring buffers, and the broker settings that use it.
pub(crate) fn ring_dir() -> (TempDir, String) {
    let dir = TempDir::new_in("/dev/shm").unwrap();
    let settings =
        format!("asyncFlushAck=MEMORY\nasyncFlushRingDir={}\nasyncFlushRingBytes=65536", dir.path().display());
    (dir, settings)
}

/// `text` in UTF-16, without a byte order mark.
pub(crate) fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

/// `text` as Windows editors save it, with CRLF and a byte order mark, in UTF-16LE, UTF-16BE and UTF-8.
pub(crate) fn marked(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()]
}
