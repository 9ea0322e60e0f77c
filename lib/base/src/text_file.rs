//! Reads and saves the files that people edit: configurations, ACL files, credentials and certificates. These calls
//! block.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use crate::kept_files;
use encoding_rs::{Encoding, UTF_8, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Says why input with a zero byte is refused. UTF-32, and UTF-16 without a mark, have one in each ASCII character.
pub const NOT_TEXT: &str =
    "it has a zero byte, so it is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8";

pub const NOT_ALL_UTF16: &str = "it starts as UTF-16, but not all of it is; save it as UTF-8 before you append to it";

/// Decodes UTF-8, or the encoding that a byte order mark names. Comments may be in any encoding that extends ASCII, so
/// bytes that are not UTF-8 become U+FFFD. The caller must refuse that character in a value.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if (is_malformed && encoding != UTF_8) || ends_in_other_encoding(&text, encoding) {
        return Err(io::Error::new(ErrorKind::InvalidData, NOT_ALL_UTF16));
    }
    if text.contains('\0') {
        return Err(io::Error::new(ErrorKind::InvalidData, NOT_TEXT));
    }
    Ok(text.into_owned())
}

/// Whether `text` was decoded from UTF-16 to which lines of UTF-8 were appended, as by `cat security.conf >> FILE`.
/// Such lines decode to noise on the last line, and the settings in them would be lost. Their final line feed is then
/// the last byte of another character, or half a character.
pub fn ends_in_other_encoding(text: &str, encoding: &Encoding) -> bool {
    let Some(last) = text.chars().next_back() else { return false };
    if encoding == UTF_8 || last == '\n' {
        return false;
    }
    let [low, high, ..] = u32::from(last).to_le_bytes();
    let last_byte = if encoding == UTF_16LE { high } else { low };
    last_byte == b'\n' || last == char::REPLACEMENT_CHARACTER
}

/// Drops a byte order mark, and converts the UTF-16 that it announces to UTF-8. Any other bytes pass unchanged. The
/// first read waits for three bytes.
pub fn transcoded(input: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

/// Reads a file and [`decode`]s it.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&kept_files::read(path)?)
}

/// Replaces the content of a file with the result of `edit`, which receives the old content. A missing file is created
/// with `mode`. The file is written in place, so that its mode, owner and links stay and a single-file bind mount
/// works. Its previous content is kept in `<path>.bak` where the directory allows that.
pub fn save(path: &Path, mode: u32, edit: impl FnOnce(&[u8]) -> io::Result<Vec<u8>>) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(dir)?;
    let is_new = !path.exists();
    let mut file = File::options().read(true).write(true).create(true).truncate(false).mode(mode).open(path)?;
    let metadata = file.metadata()?;
    // The kernel lets root write to any file, so check explicitly whether the operator made this one read-only.
    if metadata.permissions().readonly() || !metadata.is_file() {
        return Err(io::Error::new(ErrorKind::PermissionDenied, "it is read-only or not a regular file"));
    }
    kept_files::check_size(metadata.len())?;
    let mut old = Vec::new();
    file.read_to_end(&mut old)?;
    let new = edit(&old)?;
    // The next start must be able to read what is saved.
    kept_files::check_size(new.len() as u64)?;
    if !old.is_empty() {
        // The backup is best effort: the file may be writable although its directory is not.
        let _ = back_up(path, &old, metadata.permissions().mode());
    }
    // Line feeds pad the shorter text, so a file in UTF-8 is valid between any two of the following steps.
    let length = old.len().max(new.len());
    let padding = |text: &[u8]| vec![b'\n'; length - text.len()];
    // Extend the file first, so that a full disk causes a failure before any existing line is overwritten.
    if let Err(error) = file.write_all(&padding(&old)) {
        file.set_len(old.len() as u64)?;
        return Err(error);
    }
    file.write_all_at(&[new.as_slice(), padding(&new).as_slice()].concat(), 0)?;
    file.set_len(new.len() as u64)?;
    file.sync_all()?;
    if is_new { File::open(dir)?.sync_all() } else { Ok(()) }
}

fn back_up(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".bak");
    let _ = fs::remove_file(&name); // If the removal fails, `create_new` fails below.
    // Grant access to the owner only: the backup gets this process's group, which may differ from the original file's.
    let mut file = File::options().write(true).create_new(true).mode(mode & 0o600).open(name)?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a=\u{4e2d}\u{1f600}\r\n";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn a_mark_names_the_encoding_and_is_dropped() {
        let marked = format!("{BYTE_ORDER_MARK}{TEXT}");
        for bytes in [TEXT.into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()] {
            assert_eq!(decode(&bytes).unwrap(), TEXT);
            assert_eq!(io::read_to_string(transcoded(bytes.as_slice())).unwrap(), TEXT);
        }
    }

    #[test]
    fn utf32_and_unmarked_utf16_are_refused() {
        let utf32 = |unit: fn(u32) -> [u8; 4]| Vec::from_iter("\u{feff}a=1".chars().flat_map(|c| unit(c.into())));
        let unmarked = [utf16(TEXT, u16::to_le_bytes), utf16(TEXT, u16::to_be_bytes)];
        for bytes in [utf32(u32::to_le_bytes), utf32(u32::to_be_bytes)].iter().chain(&unmarked) {
            assert_eq!(decode(bytes).unwrap_err().to_string(), NOT_TEXT);
        }
    }

    #[test]
    fn lines_of_utf8_after_utf16_are_refused() {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            for appended in ["b=1\n", "b=12\n", "b=12\r\n", "b"] {
                let bytes = [&utf16("\u{feff}# comment", unit), appended.as_bytes()].concat();
                assert_eq!(decode(&bytes).unwrap_err().to_string(), NOT_ALL_UTF16, "{appended:?}");
            }
        }
    }

    #[test]
    fn a_file_above_the_limit_is_neither_read_nor_saved() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("large");
        fs::write(&path, TEXT).unwrap();
        assert_eq!(save(&path, 0o600, |_| Ok(vec![b'#'; 17 << 20])).unwrap_err().kind(), ErrorKind::FileTooLarge);
        assert_eq!(read(&path).unwrap(), TEXT);
        File::create(&path).unwrap().set_len(100 << 20).unwrap();
        for path in [&path, Path::new("/dev/zero")] {
            assert_eq!(read(path).unwrap_err().kind(), ErrorKind::FileTooLarge);
        }
    }

    #[test]
    fn utf16_needs_no_final_line_feed() {
        // In UTF-16, this character has the byte of a line feed.
        assert_eq!(decode(&utf16("\u{feff}# \u{4e0a}", u16::to_le_bytes)).unwrap(), "# \u{4e0a}");
    }

    #[test]
    fn bytes_of_another_encoding_become_replacement_characters() {
        assert_eq!(decode(b"# \xd6\xd0\na=1").unwrap(), "# \u{fffd}\u{fffd}\na=1");
    }
}
