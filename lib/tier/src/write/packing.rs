//! Builds the packs of a round. All queues of a retention class share one pack, so the number of requests does not
//! depend on the number of queues.
use super::scan::{Item, Scan};
use crate::format::object::{Kind, Namer, ObjectWriter};
use crate::format::pack::{BlockRef, Class, Directory, PackRef};
use crate::format::row::QueueId;
use crate::format::section;
use crate::format::table::{Pair, Table};
use crate::host::Retention;
use crate::manifest::change::{Round, Run, TopicRuns};
use hashbrown::HashMap;
use object_store::PutPayload;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A block is closed once it has this many bytes. This is the size of LZ4's window, so larger blocks would not compress
/// any better.
const BLOCK_BYTES: usize = 64 << 10;
/// A block with at least this many bytes is also closed at the end of a queue, so that a reader fetches little data of
/// other queues.
const QUEUE_BLOCK_BYTES: usize = 16 << 10;
/// A topic with more than `1 / OWN_PACK_SHARE` of a full round gets its own pack, so that deleting the topic frees that
/// space.
const OWN_PACK_SHARE: usize = 3;
/// The maximum number of packs that one round adds to the open span.
pub(crate) const ROUND_PACKS_MAX: usize = Class::COUNT + OWN_PACK_SHARE;

type Queues<'s> = [&'s (QueueId, Vec<Item>)];

/// A round, and the bytes of each of its packs.
pub(crate) struct Packed {
    pub round: Round,
    pub payloads: Vec<PutPayload>,
}

/// Builds the packs for the records of `scan`. `retentions` must have every topic of the scan, and none as
/// [`Retention::Unknown`].
pub(crate) fn pack(
    scan: &Scan,
    retentions: &HashMap<Arc<str>, Retention>,
    round_bytes: usize,
    namer: &mut Namer,
    out: &mut ObjectWriter,
) -> Packed {
    let mut queues = Vec::from_iter(&scan.queues);
    queues.sort_unstable_by_key(|(id, _)| id);
    let own_pack_bytes = round_bytes.max(scan.buffer.bytes().len()) / OWN_PACK_SHARE;
    // One entry for each pack. The key has a topic's name if that topic gets a pack of its own.
    let mut groups = BTreeMap::<(Class, Option<&str>), Vec<(&Queues<'_>, u32)>>::new();
    for topic in queues.chunk_by(|(one, _), (next, _)| one.topic == next.topic) {
        let name = &*topic[0].0.topic;
        let bytes: usize = topic.iter().flat_map(|(_, items)| items).map(|item| item.bytes as usize).sum();
        let (group, hours) = match retentions[name] {
            Retention::ForRestore => ((Class::RESTORE, None), 0),
            // The topic opts out. Its copies in other topics have already been removed from the scan.
            Retention::Hours(0) | Retention::Unknown => continue,
            Retention::Hours(hours) => ((Class::of_hours(hours), (bytes > own_pack_bytes).then_some(name)), hours),
        };
        // The manifest gets the current retention, because the former one would end the grace period.
        let hours = if scan.opting_out.contains(name) { 0 } else { hours };
        groups.entry(group).or_default().push((topic, hours));
    }
    let round = Round { log_end: scan.log.end, last_record: scan.last_record(), packs: Vec::new() };
    let mut packed = Packed { round, payloads: Vec::new() };
    for ((class, _), topics) in groups {
        let mut pack = PackWriter::new(scan, out);
        let runs = match class {
            Class::RESTORE => pack.add_in_log_order(&topics),
            _ => topics.iter().map(|(queues, hours)| pack.add_topic(queues, *hours)).collect(),
        };
        let (of, payload) = pack.finish(class, namer);
        packed.round.packs.push((of, runs));
        packed.payloads.push(payload);
    }
    packed
}

struct PackWriter<'s> {
    scan: &'s Scan,
    out: &'s mut ObjectWriter,
    directory: Directory,
    block: Vec<u8>,
    /// For the block being built: its first queue, its last queue and its last record.
    open: Option<(&'s QueueId, &'s QueueId, &'s Item)>,
    offsets: Vec<Pair>,
    keys: Vec<Pair>,
    first_ms: i64,
    last_ms: i64,
}

impl<'s> PackWriter<'s> {
    fn new(scan: &'s Scan, out: &'s mut ObjectWriter) -> Self {
        PackWriter {
            scan,
            out,
            directory: Directory::default(),
            block: Vec::with_capacity(2 * BLOCK_BYTES),
            open: None,
            offsets: Vec::new(),
            keys: Vec::new(),
            first_ms: i64::MAX,
            last_ms: i64::MIN,
        }
    }

    fn add(&mut self, queue: &'s QueueId, item: &'s Item) {
        self.block.extend_from_slice(self.scan.record(item));
        self.open = Some((self.open.map_or(queue, |(first, ..)| first), queue, item));
        (self.first_ms, self.last_ms) = (self.first_ms.min(item.store_ms), self.last_ms.max(item.store_ms));
        self.close_block_at(BLOCK_BYTES);
    }

    fn close_block_at(&mut self, bytes: usize) {
        if let Some((first, last, item)) = self.open.take_if(|_| self.block.len() >= bytes) {
            let section = self.out.push(&self.block);
            let first = self.directory.number(first);
            let last = self.directory.number(last);
            self.directory.blocks.push(BlockRef { section, first, last, end: item.end(), last_ms: item.store_ms });
            self.block.clear();
        }
    }

    fn add_topic(&mut self, queues: &Queues<'s>, hours: u32) -> TopicRuns {
        let mut runs = Vec::with_capacity(queues.len());
        for (id, items) in queues {
            for item in items {
                let block = u16::try_from(self.directory.blocks.len()).expect("a round has at most 4,096 full blocks");
                self.offsets.push((item.at, block));
                let keys = &self.scan.keys[item.keys_at as usize..][..item.key_count.into()];
                self.keys.extend(keys.iter().map(|key| (*key, block)));
                self.add(id, item);
            }
            self.close_block_at(QUEUE_BLOCK_BYTES);
            let first = items[0];
            let last = items[items.len() - 1];
            let first_phy = self.scan.phy_of(&first);
            runs.push(Run { queue: id.queue, first_phy, first: first.offset, end: last.end(), last_ms: last.store_ms });
        }
        TopicRuns { topic: queues[0].0.topic.clone(), hours, runs }
    }

    /// Adds the records of a restore pack in commit log order. Returns no runs, because the manifest keeps no rows for
    /// such records.
    fn add_in_log_order(&mut self, topics: &[(&Queues<'s>, u32)]) -> Vec<TopicRuns> {
        let queues = topics.iter().flat_map(|(queues, _)| queues.iter().copied());
        let mut all = Vec::from_iter(queues.flat_map(|(id, items)| items.iter().map(move |item| (id, item))));
        all.sort_unstable_by_key(|(_, item)| item.at);
        for (id, item) in all {
            self.add(id, item);
        }
        Vec::new()
    }

    fn finish(mut self, class: Class, namer: &mut Namer) -> (PackRef, PutPayload) {
        self.close_block_at(0);
        self.directory.offsets = Table::write(self.out, self.offsets);
        self.directory.keys = Table::write(self.out, self.keys);
        let built = self.out.finish(namer.next(Kind::Pack, self.scan.log.start), &section::encode(&self.directory));
        let PackWriter { first_ms, last_ms, .. } = self;
        (PackRef { object: built.object, log_end: self.scan.log.end, class, first_ms, last_ms }, built.payload)
    }
}
