//! Verifies the manifest and the objects that it refers to, for `uringmq admin tier verify`. That downloads everything,
//! and checks each section's checksum. An object that is missing or damaged is a *loss*. It goes on the list
//! `Replica::lost`, from which a master repairs it.
pub(crate) mod patrol;

use crate::bucket::Bucket;
use crate::cache::fetch_root;
use crate::error::{Malformed, Result, TierError};
use crate::format::object::{Kind, ObjectId, ObjectRef};
use crate::format::section;
use crate::format::summary::Summary;
use crate::lost::is_of_snapshot;
use crate::manifest::salvage;
use crate::manifest::state::State;
use crate::replica::Replica;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_proto::body::tier::TierVerification;

const WALK_BYTES: u64 = 4 << 20;
const PROBLEMS_MAX: usize = 20;

/// Downloads an object in pieces, and passes the raw payload of each section to `each`.
pub(crate) async fn walk(
    bucket: &Bucket,
    object: ObjectRef,
    mut each: impl FnMut(Vec<u8>) -> Result<()>,
) -> Result<()> {
    let name = object.id.name();
    let mut at = 0;
    let mut unparsed = Vec::new();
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

/// Reads the manifest as a restore does, and every object that it names. The replica's status shows the progress.
pub(crate) async fn verify(replica: Arc<Replica>) {
    let _ = replica.refresh().await; // `verify_all` meets the same error
    let state = replica.state();
    let mut report = TierVerification { is_running: true, total_bytes: state.bytes(), ..TierVerification::default() };
    if let Err(error) = verify_all(&replica, &state, &mut report).await {
        report.problems.push(format!("not finished: {error}"));
    }
    replica.verification.store(Some(Arc::new(TierVerification { is_running: false, ..report })));
}

async fn verify_all(replica: &Arc<Replica>, state: &State, report: &mut TierVerification) -> Result<()> {
    // The objects may be sound, but they are no backup of a refused store.
    replica.membership.check()?;
    if let Some(loss) = salvage::find_loss(replica.bucket(), state.number).await? {
        replica.lost.includes_manifest.store(true, Ordering::Relaxed);
        add_problem(report, &loss);
    }
    for object in Vec::from_iter(state.loose_objects()) {
        verify_one(replica, object, report).await?;
    }
    for span in state.spans.iter() {
        verify_one(replica, span.summary, report).await?;
        if let Some(summary) = salvage::unless_lost(fetch_root::<Summary>(replica.bucket(), span.summary).await)? {
            for object in Vec::from_iter(summary.objects(span.live)) {
                verify_one(replica, object, report).await?;
            }
        }
    }
    Ok(())
}

async fn verify_one(replica: &Arc<Replica>, object: ObjectRef, report: &mut TierVerification) -> Result<()> {
    if let Some(loss) = check(replica, object).await? {
        add_problem(report, &loss);
    }
    report.checked_objects += 1;
    report.checked_bytes += object.bytes();
    replica.verification.store(Some(Arc::new(report.clone())));
    Ok(())
}

fn add_problem(report: &mut TierVerification, loss: &TierError) {
    report.bad_objects += 1;
    if report.problems.len() < PROBLEMS_MAX {
        report.problems.push(loss.to_string());
    }
}

/// Downloads an object, and updates the list of losses. Returns what is wrong with it, unless it has been dropped
/// meanwhile.
async fn check(replica: &Replica, object: ObjectRef) -> Result<Option<TierError>> {
    match walk(replica.bucket(), object, |_| Ok(())).await {
        Err(error) if !error.is_loss() => Err(error),
        Err(loss) if replica.needs(object).await? => {
            replica.lost.add(object);
            Ok(Some(loss))
        }
        _ => {
            replica.lost.remove(object);
            Ok(None)
        }
    }
}

impl Replica {
    /// Lists the object that `error` names as lost, so that a master replaces it, and a slave reports it.
    pub(crate) async fn report_loss(&self, error: &TierError) {
        let (TierError::Missing(name) | TierError::Damaged { name, .. }) = error else { return };
        let parse = |kind: Kind| ObjectId::parse(kind, name.strip_prefix(kind.folder())?.strip_prefix('/')?);
        let Some(id) = Kind::ALL.into_iter().find_map(parse) else { return };
        let state = self.state();
        let mut objects = Vec::from_iter(state.loose_objects());
        if let Some(span) = state.spans_after(id.log_offset).first() {
            objects.push(span.summary);
            if let Ok(summary) = self.cache.root::<Summary>(span.summary).await {
                objects.extend(summary.objects(span.live));
            }
        }
        objects.into_iter().filter(|object| object.id == id).for_each(|object| self.lost.add(object));
    }

    /// Whether the current state refers to the object.
    pub(crate) async fn needs(&self, object: ObjectRef) -> Result<bool> {
        let state = self.state();
        if state.loose_objects().any(|loose| loose == object) {
            return Ok(true);
        }
        if is_of_snapshot(&object) {
            return Ok(false);
        }
        let Some(span) = state.spans_after(object.id.log_offset).first() else { return Ok(false) };
        if object.id.kind == Kind::Summary {
            return Ok(span.summary == object);
        }
        match self.cache.root::<Summary>(span.summary).await {
            Err(error) if error.is_loss() => Ok(true),
            summary => Ok(summary?.has(span.live, &object.id)),
        }
    }
}
