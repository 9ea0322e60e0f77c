//! Closes the open span with a summary. Also merges the key tables of its packs, so that a search by key needs a few
//! requests for a span instead of two for each pack.
//!
//! A *span* is a sequence of packs, and the *open* one gets the new uploads. Its *summary* is an object that lists the
//! packs, and has a row for each queue. A rewrite (`rewrite/replace.rs`) also uses [`upload`], to replace the summary
//! of a closed span.
use super::packing::ROUND_PACKS_MAX;
use crate::bucket::Bucket;
use crate::cache::{fetch, fetch_root};
use crate::error::{Result, blocking};
use crate::format::object::{Built, Kind, Namer, ObjectId, ObjectWriter};
use crate::format::pack::{Class, Directory, PackRef};
use crate::format::row::{PackSet, QueueId, Row, SPAN_PACKS_MAX};
use crate::format::section;
use crate::format::summary::{KeyPart, PAGE_ROWS, RowPage, Summary};
use crate::format::table::{Page, Pair, Table};
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::{Span, State};
use crate::replica::Replica;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use uringmq_base::units::HOUR_MS;

/// The maximum duration of a span, which limits how late messages expire, because a span expires as a whole. A span is
/// also limited to half of its shortest retention.
pub(crate) const SPAN_MS_MAX: i64 = 4 * HOUR_MS;
const GETS_AT_ONCE: usize = 16;
/// The memory that one key takes while a part is built.
const KEY_BYTES: usize = 16;

/// Whether the open span should be closed, because it is full or old enough. Pass `None` as `now_ms` while a backlog is
/// being uploaded; the span's age is then measured by the store times of its records.
pub(crate) fn is_due(state: &State, now_ms: Option<i64>) -> bool {
    let Some(shortest) = state.open.iter().map(|pack| pack.class).min() else { return false };
    let (first_ms, last_ms) = times_of(&state.open);
    let longest_ms = SPAN_MS_MAX.min(i64::from(shortest.hours()) * HOUR_MS / 2);
    state.open.len() + ROUND_PACKS_MAX > SPAN_PACKS_MAX
        || now_ms.unwrap_or(last_ms).saturating_sub(first_ms) >= longest_ms
}

/// Whether a deletion has left an open pack that no queue needs. The span must then be closed, because only packs of
/// closed spans can be deleted.
pub(crate) fn has_unneeded_pack(state: &State) -> bool {
    state.needed_open() != PackSet::first(state.open.len())
}

fn times_of(packs: &[PackRef]) -> (i64, i64) {
    packs.iter().fold((i64::MAX, i64::MIN), |(first, last), pack| (first.min(pack.first_ms), last.max(pack.last_ms)))
}

/// A span whose summary is not written yet.
pub(crate) struct Draft {
    pub log: Range<u64>,
    pub packs: Vec<PackRef>,
    pub live: PackSet,
    /// The merged key tables of `packs`, if the bucket has them already.
    pub keys: Option<Vec<KeyPart>>,
}

impl Draft {
    /// `packs` must be in log order, and there must be some.
    pub(crate) fn of(packs: Vec<PackRef>) -> Self {
        let log = packs[0].log_range().start..packs[packs.len() - 1].log_end;
        Draft { log, live: PackSet::first(packs.len()), packs, keys: None }
    }
}

/// Uploads the summary of the open packs, of which there must be some.
pub(crate) async fn summarize(replica: &Replica, state: Arc<State>, namer: &mut Namer) -> Result<Span> {
    let of = state.clone();
    let rows = blocking(move || of.summary_rows().collect()).await?;
    let span = upload(replica, Draft::of(state.open.clone()), rows, namer).await?;
    // Searches by time need `last_ms` to ascend from span to span, even if a clock was set back.
    Ok(Span { last_ms: state.spans.last().map_or(span.last_ms, |last| last.last_ms.max(span.last_ms)), ..span })
}

