//! Reads a configuration file, handling its encoding, and writes changed values back. All file access here is blocking.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::ConfigError;
use crate::properties;
use std::path::Path;
use std::{fs, io};
use uringmq_base::text_file::{self, BYTE_ORDER_MARK, Encoding};

/// The text of a file in UTF-8 or UTF-16. Comments in old files may be in any encoding, so only values must be valid
/// UTF-8, which [`readable`](super::readable) checks.
pub fn read(path: &Path) -> Result<String, ConfigError> {
    text_file::read(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

/// Returns the file content `old` with `changes` applied, preserving its encoding and its other lines.
fn edited(old: &[u8], changes: &[(String, String)]) -> io::Result<Vec<u8>> {
    let edit = |text: &str| properties::edit(text, changes).map_err(io::Error::other);
    match Encoding::of(old)? {
        Encoding::Bytes => {
            // Decoding as Latin-1 round-trips every byte, and the added text is ASCII.
            let has_mark = old.starts_with(BYTE_ORDER_MARK.as_bytes());
            let (mark, rest) = old.split_at(if has_mark { BYTE_ORDER_MARK.len() } else { 0 });
            let text = edit(&rest.iter().copied().map(char::from).collect::<String>())?;
            Ok(mark.iter().copied().chain(text.chars().map(|c| c as u8)).collect())
        }
        utf16 => Ok(utf16.encode(&edit(&utf16.decode(old)?)?)),
    }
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
    fn an_edit_keeps_the_encoding() {
        assert_eq!(edit(b"# \xd6\xd0\xce\xc4\na=1000\n"), b"# \xd6\xd0\xce\xc4\na=2\n");
        assert_eq!(edit(b"\xef\xbb\xbfa=1"), b"\xef\xbb\xbfa=2\n");
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let encode = |text: &str| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
            assert_eq!(edit(&encode("\u{feff}a=100\r\n# \u{4e2d}\r\n")), encode("\u{feff}a=2\r\n# \u{4e2d}\r\n"));
            assert_eq!(edit(&encode("b=1\n")), encode("b=1\na=2\n"));
        }
    }
}
