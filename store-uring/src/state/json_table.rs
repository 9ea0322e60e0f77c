//! Saves small tables (topics, groups, offsets, ...) atomically and loads them. The previous version is kept as `.bak`,
//! and a checksum file records what was saved ([`crate::state::table_mark`]).
//!
//! A save takes these steps:
//! 1. Write and sync `<name>.tmp`.
//! 2. Make a synced copy of `<name>` the new `<name>.bak`.
//! 3. Write and sync the checksum file `<name>.sum`.
//! 4. Rename `<name>.tmp` to `<name>`, and sync the directory.
//!
//! At every point, `<name>` exists, is a complete table that was once saved, and is listed in the checksum file.
//!
//! A load uses `<name>` if it can be read and parsed, and either matches its checksum or was written by another program
//! (which logs a warning). Otherwise the load uses `.bak` and renames `<name>` to `<name>.broken`, so that the next
//! save does not copy it over the good backup. If both files are bad, the load fails, unless the operator chose to
//! start without the table ([`Broken`]).
//!
//! Below, `sums` is the checksum file. `sums.now` has the size, CRC and modification time of the last save, and
//! `sums.before` those of the backup; its size is 0 if there was none. `knows` accepts the contents of either.
use crate::io::seeded::{Bug, bug};
use crate::io::{Access, File, Io, Metadata, Open, is_unreadable, write_all};
use crate::state::beside;
use crate::state::table_mark::{Content, TableChecksums, Verdict};
use crate::{StoreError, file_failed as failed};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uringmq_proto::fastjson;

/// A size limit far above any real table. A larger file is rejected instead of being read into memory.
const TABLE_BYTES_MAX: u64 = 1 << 30;
/// Maximum size of one read or write.
const PIECE_BYTES: usize = 512 * 1024;
/// Stands for the modification time of contents whose save is not on record.
const UNKNOWN_TIME_MS: i64 = 0;

fn dir_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

/// The policy for a table whose main file and backup are both unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// Fail startup.
    Refuse,
    /// Rename both files to `.broken`, and start with whichever still parses, or else an empty table
    /// (`startWithoutBrokenTables`).
    StartWithout,
}

/// Atomically and durably saves a table, with a backup and a checksum file. The directory must exist. Saves of the same
/// table must not overlap.
pub async fn save<I: Io>(io: &I, path: &Path, text: &[u8]) -> Result<(), StoreError> {
    save_stamped(io, path, text).await.map(drop)
}

/// Like [`save`], and returns the stamp that [`inspect`] will find.
pub async fn save_stamped<I: Io>(io: &I, path: &Path, text: &[u8]) -> Result<Stamp, StoreError> {
    let dir = dir_of(path);
    // Sync any rename left by an earlier failed save. Otherwise a crash could revert the table to a version that the
    // new checksum file does not list.
    io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))?;
    let tmp = beside(path, ".tmp");
    let modified_ms = write_synced(io, &tmp, text, !bug(Bug::TableRenamedBeforeSync)).await?;
    let before = keep_previous(io, path).await?;
    let sums = TableChecksums { now: Content::of(text, modified_ms), before };
    sums.write(io, path).await?;
    put(io, &tmp, path).await?;
    Ok(Stamp::of(sums.now))
}

/// Like `save`, but writes no checksum file. Suits files that people may edit.
pub(crate) async fn save_without_checksum<I: Io>(io: &I, path: &Path, text: &[u8]) -> Result<(), StoreError> {
    let tmp = beside(path, ".tmp");
    write_synced(io, &tmp, text, true).await?;
    keep_previous(io, path).await?;
    put(io, &tmp, path).await
}

/// Like `save`, but without a checksum file or backup. For files whose contents must not reappear after deletion.
pub async fn save_without_backup<I: Io>(io: &I, path: &Path, text: &[u8]) -> Result<(), StoreError> {
    let tmp = beside(path, ".tmp");
    write_synced(io, &tmp, text, true).await?;
    put(io, &tmp, path).await
}

async fn put<I: Io>(io: &I, tmp: &Path, path: &Path) -> Result<(), StoreError> {
    io.rename(tmp, path).await.map_err(|e| failed("rename", tmp, e))?;
    let dir = dir_of(path);
    io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))
}

