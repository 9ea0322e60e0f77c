//! Chooses the state to restore from a bucket that may lack objects, as a copy of a live bucket does. `backup.rs` calls
//! it.
//!
//! [`newest`] starts from the newest state of the manifest that can be read. It steps back to an earlier state if that
//! avoids missing objects, takes an earlier snapshot of the broker's tables if the last one is lost, and leaves out
//! what is still missing. Each such concession is a *shortfall*: a sentence for the operator.
use crate::bucket::Bucket;
use crate::cache::fetch_root;
use crate::error::Result;
use crate::format::object::{Kind, ObjectId, ObjectRef};
use crate::format::row::PackSet;
use crate::format::summary::Summary;
use crate::lost::is_of_snapshot;
use crate::manifest::salvage::{self, Readable, unless_lost};
use crate::manifest::state::{Span, State};
use crate::verify::walk;
use futures_util::{StreamExt, TryStreamExt, stream};
use hashbrown::{HashMap, HashSet};
use std::sync::Arc;

const SUMMARIES_AT_ONCE: usize = 16;
const UNFINISHED_LATE_UPLOAD: &str = "a late upload was not finished, so topics whose retention was raised from 0 may \
    lack their earlier messages; only the old store has those";

pub(crate) struct Restorable {
    /// The newest readable state, with the number of the bucket's last commit.
    pub head: State,
    pub state: State,
    /// Whether `state` leaves out something that was committed.
    pub is_partial: bool,
    /// Says in what ways `state` may be less than the last master had uploaded.
    pub shortfalls: Vec<String>,
}

/// Finds the newest state that has all its objects, as far as that gives up no pack that the bucket has.
pub(crate) async fn newest(bucket: &Bucket) -> Result<Restorable> {
    let mut states = Readable::of(bucket).await?;
    let readable = states.next().await?.unwrap_or_default();
    let loss = salvage::find_loss(bucket, states.last).await?;
    let mut shortfalls = Vec::new();
    let skips_commits = readable.number < states.last;
    if skips_commits && let Some(loss) = &loss {
        if readable.snapshot.is_none() {
            return Err(loss.clone());
        }
        shortfalls.push(format!("{loss}, so commits {} to {} are left out", readable.number + 1, states.last));
    }
    let head = State { number: states.last, ..readable };
    let mut stock = Stock::of(bucket).await?;
    if let Some(id) = stock.uploaded_after(&head) {
        shortfalls.push(format!(
            "{} is left out, because no commit names it: its upload was not finished, or the last commits are missing",
            id.name()
        ));
    }
    let mut state = step_back(&mut stock, &head, &mut states).await?;
    if state.number < head.number {
        shortfalls.push(format!(
            "the newest uploads are missing or damaged, so this is an earlier state: that of commit {} of {}",
            state.number, head.number
        ));
    }
    shortfalls.extend(replace_lost_snapshot(&mut stock, &mut state).await?);
    shortfalls.extend(stock.shortfalls(&state).await?);
    // The restore downloads these, and would fail.
    let is_usable = |object: &ObjectRef| stock.present.contains(&object.id);
    Arc::make_mut(&mut state.restore_packs).retain(|pack| is_usable(&pack.object));
    if let Some(snapshot) = &mut state.snapshot {
        Arc::make_mut(snapshot).compacted.retain(|file| is_usable(&file.object));
    }
    let is_partial = skips_commits || state != head;
    Ok(Restorable { head, state, is_partial, shortfalls })
}

/// Says what the bucket lacks of `state`.
pub(crate) async fn shortfalls_of(bucket: &Bucket, state: &State) -> Result<Vec<String>> {
    Stock::of(bucket).await?.shortfalls(state).await
}

/// Of the states that have the bucket's last pack, returns the newest that lacks the fewest packs and summaries.
async fn step_back(stock: &mut Stock<'_>, head: &State, earlier: &mut Readable<'_>) -> Result<State> {
    let packs = stock.present.iter().filter(|id| id.kind == Kind::Pack && id.log_offset < head.log_end);
    let last_pack = packs.map(|id| id.log_offset).max();
    // Newer tables are worth more than avoiding a loss that the master has lived with.
    let counts = |of: &&ObjectRef| matches!(of.id.kind, Kind::Pack | Kind::Summary) && !head.lost.contains(of);
    let mut best = head.clone();
    let mut fewest = stock.lacks(head).await?.iter().filter(counts).count();
    while fewest > 0
        && let Some(state) = earlier.next().await?
        && last_pack.is_none_or(|start| start < state.log_end)
        && state.number >= head.timeline.rewound
        && state.snapshot.is_some()
    {
        let count = stock.lacks(&state).await?.iter().filter(counts).count();
        if count < fewest {
            best = state;
            fewest = count;
        }
    }
    Ok(best)
}

