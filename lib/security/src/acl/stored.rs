//! The file of users and policies, and its second copy. No log holds passwords, so each copy proves itself: its first
//! field is the checksum of the rest, and its revision tells which copy is newer.
//!
//! The *main* copy is in the store's `config` directory, and the *second* in its root. On a broker without replicas, an
//! operator may edit or replace the main copy. With replicas the table is *shared*, and such a file counts as damaged.
//!
//! A file is a sequence of *parts*, each a JSON object with its own checksum. The first is a whole table. A change of a
//! large table is appended as a further part, on a line of its own, which replaces the users that it names. So one file
//! always has all users, which a journal beside it could not offer to a backup. A change that would leave an obsolete
//! password behind rewrites the file.
//!
//! The main copy is synced before the second is touched, so a crash tears at most one, which then counts as damaged.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::error::AclError;
use super::table::{Table, User};
use super::wire::{AclInfo, UserInfo};
use crate::files::{Stamp, append, reserve_for, write_private, write_reserved};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use tracing::warn;
use uringmq_base::store_reads;
use uringmq_proto::small_file::{Chosen, Envelope, choose};

/// As in the store's table of files, which this crate cannot import.
const FILE_NAME: &str = "accessControl.json";
const FORMAT: u32 = 1;
/// Limits the stored table so that the user list and the policy list each fit in one response frame.
const FILE_BYTES_MAX: usize = 15 << 20;
/// A table of up to this size is rewritten at each change, because an append writes a whole block too.
const SMALL_BYTES: usize = 8 << 10;

#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(skip_serializing)]
    checksum: Option<IgnoredAny>,
    revision: Option<u64>,
    format: u32,
    users: Vec<UserInfo>,
    acls: Vec<AclInfo>,
    #[serde(default, rename = "firstUsers", skip_serializing_if = "Vec::is_empty")]
    first_users: Vec<String>,
}

fn sealed_part(users: &[&User], first_users: &[String], revision: u64) -> Vec<u8> {
    let acls = users.iter().filter_map(|user| user.acl("")).collect();
    let users = users.iter().map(|user| user.info(true)).collect();
    let first_users = first_users.to_vec();
    let stored = Stored { checksum: None, revision: Some(revision), format: FORMAT, users, acls, first_users };
    Envelope::FirstField.seal(&stored).expect("texts and lists")
}

/// The users that are new or changed. `None` if a user or a password is gone, which only a rewrite can erase.
fn appendable_users<'a>(before: &'a Table, table: &'a Table) -> Option<Vec<&'a User>> {
    let appendable = |name: &Arc<str>| {
        let user = table.user(name)?;
        before.user(name).is_none_or(|old| old.credentials == user.credentials).then_some(&**user)
    };
    table.changed_since(before).map(appendable).collect()
}

/// What a start has found in the files of users and policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredUsers {
    Intact,
    /// The file was lost, damaged or replaced, and its second copy is used.
    Restored,
    /// A lone broker uses a file that is not the one it saved.
    Edited,
    /// No copy is usable. Only the inner user exists until another replica's table is copied.
    Lost,
}

#[derive(PartialEq)]
enum Checksum {
    Intact,
    Broken,
    /// The file has neither a checksum nor a revision, as release 0.1.0 wrote it.
    Absent,
}

/// The contents of one copy.
struct Version {
    table: Table,
    revision: u64,
    checksum: Checksum,
    has_appended_parts: bool,
    modified: Option<SystemTime>,
}

fn read(file: &Path) -> Result<Option<Version>, AclError> {
    let path = || file.to_owned();
    let bytes = match store_reads::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|source| AclError::Read { path: path(), source })?,
    };
    let damaged = |line, column| AclError::Damaged { path: path(), line, column };
    let mut parts = serde_json::Deserializer::from_slice(&bytes).into_iter::<Stored>();
    let mut so_far: Option<Version> = None;
    let mut start = 0;
    while let Some(stored) = parts.next() {
        let stored = stored.map_err(|error| damaged(error.line(), error.column()))?;
        let part = read_part(file, stored, bytes[start..parts.byte_offset()].trim_ascii_start())?;
        start = parts.byte_offset();
        match &mut so_far {
            Some(version) => version.extend(part),
            None => so_far = Some(part),
        }
    }
    let version = so_far.ok_or_else(|| damaged(1, 0))?;
    let revision = if version.checksum == Checksum::Intact { version.revision } else { 0 };
    let modified = fs::metadata(file).and_then(|meta| meta.modified()).ok();
    Ok(Some(Version { revision, modified, ..version }))
}