/// Copies the current table file to `.bak`. If the file is missing, unreadable or corrupt, the old backup is kept
/// instead. Returns the fingerprint to record for the backup.
async fn keep_previous<I: Io>(io: &I, path: &Path) -> Result<Content, StoreError> {
    let backup = beside(path, ".bak");
    let sums = TableChecksums::read(io, path).await?;
    let is_corrupt =
        |text: &[u8], meta: &Metadata| sums.is_some_and(|sums| sums.compare(text, meta) == Verdict::Corrupt);
    if let Some(Ok(previous)) = read_or_fault(io, path).await? {
        let meta = io.metadata(path).await.map_err(|e| failed("stat", path, e))?;
        if !is_corrupt(&previous, &meta) {
            let backup_tmp = beside(path, ".bak.tmp");
            write_synced(io, &backup_tmp, &previous, true).await?;
            io.rename(&backup_tmp, &backup).await.map_err(|e| failed("rename", &backup_tmp, e))?;
            return Ok(Content::of(&previous, meta.modified_ms));
        }
    }
    let Some(Ok(kept)) = read_or_fault(io, &backup).await? else { return Ok(Content::default()) };
    Ok(match sums {
        // The backup is corrupt too. Keep its original checksum, so that a later load still detects that.
        Some(sums) if !sums.knows(&kept) => sums.before,
        _ => Content::of(&kept, UNKNOWN_TIME_MS),
    })
}

/// Writes `text` to `path`, syncs it, and returns its modification time in ms. `sync` is false only for an injected
/// bug.
async fn write_synced<I: Io>(io: &I, path: &Path, text: &[u8], sync: bool) -> Result<i64, StoreError> {
    let file =
        io.open(path, Open { access: Access::Create, direct: false }).await.map_err(|e| failed("open", path, e))?;
    file.set_len(0).await.map_err(|e| failed("truncate", path, e))?;
    for (i, piece) in text.chunks(PIECE_BYTES).enumerate() {
        let mut buf = file.buffer(piece.len());
        buf.as_mut().copy_from_slice(piece);
        write_all(&file, (i * PIECE_BYTES) as u64, buf).await.0.map_err(|e| failed("write", path, e))?;
    }
    if sync {
        file.sync().await.map_err(|e| failed("sync", path, e))?;
    }
    Ok(io.metadata(path).await.map_err(|e| failed("stat", path, e))?.modified_ms)
}

/// The tables that one load has parsed. The rules of a load choose among their ids, so they are compiled once, and not
/// for each type of table.
struct Parsed<T>(RefCell<Vec<T>>);

/// A table's position in [`Parsed`].
struct ParsedId(usize);

impl<T> Parsed<T> {
    fn new() -> Self {
        Parsed(RefCell::default())
    }

    fn add(&self, table: T) -> ParsedId {
        let mut tables = self.0.borrow_mut();
        tables.push(table);
        ParsedId(tables.len() - 1)
    }

    fn into_table(self, id: ParsedId) -> T {
        self.0.into_inner().swap_remove(id.0)
    }
}

type Parse<'a> = &'a dyn Fn(&[u8]) -> Result<ParsedId, String>;

/// The result of loading one table file; `None` if the file does not exist.
type Found = Option<Result<ParsedId, Fault>>;

struct Fault {
    what: String,
    /// The table, if the file parses despite its checksum mismatch.
    parsed: Option<ParsedId>,
    /// Whether the file's size and modification time match its `.sum` file, so UringMQ wrote it. Otherwise another
    /// program may have replaced the backup too, so the backup's checksum is not verified.
    is_own: bool,
}

/// Calls [`load_or`] with `Broken::Refuse`, so it fails if neither the table nor its backup is usable.
pub async fn load<I: Io, T>(
    io: &I,
    path: &Path,
    parse: impl Fn(&[u8]) -> Result<T, String>,
) -> Result<Option<T>, StoreError> {
    load_or(io, path, Broken::Refuse, parse).await
}

/// Loads a table from its main file, or from `.bak` with a warning; the module comment has the rules. Returns `None` if
/// neither file exists. If no existing file is usable, `broken` decides whether to fail with `Refused`.
pub async fn load_or<I: Io, T>(
    io: &I,
    path: &Path,
    broken: Broken,
    parse: impl Fn(&[u8]) -> Result<T, String>,
) -> Result<Option<T>, StoreError> {
    let parsed = Parsed::new();
    let chosen = choose(io, path, broken, &|text| Ok(parsed.add(parse(text)?))).await?;
    Ok(chosen.map(|id| parsed.into_table(id)))
}

