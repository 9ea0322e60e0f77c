//! Reads backed-up messages: to replace a kept file that a broker has lost, or to bring back a deleted compaction
//! topic, which [`crate::manifest::set_aside`] keeps.
//!
//! The tier has such a topic in two parts: the compacted files that the snapshot lists, and the newer records, which
//! are in the restore packs among those of other topics. The broker gets both as [`CompactedPiece`]s.
use crate::error::{Malformed, Result, TierError};
use crate::format::block::{Block, Slot};
use crate::format::object::ObjectRef;
use crate::format::row::QueueId;
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::CompactedFile;
use crate::replica::Replica;
use crate::tier::Tier;
use crate::verify::walk;
use crate::write::rewrite::contents::each_block;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use uringmq_store::derived::compaction;

const PACKS_AT_ONCE: usize = 8;
/// The records from restore packs are handed on when all queues together have this many bytes.
const PIECES_BYTES: usize = 16 << 20;

/// All of a queue's messages at `offsets`, back to back. The pieces of a queue come in order, and can overlap.
pub struct CompactedPiece {
    pub queue: u32,
    pub offsets: Range<u64>,
    pub records: Vec<u8>,
}

pub struct CompactedPieces(flume::Receiver<Result<Option<CompactedPiece>>>);

impl CompactedPieces {
    pub async fn next(&self) -> Result<Option<CompactedPiece>> {
        self.0.recv_async().await.map_err(|_| TierError::Stopping)?
    }
}

impl Tier {
    /// Reads the compaction topic that existed in the parts `log` of the commit log. The first piece is
    /// [`TierError::Refused`] if the tier does not keep that topic.
    pub fn read_deleted(&self, topic: Arc<str>, log: Vec<Range<u64>>) -> CompactedPieces {
        let (pieces, received) = flume::bounded(1);
        let reader = Reader { replica: self.replica.clone(), topic, log, pieces };
        self.threads.spawn(async move {
            let end = reader.read().await.map(|()| None);
            let _ = reader.pieces.send_async(end).await; // the caller may have given up
        });
        CompactedPieces(received)
    }

    /// Reads the snapshot's file that covers `offset` of a queue, if the bucket has an intact one for this store.
    /// `last_deletion` is the commit log offset at which the topic's name was last deleted, or 0.
    pub fn read_compacted(
        &self,
        id: QueueId,
        offset: u64,
        last_deletion: u64,
    ) -> BoxFuture<'_, Result<Option<CompactedPiece>>> {
        Box::pin(async move {
            let replica = self.replica.clone();
            let is_wanted = move |file: &&CompactedFile| {
                file.is_live(last_deletion)
                    && file.identity.topic() == &*id.topic
                    && file
                        .identity
                        .place()
                        .is_some_and(|(queue, offsets)| queue == id.queue && offsets.contains(&offset))
            };
            let read = async move {
                let snapshot = replica.shown_state().snapshot.clone();
                if replica.membership.check().is_err() {
                    return Ok(None);
                }
                let file = snapshot.and_then(|snapshot| snapshot.compacted.iter().find(is_wanted).cloned());
                let Some(file) = file else { return Ok(None) };
                unless_lost(read_file(&replica, &file).await).map(Option::flatten)
            };
            self.threads.spawn(read).await.map_err(|_| TierError::Stopping)?
        })
    }
}

async fn read_file(replica: &Replica, file: &CompactedFile) -> Result<Option<CompactedPiece>> {
    let Some((queue, offsets)) = file.identity.place() else { return Ok(None) };
    let mut records = Vec::new();
    let append = |part: Vec<u8>| {
        records.extend(part);
        Ok(())
    };
    walk(replica.bucket(), file.object, append).await?;
    let bytes = compaction::records_of(&records).map(<[u8]>::len);
    records.truncate(bytes.ok_or_else(|| Malformed("its compacted file is damaged").of(&file.object.id.name()))?);
    Ok(Some(CompactedPiece { queue, offsets, records }))
}

struct Reader {
    replica: Arc<Replica>,
    topic: Arc<str>,
    log: Vec<Range<u64>>,
    pieces: flume::Sender<Result<Option<CompactedPiece>>>,
}

impl Reader {
    async fn send(&self, pieces: impl IntoIterator<Item = CompactedPiece>) -> Result<()> {
        for piece in pieces {
            self.pieces.send_async(Ok(Some(piece))).await.map_err(|_| TierError::Stopping)?;
        }
        Ok(())
    }

    async fn read(&self) -> Result<()> {
        let state = self.replica.state();
        let files = state.snapshot.as_ref().map(|of| of.set_aside(&self.topic, &self.log)).unwrap_or_default();
        let Some(from) = files.iter().find_map(CompactedFile::packs_from) else {
            let why = format!(
                "the tier has not kept the compaction topic {}; run `uringmq store restore --read-only --at TIME` with \
                 a time before the deletion, and export the topic from that store",
                self.topic
            );
            return Err(TierError::Refused(why.into()));
        };
        for file in &files {
            self.send(read_file(&self.replica, file).await?).await?;
        }
        let to = self.log.last().map_or(0, |part| part.end);
        let packs = state.restore_packs.iter().filter(|pack| pack.log_end > from && pack.log_range().start < to);
        let packs = Vec::from_iter(packs.map(|pack| pack.object));
        self.read_packs(packs).await
    }

    async fn read_packs(&self, packs: Vec<ObjectRef>) -> Result<()> {
        let mut packs = stream::iter(packs).map(|pack| self.records_in(pack)).buffered(PACKS_AT_ONCE);
        let mut open = BTreeMap::<u32, CompactedPiece>::new();
        let mut bytes = 0;
        while let Some(records) = packs.try_next().await? {
            for record in records {
                bytes += record.records.len();
                match open.get_mut(&record.queue) {
                    Some(piece) if piece.offsets.end == record.offsets.start => {
                        piece.offsets.end = record.offsets.end;
                        piece.records.extend(record.records);
                    }
                    // The record begins a new piece, so send the queue's previous one, if any.
                    _ => self.send(open.insert(record.queue, record)).await?,
                }
                if bytes >= PIECES_BYTES {
                    self.send(std::mem::take(&mut open).into_values()).await?;
                    bytes = 0;
                }
            }
        }
        self.send(open.into_values()).await
    }

    /// The topic's records in a pack, each as a piece.
    async fn records_in(&self, pack: ObjectRef) -> Result<Vec<CompactedPiece>> {
        let mut found = Vec::new();
        let take = |block: Block| {
            let is_of_generation = |slot: &Slot| self.log.iter().any(|part| part.contains(&slot.phy));
            for (id, slot) in block.all().filter(|(id, slot)| id.topic == self.topic && is_of_generation(slot)) {
                let records = block.record(slot).to_vec();
                found.push(CompactedPiece { queue: id.queue, offsets: slot.offset..slot.end(), records });
            }
        };
        each_block(self.replica.bucket(), pack, take).await?;
        Ok(found)
    }
}
