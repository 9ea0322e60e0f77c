//! Compares the bucket with the manifest: deletes objects that the manifest does not refer to, and verifies those that
//! it does.
use crate::bucket::Bucket;
use crate::cache::{Cache, fetch_root};
use crate::error::{Malformed, Result, TierError, blocking};
use crate::format::object::{Kind, Namer, ObjectId, ObjectRef};
use crate::format::section;
use crate::format::summary::Summary;
use crate::manifest::state::State;
use crate::replica::Replica;
use futures_util::TryStreamExt;
use hashbrown::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use uringmq_proto::body::tier::TierVerification;

const DELETES_AT_ONCE: usize = 1000;
const WALK_BYTES: u64 = 4 << 20;
const PROBLEMS_MAX: usize = 20;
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

/// Deletes the unreferenced objects that crashes and failed deletions have left behind. Only ids up to `settled` are
/// considered; each of those must be either in `state`, or certain never to be committed.
pub(crate) async fn delete_orphans(cache: Arc<Cache>, state: Arc<State>, settled: Namer) -> Result<()> {
    let (named, mut orphans, mut count) = (Referenced::by(state), Vec::new(), 0);
    for kind in Kind::ALL {
        let mut names = cache.bucket.list(kind.folder(), None);
        while let Some(name) = names.try_next().await? {
            if let Some(id) = ObjectId::parse(kind, &name).filter(|id| settled.has_named(id))
                && !named.has(&cache, &id).await?
            {
                orphans.push(id.name());
                count += 1;
            }
            if orphans.len() == DELETES_AT_ONCE {
                cache.bucket.delete(&std::mem::take(&mut orphans)).await?;
            }
        }
    }
    cache.bucket.delete(&orphans).await?;
    if count > 0 {
        info!(objects = count, "deleted unreferenced objects from the tier");
    }
    match cache.bucket.directory.clone() {
        Some(dir) => {
            blocking(move || delete_staging_files(&dir).map_err(|e| TierError::file("clean", &dir, &e))).await?
        }
        None => Ok(()),
    }
}

/// Deletes abandoned temporary files of a `file://` tier. `object_store` writes `NAME#N` and then renames it. A crash
/// in between leaves that file behind, and the crate's listings omit it.
fn delete_staging_files(dir: &Path) -> std::io::Result<()> {
    for folder in std::fs::read_dir(dir)? {
        for file in std::fs::read_dir(folder?.path()).into_iter().flatten().flatten() {
            let age = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
            if file.file_name().to_string_lossy().contains('#') && age().is_some_and(|age| age > STAGING_AGE) {
                std::fs::remove_file(file.path())?;
            }
        }
    }
    Ok(())
}

/// Downloads an object in pieces, and passes the raw payload of each section to `each`.
pub(crate) async fn walk(
    bucket: &Bucket,
    object: ObjectRef,
    mut each: impl FnMut(Vec<u8>) -> Result<()>,
) -> Result<()> {
    let (name, mut at, mut unparsed) = (object.id.name(), 0, Vec::new());
    while at < object.bytes() {
        let wanted = at..object.bytes().min(at + WALK_BYTES);
        let piece = bucket.get_range(&name, wanted.clone()).await?;
        if piece.len() as u64 != wanted.end - wanted.start {
            return Err(Malformed("it is too short").of(&name));
        }
        unparsed.extend_from_slice(&piece);
        at = wanted.end;
        let mut rest = unparsed.as_slice();
        while let Some(stored) = section::length(rest).and_then(|bytes| rest.split_off(..bytes)) {
            each(section::open(stored).map_err(|what| what.of(&name))?)?;
        }
        unparsed = rest.to_vec();
    }
    if unparsed.is_empty() { Ok(()) } else { Err(Malformed("it ends within a section").of(&name)) }
}

/// Reads every object that the manifest names, and checks all checksums. The replica's status shows the progress.
pub(crate) async fn verify(replica: Arc<Replica>) {
    let (state, mut report) = (replica.state(), TierVerification { is_running: true, ..TierVerification::default() });
    report.total_bytes = state.bytes();
    if let Err(error) = verify_all(&replica, &state, &mut report).await {
        report.problems.push(format!("not finished: {error}"));
    }
    replica.verification.store(Some(Arc::new(TierVerification { is_running: false, ..report })));
}

async fn verify_all(replica: &Arc<Replica>, state: &State, report: &mut TierVerification) -> Result<()> {
    replica.refresh().await?;
    for object in Vec::from_iter(state.loose_objects()) {
        verify_one(replica, object, report).await?;
    }
    for span in state.spans.iter() {
        if verify_one(replica, span.summary, report).await? {
            let summary: Summary = fetch_root(replica.bucket(), span.summary).await?;
            for object in Vec::from_iter(summary.objects(span.live)) {
                verify_one(replica, object, report).await?;
            }
        }
    }
    Ok(())
}

/// Returns whether the object is intact.
async fn verify_one(replica: &Arc<Replica>, object: ObjectRef, report: &mut TierVerification) -> Result<bool> {
    let outcome = walk(replica.bucket(), object, |_| Ok(())).await;
    match &outcome {
        Ok(()) => {}
        Err(error) if error.is_loss() => {
            replica.refresh().await?; // it may have expired meanwhile
            if Referenced::by(replica.state()).has(&replica.cache, &object.id).await? {
                report.bad_objects += 1;
                report.problems.extend((report.problems.len() < PROBLEMS_MAX).then(|| error.to_string()));
            }
        }
        Err(error) => return Err(error.clone()),
    }
    report.checked_objects += 1;
    report.checked_bytes += object.bytes();
    replica.verification.store(Some(Arc::new(report.clone())));
    Ok(outcome.is_ok())
}