/// `stored` is the parsed form of `text`.
fn read_part(file: &Path, stored: Stored, text: &[u8]) -> Result<Version, AclError> {
    let path = || file.to_owned();
    let checksum = match (stored.checksum, stored.revision) {
        (None, None) => Checksum::Absent,
        _ if Envelope::FirstField.is_intact(text) => Checksum::Intact,
        _ => Checksum::Broken,
    };
    if stored.format != FORMAT {
        // With a wrong checksum, the number itself may be the damage.
        return Err(match checksum {
            Checksum::Broken => AclError::Damaged { path: path(), line: 1, column: 1 },
            _ => AclError::UnknownFormat { path: path(), found: stored.format, supported: FORMAT },
        });
    }
    let table = Table::from_infos(&stored.users, &stored.acls);
    let mut table = table.map_err(|source| AclError::InvalidRule { path: path(), source })?;
    table.first_users = stored.first_users;
    Ok(Version { table, revision: stored.revision.unwrap_or(0), checksum, has_appended_parts: false, modified: None })
}

impl Version {
    fn extend(&mut self, part: Version) {
        self.table.extend(&part.table);
        self.table.first_users = part.table.first_users;
        self.revision = part.revision;
        self.has_appended_parts = true;
        if self.checksum != Checksum::Intact || part.checksum != Checksum::Intact {
            self.checksum = Checksum::Broken;
        }
    }
}

/// Both copies as this process has last written them.
pub(super) struct Saved {
    /// The size of the first part, and of all others together.
    whole_bytes: usize,
    appended_bytes: usize,
    stamps: [Option<Stamp>; 2],
}

impl Saved {
    pub(super) fn has_appended_parts(&self) -> bool {
        self.appended_bytes > 0
    }

    /// A file grows to at most twice its first part. The rewrites then cost about as much as the appends.
    fn has_room_for(&self, bytes: usize) -> bool {
        let appended_bytes = self.appended_bytes + bytes;
        appended_bytes <= self.whole_bytes && self.whole_bytes + appended_bytes <= FILE_BYTES_MAX
    }
}

pub(super) struct Loaded {
    pub table: Table,
    pub revision: u64,
    pub found: StoredUsers,
    /// Whether a copy differs from `table`, lacks its checksum, or has appended parts.
    pub needs_save: bool,
}

pub(super) struct UserFiles {
    pub main: PathBuf,
    second: PathBuf,
    /// Whether other replicas have the table, so that it changes only by requests.
    is_shared: bool,
}