async fn choose<I: Io>(io: &I, path: &Path, broken: Broken, parse: Parse<'_>) -> Result<Option<ParsedId>, StoreError> {
    let sums = TableChecksums::read(io, path).await?;
    let main = main_file(io, path, sums, parse).await?;
    let fault = match main {
        Some(Ok(table)) => return Ok(Some(table)),
        Some(Err(fault)) => Some(fault),
        None => None,
    };
    let is_own = fault.as_ref().is_some_and(|fault| fault.is_own);
    let backup_sums = if is_own { sums } else { None };
    let backup = backup_file(io, path, backup_sums, parse).await?;
    match (backup, fault) {
        (Some(Ok(table)), None) => {
            tracing::warn!(path = %path.display(), "table is missing, its backup is used");
            Ok(Some(table))
        }
        (Some(Ok(table)), Some(Fault { what, .. })) => {
            let kept = move_away(io, path).await?;
            tracing::warn!(path = %path.display(), what, kept_as = %kept.display(), "table is unreadable, its backup is used");
            Ok(Some(table))
        }
        (None, None) => Ok(None),
        (backup, fault) => both_bad(io, path, broken, fault, backup.and_then(Result::err)).await,
    }
}

/// Like [`load_or`], for a file that neither people nor Apache's broker write. A checksum mismatch is then damage
/// whatever the modification time, unless the backup shows that the checksum file is out of date.
pub async fn load_private<I: Io, T>(
    io: &I,
    path: &Path,
    broken: Broken,
    parse: impl Fn(&[u8]) -> Result<T, String>,
) -> Result<Option<T>, StoreError> {
    let parsed = Parsed::new();
    let chosen = choose_private(io, path, broken, &|text| Ok(parsed.add(parse(text)?))).await?;
    Ok(chosen.map(|id| parsed.into_table(id)))
}

async fn choose_private<I: Io>(
    io: &I,
    path: &Path,
    broken: Broken,
    parse: Parse<'_>,
) -> Result<Option<ParsedId>, StoreError> {
    let backup = read_or_fault(io, &beside(path, ".bak")).await?;
    // A program that saves without checksums replaces the backup too. So the checksums count only if the backup is the
    // one that they describe.
    let sums = TableChecksums::read(io, path).await?.filter(|sums| match &backup {
        Some(backup) => backup.as_ref().is_ok_and(|text| sums.before.has(text)),
        None => sums.before.bytes == 0,
    });
    let verified = |text: &[u8]| match sums {
        Some(sums) if !sums.knows(text) => Err("checksum mismatch".to_owned()),
        _ => parse(text),
    };
    choose(io, path, broken, &verified).await
}

/// Identifies one version of a table file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stamp {
    pub crc: u32,
    /// The time of its save according to the checksum file, so a copy keeps it; 0 if that is unknown.
    pub saved_ms: i64,
}

impl Stamp {
    fn of(content: Content) -> Self {
        Stamp { crc: content.crc, saved_ms: content.modified_ms }
    }
}

/// How a table file relates to its checksum file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It was never saved, or was removed together with its backup.
    Absent,
    /// It is lost, unreadable, no JSON, or has changed without being written.
    Damaged,
    /// It is the version that was saved last.
    Current(Stamp),
    /// It is another version: an edit, an earlier copy, or damage that looks like one.
    Replaced(Stamp),
    /// It has no usable checksum file.
    Unchecked(Stamp),
}