/// If the snapshot of `state` lacks an object, takes the newest earlier one that is whole, and says so.
async fn replace_lost_snapshot(stock: &mut Stock<'_>, state: &mut State) -> Result<Option<String>> {
    let Some(own) = state.snapshot.clone() else { return Ok(None) };
    let Some(lost) = stock.lacks(state).await?.into_iter().find(is_of_snapshot) else { return Ok(None) };
    let mut states = Readable::of(stock.bucket).await?;
    let mut packs = state.restore_packs.to_vec();
    while let Some(earlier) = states.next().await?.filter(|earlier| earlier.number >= state.timeline.rewound) {
        // An earlier snapshot needs the restore packs that the later ones dropped.
        let first = packs.first().map_or(own.log_min, |pack| pack.log_range().start);
        packs.splice(0..0, earlier.restore_packs.iter().copied().take_while(|pack| pack.log_end <= first));
        if earlier.number < state.number
            && let Some(snapshot) = &earlier.snapshot
            && !stock.lacks(&earlier).await?.iter().any(is_of_snapshot)
        {
            state.restore_packs = Arc::new(packs);
            state.snapshot = Some(snapshot.clone());
            return Ok(Some(format!(
                "{} is missing or damaged, so topics, groups and offsets are from an earlier snapshot, {} s older",
                lost.id.name(),
                own.taken_ms.saturating_sub(snapshot.taken_ms) / 1000
            )));
        }
    }
    Ok(None)
}

/// The objects that the bucket lists, less the snapshots and summaries that have turned out to be damaged.
struct Stock<'b> {
    bucket: &'b Bucket,
    present: HashSet<ObjectId>,
    /// The snapshot that was read last. Consecutive states often share it.
    read_snapshot: Option<ObjectRef>,
    /// By summary: the live packs with which a span was last examined, and what it lacked.
    spans: HashMap<ObjectId, (PackSet, Vec<ObjectRef>)>,
}

impl<'b> Stock<'b> {
    /// Call after the manifest is read, so that a running master's new objects do not count as missing.
    async fn of(bucket: &'b Bucket) -> Result<Self> {
        let mut present = HashSet::new();
        for kind in Kind::ALL {
            let mut names = bucket.list(kind.folder(), None);
            while let Some(name) = names.try_next().await? {
                present.extend(ObjectId::parse(kind, &name));
            }
        }
        Ok(Stock { bucket, present, read_snapshot: None, spans: HashMap::new() })
    }

    /// A pack or a snapshot that is newer than `state`. It is the only trace of a lost last commit.
    fn uploaded_after(&self, state: &State) -> Option<&ObjectId> {
        let upload_order = |id: &ObjectId| (id.claim, id.serial);
        let is_later = |id: &&ObjectId| match id.kind {
            Kind::Pack => id.log_offset >= state.log_end,
            Kind::Snapshot => {
                state.snapshot.as_ref().is_none_or(|known| upload_order(id) > upload_order(&known.object.id))
            }
            _ => false,
        };
        self.present
            .iter()
            .filter(|id| id.claim >= state.claim_number)
            .filter(is_later)
            .min_by_key(|id| upload_order(id))
    }

    /// The objects of `state` that are missing or known to be damaged.
    async fn lacks(&mut self, state: &State) -> Result<Vec<ObjectRef>> {
        let bucket = self.bucket;
        if let Some(snapshot) = state.snapshot.as_ref().map(|snapshot| snapshot.object)
            && self.read_snapshot != Some(snapshot)
        {
            self.read_snapshot = Some(snapshot);
            if unless_lost(walk(bucket, snapshot, |_| Ok(())).await)?.is_none() {
                self.present.remove(&snapshot.id);
            }
        }
        let is_absent = |object: &ObjectRef| !self.present.contains(&object.id);
        let is_new = |span: &Span| self.spans.get(&span.summary.id).is_none_or(|(live, _)| *live != span.live);
        let read = |span: Span| async move { (span, fetch_root::<Summary>(bucket, span.summary).await) };
        let new = Vec::from_iter(state.spans.iter().copied().filter(is_new));
        let mut summaries = stream::iter(new).map(read).buffer_unordered(SUMMARIES_AT_ONCE);
        while let Some((span, summary)) = summaries.next().await {
            let absent = match unless_lost(summary)? {
                Some(summary) => summary.objects(span.live).filter(is_absent).collect(),
                None => vec![span.summary],
            };
            self.spans.insert(span.summary.id, (span.live, absent));
        }
        let of_spans = state.spans.iter().flat_map(|span| self.spans[&span.summary.id].1.iter().copied());
        Ok(state.loose_objects().filter(is_absent).chain(of_spans).collect())
    }

    async fn shortfalls(&mut self, state: &State) -> Result<Vec<String>> {
        let mut lacks = self.lacks(state).await?;
        lacks.extend(state.lost.iter().filter(|damaged| self.present.contains(&damaged.id)));
        let objects = lacks.first().map(|first| {
            let count = lacks.len();
            let name = first.id.name();
            format!("missing or damaged objects: {count}, such as {name}; their messages are not restored")
        });
        let late = (!state.rewrites.late.is_empty()).then(|| UNFINISHED_LATE_UPLOAD.to_owned());
        Ok(objects.into_iter().chain(late).collect())
    }
}
