//! Finds single records, by their commit log offset or by a key.
use crate::cache::Cache;
use crate::error::{Malformed, Result, TierError};
use crate::format::block::Block;
use crate::format::object::ObjectId;
use crate::format::pack::{Directory, PackRef};
use crate::format::row::PackSet;
use crate::format::summary::Summary;
use crate::format::table::{self, Page, Table};
use crate::manifest::state::{Span, State};
use futures_util::future::try_join_all;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::record::{self, Found, Record};

const LOOKUPS_AT_ONCE: usize = 12;

pub struct KeyQuery {
    /// The key's hash, as in the key index.
    pub hash: u32,
    pub store_ms: RangeInclusive<i64>,
    /// Only records at these commit log offsets are wanted.
    pub log: Range<u64>,
    pub count_max: usize,
    /// The search ends once the records found have at least this many bytes in total.
    pub bytes_max: usize,
    /// Checks that a record really has the key, because hashes can collide.
    pub matches: Box<dyn Fn(&Record<'_>) -> bool + Send + Sync>,
}

#[derive(Default)]
pub struct KeyMatches {
    /// The matching records, newest first.
    pub records: Vec<Vec<u8>>,
    /// Set if the search, which goes backwards in time, did not finish: the store time that it reached, and the error.
    pub unfinished: Option<(i64, TierError)>,
}

pub(crate) struct Lookup {
    pub cache: Arc<Cache>,
    pub state: Arc<State>,
}

impl Lookup {
    async fn values(&self, id: ObjectId, table: &Table, key: u32) -> Result<Vec<usize>> {
        let mut values = Vec::new();
        for page in self.cache.request::<Page>(id, &table.pages(&(key..=key))) {
            values.extend(page.wait().await?.within(&(key..=key)).map(|(_, value)| usize::from(value)));
        }
        Ok(values)
    }

    async fn block(&self, pack: &PackRef, directory: &Directory, index: usize) -> Result<Arc<Block>> {
        let missing = || Malformed("a table names an unknown block").of(&pack.object.id.name());
        self.cache.load(pack.object.id, directory.blocks.get(index).ok_or_else(missing)?.section).await
    }

    /// The record that begins at the commit log offset `phy`. Only real records are in a pack's table, so bytes inside
    /// a message cannot pass for one.
    pub(crate) async fn record_at(&self, phy: u64) -> Result<Option<Vec<u8>>> {
        let mut packs = match self.state.spans_after(phy).first() {
            Some(span) if phy < span.log_start() => return Ok(None),
            Some(span) => span.live.select(&self.cache.root::<Summary>(span.summary).await?.packs).copied().collect(),
            None => self.state.open.clone(),
        };
        packs.retain(|pack| pack.log_range().contains(&phy));
        Ok(try_join_all(packs.iter().map(|pack| self.record_in(pack, phy))).await?.into_iter().flatten().next())
    }

    async fn record_in(&self, pack: &PackRef, phy: u64) -> Result<Option<Vec<u8>>> {
        let Ok(key) = u32::try_from(phy - pack.log_range().start) else { return Ok(None) };
        let directory = self.cache.root::<Directory>(pack.object).await?;
        let Some(index) = self.values(pack.object.id, &directory.offsets, key).await?.pop() else { return Ok(None) };
        let block = self.block(pack, &directory, index).await?;
        let found =
            block.all().find(|(queue, slot)| slot.phy == phy && self.state.is_live(queue, slot.phy, slot.end()));
        Ok(found.map(|(_, slot)| block.record(slot).to_vec()))
    }

    /// Searches from the newest pack backwards, for at most `time`.
    pub(crate) async fn find_key(&self, query: &KeyQuery, time: Duration) -> KeyMatches {
        let (mut records, mut reached_ms) = (Vec::new(), None);
        let outcome = tokio::time::timeout(time, self.search(query, &mut records, &mut reached_ms)).await;
        let error = outcome.unwrap_or_else(|_| Err(TierError::Unavailable(format!("timed out after {time:?}").into())));
        let newest_ms = self.state.last_record.map_or(i64::MAX, |last| last.store_ms).min(*query.store_ms.end());
        KeyMatches { records, unfinished: error.err().map(|error| (reached_ms.unwrap_or(newest_ms), error)) }
    }