/// Compares a table with its checksum file. Changes no file.
pub async fn inspect<I: Io>(io: &I, path: &Path) -> Result<Condition, StoreError> {
    let sums = TableChecksums::read(io, path).await?;
    let has_sibling = async |ending| io.metadata(&beside(path, ending)).await.is_ok();
    let Some(text) = read_or_fault(io, path).await? else {
        // Only the first save leaves no backup. If its `.tmp` file is still there, it never finished.
        let was_saved_once = sums.is_some_and(|sums| sums.before.bytes == 0) && !has_sibling(".tmp").await;
        return Ok(if was_saved_once || has_sibling(".bak").await { Condition::Damaged } else { Condition::Absent });
    };
    let Ok(text) = text else { return Ok(Condition::Damaged) };
    if let Some(sums) = sums {
        if sums.now.has(&text) {
            return Ok(Condition::Current(Stamp::of(sums.now)));
        }
        // A save that was interrupted before its last step leaves the previous version.
        if sums.before.has(&text) && has_sibling(".tmp").await {
            return Ok(Condition::Current(Stamp::of(sums.before)));
        }
        let meta = io.metadata(path).await.map_err(|e| failed("stat", path, e))?;
        if sums.compare(&text, &meta) == Verdict::Corrupt {
            return Ok(Condition::Damaged);
        }
    }
    if fastjson::from_slice::<IgnoredAny>(&text).is_err() {
        return Ok(Condition::Damaged);
    }
    let stamp = Stamp::of(Content::of(&text, UNKNOWN_TIME_MS));
    Ok(if sums.is_some() { Condition::Replaced(stamp) } else { Condition::Unchecked(stamp) })
}

async fn main_file<I: Io>(
    io: &I,
    path: &Path,
    sums: Option<TableChecksums>,
    parse: Parse<'_>,
) -> Result<Found, StoreError> {
    let Some(text) = read_or_fault(io, path).await? else { return Ok(None) };
    let meta = io.metadata(path).await.map_err(|e| failed("stat", path, e))?;
    let is_own = sums.is_some_and(|sums| sums.is_of(&meta));
    let parsed = text.and_then(|text| parse(&text).map(|table| (table, text)));
    let (table, text) = match parsed {
        Err(what) => return Ok(Some(Err(Fault { what, parsed: None, is_own }))),
        Ok(parsed) => parsed,
    };
    Ok(Some(match sums.map_or(Verdict::Fine, |sums| sums.compare(&text, &meta)) {
        Verdict::Fine => Ok(table),
        Verdict::Foreign => {
            tracing::warn!(path = %path.display(), "table was written by another program since the last save; using it as is");
            Ok(table)
        }
        Verdict::Corrupt => {
            let what = "checksum mismatch, although the file was not modified since it was saved".to_owned();
            Err(Fault { what, parsed: Some(table), is_own })
        }
    }))
}

/// Loads the table's `.bak` file. If `sums` is given, the contents must match one of its checksums.
async fn backup_file<I: Io>(
    io: &I,
    path: &Path,
    sums: Option<TableChecksums>,
    parse: Parse<'_>,
) -> Result<Found, StoreError> {
    let Some(text) = read_or_fault(io, &beside(path, ".bak")).await? else { return Ok(None) };
    let parsed = text.and_then(|text| parse(&text).map(|table| (table, text)));
    let unknown = "checksum does not match the saved one";
    Ok(Some(match parsed {
        Err(what) => Err(Fault { what, parsed: None, is_own: false }),
        Ok((table, text)) if sums.is_none_or(|sums| sums.knows(&text)) => Ok(table),
        Ok((table, _)) => Err(Fault { what: unknown.to_owned(), parsed: Some(table), is_own: false }),
    }))
}

async fn both_bad<I: Io>(
    io: &I,
    path: &Path,
    broken: Broken,
    main: Option<Fault>,
    backup: Option<Fault>,
) -> Result<Option<ParsedId>, StoreError> {
    let text = |fault: &Option<Fault>| fault.as_ref().map(|fault| fault.what.clone());
    let what = match (text(&main), text(&backup)) {
        (Some(main), Some(backup)) => format!("unreadable: {main}; and so is its backup: {backup}"),
        (Some(main), None) => format!("unreadable, and there is no backup: {main}"),
        (None, backup) => format!("missing, and its backup is unreadable: {}", backup.unwrap_or_default()),
    };
    if broken == Broken::Refuse {
        return Err(refused(path, what));
    }
    tracing::error!(path = %path.display(), what, "table is broken; starting without its files");
    for (exists, path) in [(main.is_some(), path.to_owned()), (backup.is_some(), beside(path, ".bak"))] {
        if exists {
            move_away(io, &path).await?;
        }
    }
    Ok(main.and_then(|fault| fault.parsed).or_else(|| backup.and_then(|fault| fault.parsed)))
}