/// Uploads a span's summary, and its key tables if it has none. `rows` must be sorted.
pub(crate) async fn upload(
    replica: &Replica,
    draft: Draft,
    rows: Vec<(QueueId, Row)>,
    namer: &mut Namer,
) -> Result<Span> {
    let Draft { log, packs, live, keys } = draft;
    let needed = rows.iter().fold(PackSet::default(), |all, (_, row)| all.union(row.packs));
    let unmerged = if keys.is_some() { PackSet::default() } else { needed };
    let mut keys = keys.unwrap_or_default();
    for class in BTreeSet::from_iter(unmerged.select(&packs).map(|pack| pack.class)) {
        let packs = packs.iter().enumerate().filter(|(index, pack)| pack.class == class && needed.contains(*index));
        let packs = packs.map(|(index, pack)| (index as u16, *pack)).collect();
        keys.extend(merge_keys(replica, class, packs, || namer.next(Kind::Keys, log.start)).await?);
    }
    let id = namer.next(Kind::Summary, log.start);
    let (built, summary) = blocking(move || encode(id, Summary { packs, pages: Vec::new(), keys }, &rows)).await?;
    replica.bucket().put(&id.name(), built.payload).await?;
    let (first_ms, last_ms) = times_of(&summary.packs);
    let bytes = built.object.bytes() + summary.objects(live).map(|object| object.bytes()).sum::<u64>();
    Ok(Span { summary: built.object, log_end: log.end, first_ms, last_ms, live, bytes, needs_sweep: needed != live })
}

fn encode(id: ObjectId, mut summary: Summary, rows: &[(QueueId, Row)]) -> (Built, Summary) {
    let mut out = ObjectWriter::default();
    for page in rows.chunks(PAGE_ROWS) {
        summary.pages.push((page[0].0.clone(), out.push(&section::encode(&RowPage(page.to_vec())))));
    }
    (out.finish(id, &section::encode(&summary)), summary)
}

/// Merges the key tables of `packs`, and uploads the result. The key space is split into as many parts as are needed
/// for each part to fit in `round_bytes` of memory.
async fn merge_keys(
    replica: &Replica,
    class: Class,
    packs: Vec<(u16, PackRef)>,
    mut next_name: impl FnMut() -> ObjectId,
) -> Result<Vec<KeyPart>> {
    let bucket = replica.bucket();
    let tables = stream::iter(packs).map(|(index, pack)| key_table(bucket, index, pack).boxed()).buffered(GETS_AT_ONCE);
    let tables: Vec<(u16, ObjectId, Table)> = tables.boxed().try_collect().await?;
    let entries: usize = tables.iter().map(|(.., table)| table.entries()).sum();
    let count = (entries * KEY_BYTES).div_ceil(replica.round_bytes) as u64;
    let mut parts = Vec::new();
    for part in 0..count {
        // The parts divide the 32-bit key hashes evenly.
        let start_of = |part: u64| (part << u32::BITS) / count;
        let keys = start_of(part) as u32..=(start_of(part + 1) - 1) as u32;
        let reads = Vec::from_iter(tables.iter().map(|table| pairs_within(bucket, table, &keys).boxed()));
        let pairs: Vec<Pair> = stream::iter(reads).buffer_unordered(GETS_AT_ONCE).boxed().try_concat().await?;
        let id = next_name();
        let build = move || {
            let mut out = ObjectWriter::default();
            let table = Table::write(&mut out, pairs);
            out.finish(id, &section::encode(&table))
        };
        let built = blocking(build).await?;
        bucket.put(&id.name(), built.payload).await?;
        parts.push(KeyPart { class, first_key: *keys.start(), last_key: *keys.end(), object: built.object });
    }
    Ok(parts)
}

/// Treats a missing or damaged pack as having no keys, so that it does not stop all later uploads.
async fn key_table(bucket: &Bucket, index: u16, pack: PackRef) -> Result<(u16, ObjectId, Table)> {
    let directory = unless_lost(fetch_root::<Directory>(bucket, pack.object).await)?.unwrap_or_default();
    Ok((index, pack.object.id, directory.keys))
}

/// The key hashes of one pack that lie within `keys`, each with the pack's index in its span.
async fn pairs_within(
    bucket: &Bucket,
    (index, id, table): &(u16, ObjectId, Table),
    keys: &RangeInclusive<u32>,
) -> Result<Vec<Pair>> {
    let mut pairs = Vec::new();
    let pages = unless_lost(fetch::<Page>(bucket, *id, &table.pages(keys)).await)?.unwrap_or_default();
    for page in pages.into_iter().flatten() {
        pairs.extend(page.within(keys).map(|(key, _)| (key, *index)));
    }
    pairs.dedup();
    Ok(pairs)
}
