//! Stores the group's settings twice: in `config/` and in the store's root. The newer intact copy counts, so they
//! outlast the loss, damage or rollback of one file or of all `config/`. These calls block.
//!
//! The copies are overwritten one after the other, in place, which also works on a full disk.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::members::{Member, Own};
use super::table::Table;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use tracing::warn;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::record::body_crc;

pub(crate) const NAME: &str = "groupSettings.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Stored {
    /// Counts this broker's changes of the other fields.
    pub sequence: u64,
    /// Tells the copies of one store from a file that was copied from another.
    pub store: Option<RandomId>,
    pub table: Table,
    pub own: Own,
    /// The other members, also those that are down.
    pub others: Vec<Member>,
}

fn dirs(root: &Path) -> [PathBuf; 2] {
    [root.join("config"), root.to_owned()]
}

fn checksum(content: &Value) -> Value {
    body_crc(content.to_string().as_bytes()).into()
}

fn read(path: &Path) -> io::Result<Stored> {
    let file: Value = serde_json::from_slice(&fs::read(path)?)?;
    if file["crc"] != checksum(&file["content"]) {
        return Err(io::Error::other("checksum mismatch"));
    }
    Ok(Stored::deserialize(&file["content"])?)
}

/// Returns the newer intact copy, and whether the other one equals it.
pub(crate) fn load(root: &Path) -> (Stored, bool) {
    let mut copies = dirs(root).map(|dir| match read(&dir.join(NAME)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            warn!(dir = %dir.display(), %error, "a copy of {NAME} is unreadable, and will be written again");
            None
        }
        outcome => outcome.ok(),
    });
    let are_equal = copies[0] == copies[1];
    let own = copies[1].as_ref().and_then(|in_root| in_root.store);
    copies[0].take_if(|copy| own.is_some() && copy.store != own);
    (copies.into_iter().flatten().max_by_key(|copy| copy.sequence).unwrap_or_default(), are_equal)
}

pub(crate) fn save(root: &Path, stored: &Stored) -> io::Result<()> {
    let content = json!(stored);
    let text = json!({ "crc": checksum(&content), "content": content }).to_string();
    // Write the worse copy first, so that a crash never damages the only good one.
    let mut dirs = dirs(root);
    dirs.sort_by_cached_key(|dir| read(&dir.join(NAME)).ok().map(|copy| copy.sequence));
    for dir in dirs {
        fs::create_dir_all(&dir)?;
        let is_new = !dir.join(NAME).exists();
        let mut file = File::options().write(true).create(true).truncate(false).open(dir.join(NAME))?;
        file.write_all(text.as_bytes())?;
        file.set_len(text.len() as u64)?;
        file.sync_data()?;
        if is_new {
            File::open(&dir)?.sync_all()?;
        }
    }
    Ok(())
}