/// Renames a file to `<path>.broken` and returns the new path.
async fn move_away<I: Io>(io: &I, path: &Path) -> Result<PathBuf, StoreError> {
    let broken = beside(path, ".broken");
    io.rename(path, &broken).await.map_err(|e| failed("rename", path, e))?;
    Ok(broken)
}

fn refused(path: &Path, what: String) -> StoreError {
    let remedy = "restore one of the two files (to use a hand-edited one, remove its .sum file), or set \
                startWithoutBrokenTables=true for one start";
    StoreError::Refused { path: path.to_owned(), what: format!("{what}; {remedy}") }
}

/// Like `read`, but returns a media error as the inner error, so that it is handled like corrupt contents.
async fn read_or_fault<I: Io>(io: &I, path: &Path) -> Result<Option<Result<Vec<u8>, String>>, StoreError> {
    match read(io, path).await {
        Err(StoreError::File { op, source, .. }) if is_unreadable(&source) => Ok(Some(Err(format!("{op}: {source}")))),
        text => Ok(text?.map(Ok)),
    }
}

/// The whole of a file, `None` when it is missing.
pub(crate) async fn read<I: Io>(io: &I, path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    let file = match io.open(path, Open { access: Access::Read, direct: false }).await {
        Ok(file) => file,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(failed("open", path, e)),
    };
    let bytes = file.len().await.map_err(|e| failed("stat", path, e))?;
    if bytes > TABLE_BYTES_MAX {
        return Err(refused(path, format!("file is too large for a table: {bytes} bytes")));
    }
    let mut text = Vec::with_capacity(bytes as usize);
    while (text.len() as u64) < bytes {
        let wanted = PIECE_BYTES.min(bytes as usize - text.len());
        let piece = file.read_at(text.len() as u64, wanted).await.map_err(|e| failed("read", path, e))?;
        if piece.as_ref().is_empty() {
            break;
        }
        text.extend_from_slice(piece.as_ref());
    }
    Ok(Some(text))
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo, block_on};

    const PATH: &str = "/s/config/topics.json";
    const BACKUP: &str = "/s/config/topics.json.bak";

    fn disk(seed: u64) -> SimIo {
        let io = SimIo::new(seed, Faults::none());
        io.plant_dir(Path::new("/s/config"));
        io
    }
    fn put(io: &SimIo, text: &str) -> Result<(), StoreError> {
        block_on(save(io, Path::new(PATH), text.as_bytes()))
    }
    /// Loads the table as the broker does: as JSON with no trailing data.
    fn get(io: &SimIo) -> Result<Option<serde_json::Value>, StoreError> {
        block_on(load(io, Path::new(PATH), |text| serde_json::from_slice(text).map_err(|e| e.to_string())))
    }

    #[test]
    fn saved_tables_come_back_and_the_previous_one_is_kept() {
        let io = disk(1);
        assert_eq!(get(&io).unwrap(), None);
        put(&io, "[1]").unwrap();
        put(&io, "[2, \"long\"]").unwrap();
        put(&io, "[3]").unwrap();
        assert_eq!(get(&io.after_crash()).unwrap().unwrap(), serde_json::json!([3]));
        assert_eq!(io.contents(Path::new(BACKUP)).unwrap(), b"[2, \"long\"]");
        let long = format!("\"{}\"", "x".repeat(2 * PIECE_BYTES));
        put(&io, &long).unwrap();
        assert_eq!(get(&io).unwrap().unwrap().as_str().unwrap().len(), 2 * PIECE_BYTES);
    }

    #[test]
    fn the_backup_is_used_if_the_main_file_is_broken() {
        let broken: [&[u8]; 5] = [b"", &[0; 600], b"{\"a\":", b"[1] rubbish", b"\xFF\xFE"];
        for text in broken {
            let io = disk(1);
            io.plant(Path::new(PATH), text);
            assert!(matches!(get(&io), Err(StoreError::Refused { .. })), "no backup: {text:?}");
            io.plant(Path::new(BACKUP), b"[7]");
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([7]), "{text:?}");
            put(&io, "[8]").unwrap();
            assert_eq!(io.contents(Path::new(BACKUP)).unwrap(), b"[7]", "the broken one is not kept as the backup");
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([8]));
            for backup in broken {
                let io = disk(1);
                io.plant(Path::new(PATH), text);
                io.plant(Path::new(BACKUP), backup);
                let error = get(&io).unwrap_err().to_string();
                assert!(error.contains(PATH) && error.contains("so is its backup"), "{error}");
            }
            let io = disk(1);
            io.plant(Path::new(BACKUP), text);
            assert!(matches!(get(&io), Err(StoreError::Refused { .. })), "only a broken backup");
        }
    }

    #[test]
    fn a_corrupt_backup_is_still_detected_after_a_save_that_keeps_it() {
        let io = disk(1);
        for text in ["[1]", "[2]", "[3]"] {
            put(&io, text).unwrap();
        }
        assert!(io.flip_bit(Path::new(BACKUP), 1, 2), "[2] becomes [6]");
        assert!(io.make_unreadable(Path::new(PATH), 0, 3));
        put(&io, "[4]").unwrap();
        assert_eq!(io.contents(Path::new(BACKUP)).unwrap(), b"[6]");
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([4]));
        assert!(io.flip_bit(Path::new(PATH), 1, 0), "[4] becomes [5]");
        let error = get(&io).unwrap_err().to_string();
        assert!(error.contains("so is its backup"), "{error}");
    }

    #[test]
    fn the_main_file_wins_over_a_backup_of_any_age() {
        let io = disk(1);
        io.plant(Path::new(PATH), b"[1]");
        io.advance_ms(1000);
        io.plant(Path::new(BACKUP), b"[2]");
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([1]));
        let io = disk(1);
        io.plant(Path::new(BACKUP), b"[2]");
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([2]));
    }

    #[test]
    fn a_crash_anywhere_leaves_the_last_table_or_the_one_before() {
        for seed in 0..10 {
            let fault_free = disk(seed);
            put(&fault_free, "[1]").unwrap();
            put(&fault_free, "[2]").unwrap();
            let before = fault_free.operations();
            put(&fault_free, "[3]").unwrap();
            for crash_at in before..fault_free.operations() {
                let io = disk(seed);
                io.set_faults(Faults::crash_at(crash_at));
                put(&io, "[1]").unwrap();
                put(&io, "[2]").unwrap();
                assert!(put(&io, "[3]").is_err());
                for after in [io.after_crash(), io.after_kill()] {
                    let table = get(&after).unwrap().unwrap();
                    let known = [serde_json::json!([2]), serde_json::json!([3])];
                    assert!(known.contains(&table), "seed {seed}, crash at {crash_at}: {table}");
                    put(&after, "[4]").unwrap();
                    assert_eq!(get(&after.after_crash()).unwrap().unwrap(), serde_json::json!([4]));
                }
            }
        }
    }

    const SUM_FILE: &str = "/s/config/topics.json.sum";

    /// Returns a disk on which the table was saved twice, one second apart.
    fn saved_twice() -> SimIo {
        let io = disk(1);
        put(&io, "[17]").unwrap();
        io.advance_ms(1000);
        put(&io, "[2345]").unwrap();
        io.advance_ms(1000);
        io
    }
    fn flip(io: &SimIo, path: &str, bit: u64) {
        assert!(io.flip_bit(Path::new(path), bit / 8, (bit % 8) as u8));
    }

    #[test]
    fn a_table_with_a_flipped_bit_is_never_loaded() {
        for bit in 0..6 * 8 {
            let io = saved_twice();
            flip(&io, PATH, bit);
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([17]), "bit {bit} of the table");
            put(&io, "[99]").unwrap();
            assert_eq!(io.contents(Path::new(BACKUP)).unwrap(), b"[17]", "a corrupt file is not kept as the backup");
            flip(&io, PATH, bit % 32);
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([17]), "and again");

            let io = saved_twice();
            // Corrupt the file as if while the broker runs. The next save must not copy it over the backup.
            flip(&io, PATH, bit);
            put(&io, "[99]").unwrap();
            assert_eq!(io.contents(Path::new(BACKUP)).unwrap(), b"[17]");
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([99]));
        }
        for bit in 0..111 * 8 {
            let io = saved_twice();
            flip(&io, SUM_FILE, bit);
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([2345]), "bit {bit} of the .sum file");
        }
        for bit in 0..4 * 8 {
            let io = saved_twice();
            flip(&io, BACKUP, bit);
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([2345]), "bit {bit} of the backup");
            flip(&io, PATH, 9);
            let error = get(&io).unwrap_err().to_string();
            assert!(error.contains(PATH) && error.contains("so is its backup"), "{error}");
        }
    }

    #[test]
    fn a_table_written_by_another_program_is_used() {
        for text in ["[2344]", "[1, 2, 3]"] {
            let io = saved_twice();
            // Simulate an edit by another program, which changes the modification time but not always the size.
            io.plant(Path::new(PATH), text.as_bytes());
            let found = get(&io).unwrap().unwrap();
            assert_eq!(found, serde_json::from_str::<serde_json::Value>(text).unwrap());
            io.plant(Path::new(PATH), b"rubbish");
            assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([17]));
            let io = saved_twice();
            io.plant(Path::new(BACKUP), text.as_bytes());
            io.plant(Path::new(PATH), b"rubbish");
            assert_eq!(get(&io).unwrap().unwrap(), found, "a backup that another made");
        }
        let io = saved_twice();
        assert!(io.make_unreadable(Path::new(SUM_FILE), 0, 512));
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([2345]));
        block_on(io.remove(Path::new(SUM_FILE))).unwrap();
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([2345]));
    }

    #[test]
    fn a_broken_table_and_backup_fail_the_load_unless_the_operator_allows_it() {
        let parse = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).map_err(|e| e.to_string());
        let without = |io: &SimIo| block_on(load_or(io, Path::new(PATH), Broken::StartWithout, parse)).unwrap();
        let io = saved_twice();
        for path in [PATH, BACKUP] {
            io.plant(Path::new(path), b"{");
        }
        assert!(get(&io).unwrap_err().to_string().contains("startWithoutBrokenTables"));
        assert_eq!(io.contents(Path::new(PATH)).unwrap(), b"{", "a refusal changes nothing");
        assert_eq!(without(&io), None);
        for path in [PATH, BACKUP] {
            assert_eq!(io.contents(Path::new(path)), None);
            assert_eq!(io.contents(&beside(Path::new(path), ".broken")).unwrap(), b"{", "kept for manual repair");
        }
        put(&io, "[3]").unwrap();
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([3]));

        let io = disk(1);
        put(&io, "[17]").unwrap();
        flip(&io, PATH, 9);
        assert!(get(&io).unwrap_err().to_string().contains("no backup"));
        assert_eq!(without(&io), Some(serde_json::json!([37])), "what can be parsed is better than nothing");
    }

    #[test]
    fn a_private_table_is_told_from_an_outdated_checksum_file() {
        let text = |text: &[u8]| Ok(text.to_vec());
        let get = |io: &SimIo| block_on(load_private(io, Path::new(PATH), Broken::Refuse, text)).unwrap().unwrap();
        let io = saved_twice();
        io.plant(Path::new(PATH), b"[2344]");
        assert_eq!(get(&io), b"[17]");
        let io = saved_twice();
        let earlier = io.contents(Path::new(SUM_FILE)).unwrap();
        put(&io, "[6]").unwrap();
        io.plant(Path::new(SUM_FILE), &earlier);
        assert_eq!(get(&io), b"[6]");
    }

    #[test]
    fn an_interrupted_save_is_told_from_an_earlier_copy() {
        let condition = |io: &SimIo| block_on(inspect(io, Path::new(PATH))).unwrap();
        let io = saved_twice();
        let before = io.operations();
        put(&io, "[3]").unwrap();
        for crash_at in before..io.operations() {
            let io = saved_twice();
            io.set_faults(Faults::crash_at(crash_at));
            assert!(put(&io, "[3]").is_err());
            assert!(matches!(condition(&io.after_kill()), Condition::Current(_)), "crash at {crash_at}");
        }
        io.plant(Path::new(PATH), b"[2345]");
        assert!(matches!(condition(&io), Condition::Replaced(_)));
    }

    #[test]
    fn a_save_on_a_full_disk_keeps_the_previous_table() {
        let io = disk(1);
        put(&io, "[1]").unwrap();
        io.set_faults(Faults { capacity_bytes: Some(512), ..Faults::none() });
        assert!(put(&io, "[2]").is_err());
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([1]));
        io.set_faults(Faults::none());
        put(&io, "[3]").unwrap();
        assert_eq!(get(&io).unwrap().unwrap(), serde_json::json!([3]));
    }
}