impl UserFiles {
    /// Both copies in the store at `root`.
    pub(crate) fn in_store(root: &Path, is_shared: bool) -> Self {
        UserFiles { main: root.join("config").join(FILE_NAME), second: root.join(FILE_NAME), is_shared }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.main, &self.second].into_iter()
    }

    pub(crate) fn stamps(&self) -> [Option<Stamp>; 2] {
        [&self.main, &self.second].map(|path| Stamp::of(path))
    }

    /// Chooses between the copies. `can_fetch` says whether this broker can ask another for its table.
    pub(crate) fn load(&self, can_fetch: bool) -> Result<Loaded, AclError> {
        let second = read(&self.second).ok().flatten().filter(|it| it.checksum == Checksum::Intact);
        let second_revision = second.as_ref().map(|second| second.revision);
        let using = |version: Version, found| Loaded {
            needs_save: found != StoredUsers::Intact
                || version.has_appended_parts
                || second_revision != Some(version.revision),
            revision: version.revision.max(second_revision.unwrap_or(0)),
            table: version.table,
            found,
        };
        let empty = |found| Loaded { table: Table::default(), revision: 0, found, needs_save: false };
        let is_current = |main: &Version| match main.checksum {
            Checksum::Intact => Some(main.revision) >= second_revision,
            Checksum::Broken => false,
            Checksum::Absent => true,
        };
        // The second copy is written last, so a file that is no newer and fails its checksum was not edited.
        let second_modified = second.as_ref().and_then(|second| second.modified);
        let may_be_edit = |main: &Version| main.checksum == Checksum::Intact || main.modified > second_modified;
        // Each save leaves a `.reserve` file, which tells lost copies from a new store.
        let has_existed = self.all().any(|path| path.exists() || path.with_extension("reserve").exists());
        let is_usable = |main: &Version| is_current(main) || (!self.is_shared && may_be_edit(main));
        let (main, failure) = match read(&self.main) {
            Err(error @ AclError::UnknownFormat { .. }) => return Err(error),
            Err(error) => (None, Some(error)),
            Ok(main) => (main, None),
        };
        match choose(main, second, |main, _| !is_usable(main)) {
            Some(Chosen { value, is_second: true, .. }) => {
                self.keep_broken();
                Ok(using(value, StoredUsers::Restored))
            }
            Some(main) if is_current(&main.value) => Ok(using(main.value, StoredUsers::Intact)),
            _ if self.is_shared && can_fetch && has_existed => Ok(empty(StoredUsers::Lost)),
            Some(main) => Ok(using(main.value, StoredUsers::Edited)),
            None => failure.map_or(Ok(empty(StoredUsers::Intact)), Err),
        }
    }

    /// The table of the newest intact copy, unless it has no user. Unlike [`UserFiles::load`], this writes nothing.
    pub(crate) fn read_newest(&self) -> Option<Table> {
        let copies = self.all().filter_map(|path| read(path).ok()?).filter(|copy| copy.checksum != Checksum::Broken);
        copies.max_by_key(|copy| copy.revision).map(|copy| copy.table).filter(|table| !table.users.is_empty())
    }

    /// Copies an unusable main file aside, because the next save replaces it.
    fn keep_broken(&self) {
        if let Ok(bytes) = fs::read(&self.main)
            && let Err(error) = write_private(&self.main.with_extension("json.broken"), &bytes)
        {
            warn!(%error, "failed to keep the unusable file of users");
        }
    }

    /// Saves `table`, by an append if possible. `saved` describes the files, which hold `before`.
    pub(super) fn save_change(
        &self,
        saved: &Saved,
        before: &Table,
        table: &Table,
        revision: u64,
    ) -> Result<Saved, AclError> {
        // A rewrite also repairs a copy that is missing, or that someone else has changed.
        let are_ours = saved.stamps.iter().all(Option::is_some) && saved.stamps == self.stamps();
        if are_ours
            && saved.whole_bytes > SMALL_BYTES
            && let Some(users) = appendable_users(before, table)
        {
            let line = [b"\n", &sealed_part(&users, &table.first_users, revision)[..]].concat();
            if saved.has_room_for(line.len()) {
                match self.all().try_for_each(|path| append(path, &line)) {
                    Ok(()) => {
                        self.reserve_space();
                        let appended_bytes = saved.appended_bytes + line.len();
                        return Ok(Saved { whole_bytes: saved.whole_bytes, appended_bytes, stamps: self.stamps() });
                    }
                    Err(error) => warn!(%error, "failed to append to a file of users; rewriting both"),
                }
            }
        }
        self.save(table, revision)
    }

    /// Rewrites both copies.
    pub(super) fn save(&self, table: &Table, revision: u64) -> Result<Saved, AclError> {
        let bytes = sealed_part(&table.by_name(), &table.first_users, revision);
        if bytes.len() > FILE_BYTES_MAX {
            return Err(AclError::TooLarge { bytes: bytes.len(), limit: FILE_BYTES_MAX });
        }
        write_reserved(&self.main, &bytes).map_err(|source| AclError::Save { path: self.main.clone(), source })?;
        let second = write_reserved(&self.second, &bytes);
        if let Err(error) = &second {
            // An outdated copy could bring a deleted user back.
            let is_removed = fs::remove_file(&self.second).is_ok();
            warn!(%error, is_removed, "failed to save the second copy of the users");
        }
        self.reserve_space();
        let stamps = if second.is_ok() { self.stamps() } else { [None, None] };
        Ok(Saved { whole_bytes: bytes.len(), appended_bytes: 0, stamps })
    }

    pub(crate) fn reserve_space(&self) {
        if let Err(error) = self.all().try_for_each(|path| reserve_for(path)) {
            warn!(%error, "failed to reserve disk space; users cannot be changed while the disk is full");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::AclStore;
    use crate::config::{AclConfig, SecurityConfig};
    use crate::signature::Credentials;

    #[test]
    fn invalid_user_files_are_refused_without_their_passwords() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config").join(FILE_NAME);
        fs::create_dir(dir.path().join("config")).unwrap();
        let (security, acl) = (SecurityConfig::default(), AclConfig::default());
        for (text, message) in [
            (
                r#"{"format":"topsecret"}"#,
                "it is damaged at line 1 column 21; restore a backup, or delete a last line that is cut off",
            ),
            (r#"{"format":2,"users":[],"acls":[]}"#, "it has format 2, and this release reads format 1"),
            (
                r#"{"format":1,"users":[{"username":"u","password":"topsecret","userType":"x"}],"acls":[]}"#,
                "user 'u': userType is 'x', not Super or Normal",
            ),
        ] {
            fs::write(&path, text).unwrap();
            let expected = format!("{}: {message}", path.display());
            let error = AclStore::load(&security, &acl, dir.path(), None, false).err().unwrap();
            assert_eq!(error.to_string(), expected);
            assert!(!format!("{error:?}").contains("topsecret"), "{error:?}");
        }
    }

    #[test]
    fn no_flipped_bit_changes_the_users_of_a_group() {
        let dir = tempfile::tempdir().unwrap();
        let files = UserFiles::in_store(dir.path(), true);
        let mut table = Table::default();
        table.put(User::new(Credentials::new("u", "p"), false));
        files.save(&table, 7).unwrap();
        let saved = fs::read(&files.main).unwrap();
        for at in 0..saved.len() {
            let mut damaged = saved.clone();
            damaged[at] ^= 1;
            fs::write(&files.main, damaged).unwrap();
            let loaded = files.load(true).unwrap();
            assert!(loaded.table == table && loaded.found == StoredUsers::Restored, "byte {at}");
        }
    }

    /// Files with a table that is just large enough for appends.
    struct Large {
        files: UserFiles,
        table: Table,
        revision: u64,
        saved: Saved,
        _dir: tempfile::TempDir,
    }

    fn user(name: &str, password: &str) -> User {
        User::new(Credentials::new(name, password), false)
    }

    impl Large {
        fn new(is_shared: bool) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let files = UserFiles::in_store(dir.path(), is_shared);
            let mut table = Table::default();
            (0..30).for_each(|n| table.put(user(&format!("u{n}"), &"p".repeat(250))));
            let saved = files.save(&table, 1).unwrap();
            Large { files, table, revision: 1, saved, _dir: dir }
        }

        /// Returns the text of the main copy.
        fn change(&mut self, edit: impl FnOnce(&mut Table)) -> String {
            let before = self.table.clone();
            edit(&mut self.table);
            self.revision += 1;
            self.saved = self.files.save_change(&self.saved, &before, &self.table, self.revision).unwrap();
            let [main, second] = [&self.files.main, &self.files.second].map(|path| fs::read_to_string(path).unwrap());
            assert_eq!(main, second);
            let loaded = self.files.load(true).unwrap();
            assert!(loaded.table == self.table && loaded.found == StoredUsers::Intact);
            assert_eq!(loaded.revision, self.revision);
            main
        }
    }

    #[test]
    fn a_change_is_appended_unless_it_would_leave_an_obsolete_password() {
        let mut large = Large::new(true);
        assert_eq!(large.change(|table| table.put(user("new", "first"))).lines().count(), 2);
        let disabled = User { is_enabled: false, ..user("new", "first") };
        assert_eq!(large.change(|table| table.put(disabled)).lines().count(), 3);
        assert!(!large.change(|table| table.put(user("new", "second"))).contains("first"));
        assert!(!large.change(|table| table.remove("new")).contains("second"));
    }

    #[test]
    fn appends_do_not_outgrow_the_table() {
        let mut large = Large::new(true);
        for n in 0..25 {
            let toggled = User { is_enabled: n % 2 == 1, ..user("u0", &"p".repeat(250)) };
            assert!(large.change(|table| table.put(toggled)).len() <= 2 * large.saved.whole_bytes);
        }
    }

    #[test]
    fn a_copy_that_someone_else_has_changed_is_rewritten() {
        let mut large = Large::new(true);
        fs::write(&large.files.main, "{}").unwrap();
        assert_eq!(large.change(|table| table.put(user("a", "p"))).lines().count(), 1);
        fs::remove_file(&large.files.second).unwrap();
        assert_eq!(large.change(|table| table.put(user("b", "p"))).lines().count(), 1);
    }

    #[test]
    fn a_crash_within_an_append_leaves_the_table_before_or_after_it() {
        for is_shared in [true, false] {
            let mut large = Large::new(is_shared);
            let before = large.table.clone();
            let text = large.change(|table| table.put(user("new", "p")));
            let (start, end) = (large.saved.whole_bytes, text.len());
            for torn in (start..end).step_by(7).chain([start + 1, end - 1]) {
                for (main_end, second_end, table) in [(torn, start, &before), (end, torn, &large.table)] {
                    fs::write(&large.files.main, &text[..main_end]).unwrap();
                    fs::write(&large.files.second, &text[..second_end]).unwrap();
                    assert!(large.files.load(true).unwrap().table == *table, "{main_end} {second_end}");
                }
            }
        }
    }

    #[test]
    fn no_flipped_bit_in_an_appended_part_changes_the_users_of_a_group() {
        let mut large = Large::new(true);
        let text = large.change(|table| table.put(user("new", "p"))).into_bytes();
        for at in large.saved.whole_bytes..text.len() {
            let mut damaged = text.clone();
            damaged[at] ^= 1;
            fs::write(&large.files.main, damaged).unwrap();
            let loaded = large.files.load(true).unwrap();
            assert!(loaded.table == large.table && loaded.found == StoredUsers::Restored, "byte {at}");
        }
    }
}
