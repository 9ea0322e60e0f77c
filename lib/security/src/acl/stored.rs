//! The file of users and policies, and its second copy. No log holds passwords, so each copy proves itself: its first
//! field is the checksum of the rest, and its revision tells which copy is newer.
//!
//! The *main* copy is in the store's `config` directory, and the *second* in its root. On a broker without replicas, an
//! operator may edit or replace the main copy. With replicas the table is *shared*, and such a file counts as damaged.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::error::AclError;
use super::table::Table;
use super::wire::{AclInfo, UserInfo};
use crate::files::{reserve_for, write_private, write_reserved};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tracing::warn;
use uringmq_base::store_reads;
use uringmq_proto::small_file::{Chosen, Envelope, choose};

/// As in the store's table of files, which this crate cannot import.
const FILE_NAME: &str = "accessControl.json";
const FORMAT: u32 = 1;
/// Limits the stored table so that the user list and the policy list each fit in one response frame.
const FILE_BYTES_MAX: usize = 15 << 20;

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
    modified: Option<SystemTime>,
}

fn read(file: &Path) -> Result<Option<Version>, AclError> {
    let path = || file.to_owned();
    let bytes = match store_reads::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|source| AclError::Read { path: path(), source })?,
    };
    let damaged = |line, column| AclError::Damaged { path: path(), line, column };
    let stored: Stored = serde_json::from_slice(&bytes).map_err(|error| damaged(error.line(), error.column()))?;
    let checksum = match (stored.checksum, stored.revision) {
        (None, None) => Checksum::Absent,
        _ if Envelope::FirstField.is_intact(&bytes) => Checksum::Intact,
        _ => Checksum::Broken,
    };
    if stored.format != FORMAT {
        let unknown = AclError::UnknownFormat { path: path(), found: stored.format, supported: FORMAT };
        // With a wrong checksum, the number itself may be the damage.
        return Err(if checksum == Checksum::Broken { damaged(1, 1) } else { unknown });
    }
    let table = Table::from_infos(&stored.users, &stored.acls);
    let mut table = table.map_err(|source| AclError::InvalidRule { path: path(), source })?;
    table.first_users = stored.first_users;
    let revision = if checksum == Checksum::Intact { stored.revision.unwrap_or(0) } else { 0 };
    Ok(Some(Version { table, revision, checksum, modified: fs::metadata(file).and_then(|meta| meta.modified()).ok() }))
}

pub(super) struct Loaded {
    pub table: Table,
    pub revision: u64,
    pub found: StoredUsers,
    /// Whether a copy differs from `table` or lacks its checksum.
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

    /// Chooses between the copies. `can_fetch` says whether this broker can ask another for its table.
    pub(crate) fn load(&self, can_fetch: bool) -> Result<Loaded, AclError> {
        let second = read(&self.second).ok().flatten().filter(|it| it.checksum == Checksum::Intact);
        let second_revision = second.as_ref().map(|second| second.revision);
        let using = |version: Version, found| Loaded {
            needs_save: found != StoredUsers::Intact || second_revision != Some(version.revision),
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

    pub(crate) fn save(&self, table: &Table, revision: u64) -> Result<(), AclError> {
        let users = table.sorted();
        let acls = users.iter().filter_map(|user| user.acl("")).collect();
        let users = users.iter().map(|user| user.info(true)).collect();
        let first_users = table.first_users.clone();
        let stored = Stored { checksum: None, revision: Some(revision), format: FORMAT, users, acls, first_users };
        let bytes = Envelope::FirstField.seal(&stored).expect("texts and lists");
        if bytes.len() > FILE_BYTES_MAX {
            return Err(AclError::TooLarge { bytes: bytes.len(), limit: FILE_BYTES_MAX });
        }
        write_reserved(&self.main, &bytes).map_err(|source| AclError::Save { path: self.main.clone(), source })?;
        if let Err(error) = write_reserved(&self.second, &bytes) {
            // An outdated copy could bring a deleted user back.
            let is_removed = fs::remove_file(&self.second).is_ok();
            warn!(%error, is_removed, "failed to save the second copy of the users");
        }
        self.reserve_space();
        Ok(())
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
    use crate::acl::table::User;
    use crate::config::{AclConfig, SecurityConfig};
    use crate::signature::Credentials;

    #[test]
    fn invalid_user_files_are_refused_without_their_passwords() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config").join(FILE_NAME);
        fs::create_dir(dir.path().join("config")).unwrap();
        let (security, acl) = (SecurityConfig::default(), AclConfig::default());
        for (text, message) in [
            (r#"{"format":"topsecret"}"#, "it is damaged at line 1 column 21"),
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
}
