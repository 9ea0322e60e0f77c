//! Reads packs and summaries in pieces. Bypasses the cache, so that a rewrite evicts nothing that consumers need.
use crate::bucket::Bucket;
use crate::cache::{fetch, fetch_root, runs};
use crate::error::Result;
use crate::format::block::{Block, Slot};
use crate::format::object::{ObjectId, ObjectRef};
use crate::format::pack::{Class, Directory, PackRef};
use crate::format::row::{QueueId, Row};
use crate::format::section::{Decode, Section};
use crate::format::summary::{RowPage, Summary};
use crate::format::table::Page;
use std::collections::BTreeMap;

async fn each<T: Decode>(bucket: &Bucket, id: ObjectId, sections: Vec<Section>, mut take: impl FnMut(T)) -> Result<()> {
    for run in Vec::from_iter(runs(&sections, |section| *section)) {
        for value in fetch::<T>(bucket, id, run).await? {
            take(value?);
        }
    }
    Ok(())
}

pub(crate) async fn each_block(bucket: &Bucket, pack: ObjectRef, take: impl FnMut(Block)) -> Result<()> {
    let directory = fetch_root::<Directory>(bucket, pack).await?;
    let sections = directory.blocks.iter().map(|block| block.section).collect();
    each(bucket, pack.id, sections, take).await
}

/// The last record of each queue in a pack. Fetches only the blocks in which a queue ends.
pub(super) async fn last_records(bucket: &Bucket, pack: ObjectRef) -> Result<BTreeMap<QueueId, Slot>> {
    let blocks = fetch_root::<Directory>(bucket, pack).await?.blocks;
    let sections = blocks.chunk_by(|one, next| one.first == next.first).map(|of| of[of.len() - 1].section).collect();
    let mut last = BTreeMap::new();
    each(bucket, pack.id, sections, |block: Block| last.extend(block.all().map(|(id, slot)| (id.clone(), *slot))))
        .await?;
    Ok(last)
}

/// The first record of a queue in a pack. Fetches one block.
pub(super) async fn first_record(bucket: &Bucket, pack: ObjectRef, queue: &QueueId) -> Result<Option<Slot>> {
    let directory = fetch_root::<Directory>(bucket, pack).await?;
    let sections = directory.blocks_of(queue).take(1).map(|index| directory.blocks[index].section).collect();
    let mut first = None;
    each(bucket, pack.id, sections, |block: Block| first = block.slots[block.slots_of(queue)].first().copied()).await?;
    Ok(first)
}

/// The commit log offsets of a pack's records, in ascending order.
pub(super) async fn log_offsets(bucket: &Bucket, pack: PackRef) -> Result<Vec<u64>> {
    let mut offsets = Vec::new();
    if pack.class == Class::RESTORE {
        each_block(bucket, pack.object, |block| offsets.extend(block.slots.iter().map(|slot| slot.phy))).await?;
    } else {
        let all = 0..=u32::MAX;
        let pages = fetch_root::<Directory>(bucket, pack.object).await?.offsets.pages(&all);
        let start = pack.log_range().start;
        let take = |page: Page| offsets.extend(page.within(&all).map(|(at, _)| start + u64::from(at)));
        each(bucket, pack.object.id, pages, take).await?;
    }
    Ok(offsets)
}

pub(super) async fn summary(bucket: &Bucket, object: ObjectRef) -> Result<(Summary, Vec<(QueueId, Row)>)> {
    let summary = fetch_root::<Summary>(bucket, object).await?;
    let pages = summary.pages.iter().map(|(_, page)| *page).collect();
    let mut rows = Vec::new();
    each(bucket, object.id, pages, |page: RowPage| rows.extend(page.0)).await?;
    Ok((summary, rows))
}
