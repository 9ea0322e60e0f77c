//! Stores the group's settings twice: in `config/` and in the store's root. The newer intact copy counts, so they
//! outlast the loss, damage or rollback of one file or of all `config/`. These calls block.
//!
//! The copies are overwritten one after the other, in place, which also works on a full disk.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::members::{Member, Own};
use super::table::Table;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::store_files::GROUP_SETTINGS;

pub const NAME: &str = GROUP_SETTINGS.name();

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Stored {
    /// Counts this broker's changes of the other fields.
    pub sequence: u64,
    /// Tells the copies of one store from a file that was copied from another.
    pub store: Option<RandomId>,
    pub table: Table,
    pub own: Own,
    /// The other members, also those that are down.
    pub others: Vec<Member>,
}

/// Returns the newer intact copy, and whether the other one equals it.
pub fn load(root: &Path) -> (Stored, bool) {
    let prefers_root = |in_config: &Stored, in_root: &Stored| {
        let is_foreign = in_root.store.is_some() && in_config.store != in_root.store;
        is_foreign || in_root.sequence >= in_config.sequence
    };
    let Some(chosen) = GROUP_SETTINGS.read_newer(root, prefers_root) else { return (Stored::default(), true) };
    let are_equal = chosen.other.as_ref() == Some(&chosen.value);
    (chosen.value, are_equal)
}

pub fn save(root: &Path, stored: &Stored) -> io::Result<()> {
    let text = GROUP_SETTINGS.encode(stored)?;
    // Write the worse copy first, so that a crash never damages the only good one.
    let mut copies = GROUP_SETTINGS.copies(root);
    copies.sort_by_cached_key(|path| GROUP_SETTINGS.read_copy::<Stored>(path).ok().map(|copy| copy.sequence));
    for path in copies {
        let dir = path.parent().unwrap_or(root);
        fs::create_dir_all(dir)?;
        let is_new = !path.exists();
        let mut file = File::options().write(true).create(true).truncate(false).open(&path)?;
        file.write_all(&text)?;
        file.set_len(text.len() as u64)?;
        file.sync_data()?;
        if is_new {
            File::open(dir)?.sync_all()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    /// A store whose settings were saved twice, with the text of the first save.
    struct Saved {
        root: PathBuf,
        newest: Stored,
        older_text: Vec<u8>,
    }

    impl Saved {
        fn new(name: &str) -> Self {
            let root = std::env::temp_dir().join(format!("uringmq-group-{name}-{}", std::process::id()));
            let older = Stored { sequence: 1, store: Some(RandomId::generate()), ..Stored::default() };
            save(&root, &older).unwrap();
            let older_text = fs::read(root.join(NAME)).unwrap();
            let newest = Stored { sequence: 2, ..older };
            save(&root, &newest).unwrap();
            Saved { root, newest, older_text }
        }
    }

    impl Drop for Saved {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.root).unwrap();
        }
    }

    #[test]
    fn either_copy_is_repaired_from_the_other() {
        let saved = Saved::new("repair");
        let long_garbage = [b'x'; 10_000];
        for copy in [saved.root.join(NAME), saved.root.join("config").join(NAME)] {
            for (fault, left) in [
                ("lost", None),
                ("empty", Some(&[][..])),
                ("overwritten", Some(&long_garbage[..])),
                ("rolled back", Some(&saved.older_text[..])),
            ] {
                match left {
                    Some(bytes) => fs::write(&copy, bytes).unwrap(),
                    None => fs::remove_file(&copy).unwrap(),
                }
                assert_eq!(load(&saved.root), (saved.newest.clone(), false), "{copy:?} is {fault}");
                save(&saved.root, &saved.newest).unwrap();
                assert_eq!(load(&saved.root), (saved.newest.clone(), true), "{copy:?} was {fault}");
            }
        }
    }

    #[test]
    fn a_newer_copy_from_another_store_does_not_count() {
        let saved = Saved::new("foreign");
        let foreign = Stored { sequence: 9, store: Some(RandomId::generate()), ..Stored::default() };
        fs::write(saved.root.join("config").join(NAME), GROUP_SETTINGS.encode(&foreign).unwrap()).unwrap();
        assert_eq!(load(&saved.root), (saved.newest.clone(), false));
    }
}
