//! Compares the bucket with the manifest: finds objects that the manifest does not refer to.
use crate::cache::Cache;
use crate::error::{Result, TierError, blocking};
use crate::format::object::{Kind, Namer, ObjectId};
use crate::format::summary::Summary;
use crate::manifest::state::State;
use futures_util::TryStreamExt;
use hashbrown::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The age at which a temporary file in a `file://` tier counts as abandoned. No upload takes this long.
const STAGING_AGE: Duration = Duration::from_secs(3600);

/// The objects that one state of the manifest refers to, directly or through a summary.
struct Referenced {
    state: Arc<State>,
    loose: HashSet<ObjectId>,
}

impl Referenced {
    fn by(state: Arc<State>) -> Self {
        Referenced { loose: state.loose_objects().map(|object| object.id).collect(), state }
    }

    async fn has(&self, cache: &Arc<Cache>, id: &ObjectId) -> Result<bool> {
        if self.loose.contains(id) {
            return Ok(true);
        }
        let Some(span) = self.state.spans_after(id.log_offset).first() else { return Ok(false) };
        Ok(span.summary.id == *id || cache.root::<Summary>(span.summary).await?.has(span.live, id))
    }
}

/// Lists the unreferenced objects, such as those of crashes and rewinds. Only ids up to `settled` are considered; each
/// of those must be either in `state`, or certain never to be committed.
pub(crate) async fn orphans(cache: Arc<Cache>, state: Arc<State>, settled: Namer) -> Result<Vec<ObjectId>> {
    let named = Referenced::by(state);
    let mut orphans = Vec::new();
    for kind in Kind::ALL {
        let mut names = cache.bucket.list(kind.folder(), None);
        while let Some(name) = names.try_next().await? {
            let Some(id) = ObjectId::parse(kind, &name).filter(|id| settled.has_named(id)) else { continue };
            match named.has(&cache, &id).await {
                // The lost summary may refer to the object.
                Err(error) if error.is_loss() => {}
                Err(error) => return Err(error),
                Ok(true) => {}
                Ok(false) => orphans.push(id),
            }
        }
    }
    if let Some(dir) = cache.bucket.directory.clone() {
        blocking(move || delete_staging_files(&dir).map_err(|e| TierError::file("clean", &dir, &e))).await??;
    }
    Ok(orphans)
}

/// Deletes abandoned temporary files of a `file://` tier. `object_store` writes `NAME#N` and then renames it. A crash
/// in between leaves that file behind, and the crate's listings omit it.
fn delete_staging_files(dir: &Path) -> std::io::Result<()> {
    let folders = std::fs::read_dir(dir)?.collect::<std::io::Result<Vec<_>>>()?;
    // This host's clock may be ahead of the file system's, and would make a file that is being written look old.
    let newest = folders.iter().filter_map(|folder| folder.metadata().ok()?.modified().ok()).max();
    let now = newest.min(Some(std::time::SystemTime::now()));
    for folder in folders {
        for file in std::fs::read_dir(folder.path()).into_iter().flatten().flatten() {
            let age = || now?.duration_since(file.metadata().ok()?.modified().ok()?).ok();
            if file.file_name().to_string_lossy().contains('#') && age().is_some_and(|age| age > STAGING_AGE) {
                std::fs::remove_file(file.path())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn a_staging_file_must_be_old_by_the_file_systems_clock_too() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("pack");
        std::fs::create_dir(&folder).unwrap();
        let slow_now = std::time::SystemTime::now() - 24 * STAGING_AGE;
        let files = [("object", 2), ("abandoned#1", 2), ("being-written#1", 0)];
        for (name, ages) in files {
            File::create(folder.join(name)).unwrap().set_modified(slow_now - ages * STAGING_AGE).unwrap();
        }
        File::open(&folder).unwrap().set_modified(slow_now).unwrap();
        delete_staging_files(dir.path()).unwrap();
        assert_eq!(files.map(|(name, _)| folder.join(name).exists()), [true, false, true]);
    }
}
