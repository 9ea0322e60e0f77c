//! The table of a store's files agrees with the manual, and with what every release has stored.
//!
//! The table is `store_files::ALL`, with one *row* for each kind of file. A *sealed* file has a checksum, and its
//! *envelope* is the way in which the checksum is stored.
use super::FIXTURES;
use crate::common::files::unpack;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_config::store_file::ReadBlocking;
use uringmq_kit::generated;
use uringmq_proto::small_file::Envelope;
use uringmq_proto::store_files::{self, Backup, Follows, Format, StoreFile};

fn manual_row(file: &StoreFile) -> String {
    let slash = if file.format == Format::Folder { "/" } else { "" };
    let paths = Vec::from_iter(file.copies(Path::new("")).iter().map(|path| format!("`{}{slash}`", path.display())));
    let format = match file.format {
        Format::Folder | Format::Plain => "",
        Format::Sealed(Envelope::LastLine) => "last line",
        Format::Sealed(Envelope::Wrapper) => "wrapper",
        Format::Sealed(Envelope::FirstField) => "first field",
        Format::Sealed(Envelope::LastField) => "last field",
        Format::PrivateTable => "table",
        Format::SharedTable => "editable table",
        Format::Journaled => "editable table, journal",
    };
    let follows = match file.follows {
        Follows::Nothing => "",
        Follows::StateLog => "state log",
        Follows::Log => "log",
        Follows::Records => "records",
    };
    let backup = if file.backup == Backup::Yes { "yes" } else { "" };
    format!("| {} | {} | {format} | {follows} | {backup} |\n", paths.join(", "), file.contents)
}

#[test]
fn the_manual_lists_the_files() {
    const MARK: &str = "<!-- Generated: UPDATE=1 cargo test --test integration lists_the_files -->\n";
    const HEAD: &str = "| Copies | Contents | Envelope | Follows | In snapshots |\n| --- | --- | --- | --- | --- |\n";
    let rows = String::from_iter(store_files::ALL.iter().map(manual_row));
    generated::check_part("docs/internals/formats.md", MARK, &format!("\n{HEAD}{rows}\n"));
}

/// The state log and the tier's snapshots know a file only by its name in `config/`.
#[test]
fn a_name_identifies_its_row() {
    let mut names = BTreeSet::new();
    for file in store_files::ALL {
        assert!(names.insert(file.name()), "{file:?}");
        if file.backup == Backup::Yes || file.follows == Follows::StateLog {
            assert_eq!(file.relative, format!("config/{}", file.name()));
        }
    }
}

#[test]
fn a_file_without_a_row_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let listed = ["abort.copy", "config/topics.json.journal", "config/clock.json.sum", "index/1"];
    let others = ["config/abort", "config/clock.json.journal", "config/new.json", "new/1"];
    for path in listed.iter().chain(&others).map(|file| root.path().join(file)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    let wanted = others.map(|file| PathBuf::from(file.trim_end_matches("/1")));
    assert_eq!(uringmq_kit::unlisted_files(root.path()).unwrap(), wanted);
}

/// Everything below `dir` whose path ends in `ending`.
fn find(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.to_string_lossy().ends_with(ending) {
            found.push(path);
        } else if path.is_dir() {
            found.extend(find(&path, ending));
        }
    }
    found
}

fn sealed_files() -> impl Iterator<Item = &'static StoreFile> {
    store_files::ALL.iter().filter(|file| matches!(file.format, Format::Sealed(_)))
}

/// Encodes the store's files that have a checksum again, which must give the same bytes. Returns their formats.
fn seal_again(root: &Path) -> Vec<Format> {
    let mut formats = Vec::new();
    for file in sealed_files() {
        for text in file.copies(root).iter().filter_map(|path| fs::read_to_string(path).ok()) {
            if text.ends_with('\n') || text.contains(r#""crc":"#) || text.contains(r#""checksum":"#) {
                // Each line of the users' file has its own envelope.
                let is_users = file.name() == store_files::USERS.name();
                let parts = if is_users { text.split('\n').collect() } else { vec![text.as_str()] };
                for part in parts {
                    let value: Value = file.decode(part.as_bytes()).expect(part);
                    assert_eq!(String::from_utf8(file.encode(&value).unwrap()).unwrap(), part);
                }
                formats.push(file.format);
            }
        }
    }
    formats
}

#[test]
fn released_stores_match_the_rows() {
    let mut formats = Vec::new();
    for archive in find(Path::new(FIXTURES), ".tar.gz") {
        let dir = tempfile::tempdir().unwrap();
        unpack(&archive, dir.path());
        for config in find(dir.path(), "/config") {
            let root = config.parent().unwrap();
            assert_eq!(uringmq_kit::unlisted_files(root).unwrap(), Vec::<PathBuf>::new(), "{}", archive.display());
            formats.extend(seal_again(root));
        }
    }
    for file in sealed_files() {
        assert!(formats.contains(&file.format), "no release has stored the envelope of {file:?}");
    }
}

#[test]
fn no_flipped_bit_changes_a_sealed_value() {
    for file in sealed_files() {
        let sealed = file.encode(&json!({"expired": 4096})).unwrap();
        assert_eq!(file.decode::<Value>(&sealed).unwrap()["expired"], 4096);
        for bit in 0..8 * sealed.len() {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if let Ok(value) = file.decode::<Value>(&damaged) {
                assert_eq!(value["expired"], 4096, "bit {bit} of {}", file.name());
            }
        }
    }
}

/// A release without the checksum ignores the field, and drops it at its next save.
#[test]
fn the_log_extent_opens_with_or_without_its_checksum() {
    let read = |text: &str| store_files::LOG_EXTENT.decode::<Value>(text.as_bytes()).ok();
    assert_eq!(read(r#"{"expired":4096}"#), Some(json!({"expired": 4096})));
    assert_eq!(read(r#"{"expired":4096,"crc":1269673063}"#), Some(json!({"expired": 4096})));
    assert_eq!(read(r#"{"expired":8192,"crc":1269673063}"#), None);
}

#[test]
fn the_newer_usable_copy_counts() {
    let (file, root) = (store_files::GROUP_SETTINGS, tempfile::tempdir().unwrap());
    fs::create_dir(root.path().join("config")).unwrap();
    let choice = |versions: [Option<u32>; 2]| {
        for (path, version) in file.copies(root.path()).iter().zip(versions) {
            fs::write(path, version.map_or(b"damaged".to_vec(), |version| file.encode(&version).unwrap())).unwrap();
        }
        let chosen = file.read_newer::<u32>(root.path(), |main, second| second > main)?;
        Some((chosen.value, chosen.other))
    };
    assert_eq!([choice([Some(1), Some(2)]), choice([Some(2), Some(1)])], [Some((2, Some(1))); 2]);
    assert_eq!([choice([None, Some(1)]), choice([Some(1), None])], [Some((1, None)); 2]);
    assert_eq!(choice([None, None]), None);
}
