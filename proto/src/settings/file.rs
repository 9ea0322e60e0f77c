//! Reads a configuration file, handling its encoding, and writes changed values back. All file access here is blocking.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::ConfigError;
use crate::properties;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    /// UTF-8, or any other superset of ASCII.
    Bytes,
    Utf16 {
        big_endian: bool,
    },
}

impl Encoding {
    /// By the byte order mark, or by the zero byte that an ASCII character has in UTF-16.
    fn of(bytes: &[u8]) -> io::Result<Self> {
        match bytes {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] | [1..=255, 0, 0, 0, ..] | [0, 0, 0, 1..=255, ..] => {
                Err(io::Error::new(ErrorKind::InvalidData, "its encoding is UTF-32; save it as UTF-8"))
            }
            [0xff, 0xfe, ..] | [1..=255, 0, ..] => Ok(Encoding::Utf16 { big_endian: false }),
            [0xfe, 0xff, ..] | [0, 1..=255, ..] => Ok(Encoding::Utf16 { big_endian: true }),
            _ => Ok(Encoding::Bytes),
        }
    }
}

fn decode_utf16(bytes: &[u8], big_endian: bool) -> io::Result<String> {
    let (pairs, odd) = bytes.as_chunks();
    let unit = if big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
    let text = String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>());
    let broken =
        || io::Error::new(ErrorKind::InvalidData, "it starts as UTF-16 but is not valid UTF-16; save it as UTF-8");
    text.ok().filter(|_| odd.is_empty()).ok_or_else(broken)
}

/// The text of a file in UTF-8 or UTF-16. Comments of old files are in any encoding, so only values must be valid UTF-8, which
/// [`readable`](super::readable) checks.
pub fn read(path: &Path) -> Result<String, ConfigError> {
    let text = fs::read(path).and_then(|bytes| match Encoding::of(&bytes)? {
        Encoding::Bytes => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Encoding::Utf16 { big_endian } => decode_utf16(&bytes, big_endian),
    });
    text.map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

/// `old` with these values set and every other byte unchanged, padded with line feeds to its former length; and its length
/// without the padding.
fn edited(old: &[u8], changes: &[(String, String)]) -> io::Result<(Vec<u8>, usize)> {
    let edit = |text: &str| properties::edit(text, changes).map_err(io::Error::other);
    let (mut new, padding): (Vec<u8>, Vec<u8>) = match Encoding::of(old)? {
        Encoding::Bytes => {
            // As Latin-1 every byte survives, and what is added is ASCII.
            let (mark, rest) = old.split_at(if old.starts_with(UTF8_MARK) { UTF8_MARK.len() } else { 0 });
            let text = edit(&rest.iter().copied().map(char::from).collect::<String>())?;
            (mark.iter().copied().chain(text.chars().map(|c| c as u8)).collect(), vec![b'\n'])
        }
        Encoding::Utf16 { big_endian } => {
            let unit = if big_endian { u16::to_be_bytes } else { u16::to_le_bytes };
            (edit(&decode_utf16(old, big_endian)?)?.encode_utf16().flat_map(unit).collect(), unit(0x0a).to_vec())
        }
    };
    let length = new.len();
    new.extend(padding.iter().cycle().take(old.len().saturating_sub(length)));
    Ok((new, length))
}

/// Sets these keys in the file, which is created if it is missing. It is written in place, so that its mode, owner and links stay
/// and a single-file bind mount works. Its previous content is kept in `<path>.bak` where the directory allows that.
pub fn save(path: &Path, changes: &[(String, String)]) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    let mut file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    let about = file.metadata()?;
    // The kernel lets root write to any file, but whoever cleared the write bits meant it.
    if about.permissions().readonly() || !about.is_file() {
        return Err(io::Error::new(ErrorKind::PermissionDenied, "it is read-only or not a regular file"));
    }
    let mut old = Vec::new();
    file.read_to_end(&mut old)?;
    let (new, length) = edited(&old, changes)?;
    if !old.is_empty() {
        let _ = back_up(path, &old, about.permissions().mode()); // the file itself may be writable all the same
    }
    // Growing first: on a full disk this fails before an existing line is touched.
    if let Err(error) = file.write_all(&new[old.len()..]) {
        file.set_len(old.len() as u64)?;
        return Err(error);
    }
    file.write_all_at(&new, 0)?;
    file.set_len(length as u64)?;
    file.sync_all()
}

fn back_up(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".bak");
    let _ = fs::remove_file(&name); // if it stays, creating it fails below
    // The copy has this process's group, which may have other members than the file's.
    let mut file = File::options().write(true).create_new(true).mode(mode & 0o600).open(name)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Whether `dir` exists and has an entry.
pub fn has_entries(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(old: &[u8]) -> Vec<u8> {
        let (mut new, length) = edited(old, &[("a".to_owned(), "2".to_owned())]).unwrap();
        assert!(new.len() >= old.len());
        new.truncate(length);
        new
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
