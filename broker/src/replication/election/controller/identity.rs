//! The broker id assigned by the controller, stored in Apache's files: `brokerIdentity`, and `brokerIdentity-temp`
//! while the id is being requested.
#![expect(clippy::disallowed_methods, reason = "runs on the main thread or the agent's threads")]
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use thiserror::Error;
use tracing::warn;
use uringmq_base::atomic_file::AtomicFile;
use uringmq_base::store_reads;
use uringmq_proto::store_files;

/// A broker's identity, stored as `cluster#broker#id`. The temporary file appends `#registerCheckCode`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: String,
    pub broker: String,
    pub id: i64,
    /// The `registerCheckCode`, as `address;milliseconds`. Only the temporary file has it.
    pub check_code: Option<String>,
}

#[derive(Debug, Error)]
pub enum IdentityError {
    #[error("{}: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} contains '{text}'; expected cluster#broker#id", .path.display())]
    Text { path: PathBuf, text: String },
    #[error(
        "{} belongs to broker {broker} in {cluster}, not to this broker; brokers cannot share a store. Correct \
         brokerName, brokerClusterName or storePathRootDir (a node's --dir), or delete the file if it is damaged",
        .path.display()
    )]
    Another { path: PathBuf, cluster: String, broker: String },
}

impl Identity {
    pub(crate) fn to_text(&self) -> String {
        let code = self.check_code.as_ref().map_or(String::new(), |code| format!("#{code}"));
        format!("{}#{}#{}{code}", self.cluster, self.broker, self.id)
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().splitn(4, '#');
        let cluster = parts.next()?;
        let broker = parts.next()?;
        let id = parts.next()?.parse().ok()?;
        let check_code = parts.next().map(str::to_owned);
        (id > 0).then(|| Identity { cluster: cluster.to_owned(), broker: broker.to_owned(), id, check_code })
    }
}

/// The paths of the permanent and the temporary identity file.
pub struct Files {
    pub kept: PathBuf,
    pub asking: PathBuf,
}

impl Files {
    pub fn of(root: &Path) -> Self {
        Files { kept: store_files::BROKER_IDENTITY.path(root), asking: store_files::REQUESTED_IDENTITY.path(root) }
    }
}

/// Reads an identity file. Returns `None` if it does not exist.
///
/// # Errors
/// Fails if the file is unreadable or malformed, or belongs to another broker.
pub(crate) fn read(path: &Path, cluster: &str, broker: &str) -> Result<Option<Identity>, IdentityError> {
    let text = match fs::read_to_string(path).inspect(|text| store_reads::count(text.len())) {
        Ok(text) => text,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(IdentityError::Io { path: path.to_owned(), source }),
    };
    let Some(found) = Identity::parse(&text) else {
        return Err(IdentityError::Text { path: path.to_owned(), text: text.chars().take(100).collect() });
    };
    if found.cluster != cluster || found.broker != broker {
        warn!("brokerName is {broker} and brokerClusterName is {cluster}, but {} has other names", path.display());
        return Err(IdentityError::Another { path: path.to_owned(), cluster: found.cluster, broker: found.broker });
    }
    Ok(Some(found))
}

/// Replaces an identity file durably. A crash leaves either the old or the new file.
///
/// # Errors
/// Fails if the file cannot be written or synced.
pub fn write(path: &Path, identity: &Identity) -> Result<(), IdentityError> {
    let written = AtomicFile::new(path, path.with_extension("tmp")).write(identity.to_text().as_bytes());
    written.map(drop).map_err(|step| IdentityError::Io { path: step.path, source: step.source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_are_as_apache_writes_them() {
        let kept = Identity { cluster: "c".into(), broker: "b".into(), id: 2, check_code: None };
        let asking = Identity { check_code: Some("10.0.0.1:10911;1700000000000".into()), ..kept.clone() };
        assert_eq!(kept.to_text(), "c#b#2");
        assert_eq!(asking.to_text(), "c#b#2#10.0.0.1:10911;1700000000000");
        assert_eq!([Identity::parse("c#b#2\n"), Identity::parse(&asking.to_text())], [Some(kept), Some(asking)]);
        assert!(["", "c#b", "c#b#x", "c#b#0", "c#b#-1"].iter().all(|text| Identity::parse(text).is_none()));
    }

    #[test]
    fn a_store_belongs_to_one_broker() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().to_owned();
        let files = Files::of(&dir);
        assert!(read(&files.kept, "c", "b").unwrap().is_none());
        let own = Identity { cluster: "c".into(), broker: "b".into(), id: 7, check_code: None };
        write(&files.kept, &own).unwrap();
        assert_eq!(read(&files.kept, "c", "b").unwrap(), Some(own));
        let other = read(&files.kept, "c", "another").unwrap_err().to_string();
        assert!(other.contains("belongs to broker b in c"), "{other}");
        fs::write(&files.kept, "nonsense").unwrap();
        assert!(matches!(read(&files.kept, "c", "b"), Err(IdentityError::Text { .. })));
    }
}
