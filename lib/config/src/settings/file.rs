//! Reads a configuration file, and writes changed values back. All file access here is blocking.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::ConfigError;
use crate::properties;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use uringmq_base::text_file;

/// The text of a file in UTF-8 or UTF-16. Comments in old files may be in any encoding, so only values must be valid
/// UTF-8, which [`readable`](super::readable) checks.
pub fn read(path: &Path) -> Result<String, ConfigError> {
    text_file::read(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

/// Returns the file content `old` with `changes` applied. UTF-16 becomes UTF-8, and the other lines keep their text.
fn edited(old: &[u8], changes: &[(String, String)]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    text_file::transcoded(old).read_to_end(&mut bytes)?;
    let mark = text_file::BYTE_ORDER_MARK.as_bytes();
    let lines = bytes.split_inclusive(|byte| *byte == b'\n').map(|line| line.strip_prefix(mark).unwrap_or(line));
    // One character for each byte carries comments of any encoding through the edit. The added text is ASCII.
    let text = String::from_iter(lines.flatten().copied().map(char::from));
    let text = properties::edit(&text, changes).map_err(io::Error::other)?;
    Ok(text.chars().map(|c| c as u8).collect())
}

/// Sets these keys in the file, in place, as [`text_file::save`] describes.
pub fn save(path: &Path, changes: &[(String, String)]) -> io::Result<()> {
    text_file::save(path, 0o666, |old| edited(old, changes))
}

/// Whether `dir` exists and has an entry.
pub fn has_entries(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(old: &[u8]) -> Vec<u8> {
        edited(old, &[("a".to_owned(), "2".to_owned())]).unwrap()
    }

    #[test]
    fn an_edit_keeps_a_comment_that_is_not_utf8() {
        assert_eq!(edit(b"# \xd6\xd0\xce\xc4\na=1000\n"), b"# \xd6\xd0\xce\xc4\na=2\n");
    }

    #[test]
    fn an_edit_finds_the_key_that_begins_a_concatenated_file() {
        assert_eq!(edit("a=0\n\u{feff}a=1\n".as_bytes()), b"a=0\na=2\n");
    }

    #[test]
    fn a_marked_file_is_saved_as_utf8() {
        let text = "\u{feff}a=100\r\n# \u{4e2d}\r\n";
        let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
        for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(edit(&bytes), "a=2\r\n# \u{4e2d}\r\n".as_bytes());
        }
    }
}
