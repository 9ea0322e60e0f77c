//! Builds and uploads the packs that replace some packs of one round, which is a range of the commit log. The new packs
//! lack the records that may be erased, and can gain records from the log (`fill.rs`). Nothing refers to them until
//! `replace.rs` commits the returned [`Edit`].
use super::contents;
use super::job::{Edit, Job};
use crate::error::{Result, blocking};
use crate::format::block::{Block, Slot};
use crate::format::object::ObjectWriter;
use crate::format::pack::{Class, PackRef};
use crate::format::row::QueueId;
use crate::host::{OffsetOf, Retention};
use crate::manifest::state::State;
use crate::write::copies::{held_from, holds_copies, other_topics};
use crate::write::packing;
use crate::write::scan::Scan;
use crate::write::writer::Writer;
use futures_util::FutureExt;
use std::ops::Range;
use std::sync::Arc;

/// The contents of new packs. Packs keep the bounds of their round, so the log ranges of two packs are equal or
/// disjoint, and a queue is in only one pack of a round.
#[derive(Default)]
pub(super) struct Sources {
    pub is_for_restore: bool,
    pub packs: Vec<PackRef>,
    /// Further records, back to back, in any order.
    pub records: Vec<u8>,
}

/// Whether a restore pack may have this record: no topic that it belongs to is finally deleted or opted out.
pub(super) fn is_kept_for_restore(state: &State, topic: &str, phy: u64, record: &[u8]) -> bool {
    let phy = held_from(record).unwrap_or(phy);
    !other_topics(record).chain([topic]).any(|topic| state.has_erased(topic, phy))
}

/// Whether a record of a pack of this `class` goes into the new pack.
pub(super) fn is_kept(
    state: &State,
    first_kept_copy: &OffsetOf,
    class: Class,
    block: &Block,
    (id, slot): (&QueueId, &Slot),
) -> bool {
    if class == Class::RESTORE {
        return is_kept_for_restore(state, &id.topic, slot.phy, block.record(slot));
    }
    // Retries and dead letters of an opted-out topic are erased unless they are owed, but only from live queues. A
    // deleted queue stays whole, because its end cannot be lowered.
    let is_unwanted_copy = holds_copies(&id.topic)
        && other_topics(block.record(slot)).any(|topic| state.rewrites.opted_out.contains(topic))
        && state.is_live(id, slot.phy, slot.end())
        && slot.end() <= first_kept_copy(id, slot.phy);
    !is_unwanted_copy && state.row_at(id, slot.phy).is_some_and(|row| slot.end() > row.min)
}

/// Uploads packs for the round `log`. Of the old packs, they get the records that `state` keeps.
pub(super) async fn repack(
    writer: &mut Writer,
    state: Arc<State>,
    first_kept_copy: OffsetOf,
    log: Range<u64>,
    sources: Sources,
) -> Result<Edit> {
    let Sources { is_for_restore, packs, mut records } = sources;
    let replica = writer.replica.clone();
    for pack in &packs {
        let take = |block: Block| {
            let kept = block.all().filter(|record| is_kept(&state, &first_kept_copy, pack.class, &block, *record));
            kept.for_each(|(_, slot)| records.extend_from_slice(block.record(slot)));
        };
        contents::each_block(replica.bucket(), pack.object, take).await?;
    }
    let (indexes_keys, round_bytes) = (replica.indexes_keys, replica.round_bytes);
    let mut namer = writer.namer;
    let build = move || {
        let scan = Scan::of_records(log, records, indexes_keys);
        let retention_of = |topic: &str| {
            // The hours only select the class. They must not be 0, or `pack` would skip records that are kept.
            let hours = state.topics.get(topic).map_or(1, |topic| topic.hours.max(1));
            if is_for_restore { Retention::ForRestore } else { Retention::Hours(hours) }
        };
        let retentions = scan.queues.iter().map(|(id, _)| (id.topic.clone(), retention_of(&id.topic))).collect();
        (packing::pack(&scan, &retentions, round_bytes, &mut namer, &mut ObjectWriter::default()), namer)
    };
    let packed;
    (packed, writer.namer) = blocking(build).await?;
    let added = Vec::from_iter(packed.round.packs.iter().map(|(pack, _)| *pack));
    for (pack, payload) in added.iter().zip(packed.payloads) {
        replica.bucket().put(&pack.object.id.name(), payload).await?;
    }
    Ok(Edit { removed: packs, added, ..Edit::default() })
}

impl Job {
    /// Uploads a copy of `pack` without the records that may be erased.
    pub(super) async fn copy(&self, pack: PackRef) -> Result<Edit> {
        let sources = Sources { is_for_restore: pack.class == Class::RESTORE, packs: vec![pack], records: Vec::new() };
        let first_kept_copy = self.first_kept_copy().await?;
        self.on_writer(move |writer| repack(writer, writer.state(), first_kept_copy, pack.log_range(), sources).boxed())
            .await
    }
}