    async fn search(&self, query: &KeyQuery, out: &mut Vec<Vec<u8>>, reached_ms: &mut Option<i64>) -> Result<()> {
        let key = table::spread(query.hash);
        let overlaps = |log: Range<u64>, first_ms: i64, last_ms: i64| {
            let is_in_time = first_ms <= *query.store_ms.end() && last_ms >= *query.store_ms.start();
            is_in_time && log.start < query.log.end && log.end > query.log.start
        };
        let mut spans = self.state.spans.to_vec();
        spans.retain(|span| overlaps(span.log_start()..span.log_end, span.first_ms, span.last_ms));
        let closed = stream::iter(spans.into_iter().rev()).map(|span| self.packs_with(span, key).boxed());
        let open = Ok((self.state.open.clone(), None));
        let mut spans = stream::iter([open]).chain(closed.buffered(LOOKUPS_AT_ONCE)).boxed();
        while let Some((mut packs, first_ms)) = spans.try_next().await? {
            packs.retain(|pack| overlaps(pack.log_range(), pack.first_ms, pack.last_ms));
            let packs = stream::iter(packs.into_iter().rev()).map(|pack| self.blocks_with(pack, key).boxed());
            let mut packs = packs.buffered(LOOKUPS_AT_ONCE).boxed();
            while let Some((pack, directory, blocks)) = packs.try_next().await? {
                for index in blocks.into_iter().rev() {
                    if self.take_matches(&*self.block(&pack, &directory, index).await?, query, out) {
                        return Ok(());
                    }
                }
                *reached_ms = Some(pack.first_ms);
            }
            *reached_ms = first_ms.or(*reached_ms);
        }
        Ok(())
    }

    /// The packs of a span that have `key`, and the span's first store time.
    async fn packs_with(&self, span: Span, key: u32) -> Result<(Vec<PackRef>, Option<i64>)> {
        let summary = self.cache.root::<Summary>(span.summary).await?;
        let mut found = PackSet::default();
        let parts = summary.live_keys(span.live).filter(|part| (part.first_key..=part.last_key).contains(&key));
        for part in Vec::from_iter(parts) {
            let packs = self.values(part.object.id, &*self.cache.root::<Table>(part.object).await?, key).await?;
            packs.into_iter().filter(|pack| span.live.contains(*pack)).for_each(|pack| found.insert(pack));
        }
        Ok((found.select(&summary.packs).copied().collect(), Some(span.first_ms)))
    }

    async fn blocks_with(&self, pack: PackRef, key: u32) -> Result<(PackRef, Arc<Directory>, Vec<usize>)> {
        let directory = self.cache.root::<Directory>(pack.object).await?;
        let blocks = self.values(pack.object.id, &directory.keys, key).await?;
        Ok((pack, directory, blocks))
    }

    /// Appends the block's matching records to `out`. Returns whether the query's count or size limit is reached.
    fn take_matches(&self, block: &Block, query: &KeyQuery, out: &mut Vec<Vec<u8>>) -> bool {
        for (queue, slot) in block.all().rev() {
            if query.log.contains(&slot.phy)
                && query.store_ms.contains(&slot.store_ms)
                && matches!(record::parse(block.record(slot), false), Ok(Found::Record(record)) if (query.matches)(&record))
                && self.state.is_live(queue, slot.phy, slot.end())
            {
                out.push(block.record(slot).to_vec());
                if out.len() >= query.count_max || out.iter().map(Vec::len).sum::<usize>() >= query.bytes_max {
                    return true;
                }
            }
        }
        false
    }
}
