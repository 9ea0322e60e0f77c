//! Queue mappings of static topics. Clients see logical queues. A mapping lists, in order, the physical queues and
//! brokers that make up each logical queue; writes go to the last one. The control role owns this state and persists it
//! in `topicQueueMapping.json`. Checked against the Apache broker 5.5.0.

use hashbrown::HashMap;
use std::collections::BTreeMap;
use thiserror::Error;
use uringmq_proto::body::BareMap;
use uringmq_proto::body::BodyError;
use uringmq_proto::body::mapping::{
    LogicQueueMappingItem, TopicQueueMappingDetail, TopicQueueMappingFile, TopicQueueMappingInfo,
};
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::fastjson;

/// An invalid or outdated static topic mapping.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum MappingError {
    #[error("the mapping is for topic {found}, but the request is for topic {wanted}")]
    Topic { wanted: String, found: String },
    #[error("Can't accept data with small epoch {new} < {known}")]
    Epoch { new: i64, known: i64 },
    #[error("the mapping's queue {queue} is out of range: totalQueues is {total}")]
    Queue { queue: i32, total: i32 },
    #[error("the mapping's queue {queue} has no item")]
    Empty { queue: i32 },
    #[error("The gen does not increase monotonically")]
    Generation,
    #[error("The max logic offset does not increase monotonically: queue {queue}")]
    Offsets { queue: i32 },
    #[error("the mapping's queue {queue} has a negative physical queue id ({physical}) or offset")]
    Negative { queue: i32, physical: i32 },
}

/// The `logicOffset` of a new part until `mqadmin` has stopped the old part's writes, and has chosen where it starts.
const UNDECIDED: i64 = -1;
/// The [`PhysicalQueue::delta`] of such a part.
const UNDECIDED_DELTA: i64 = i64::MIN;

/// The offset that a producer is given. It is -1 while the start of the message's part is undecided.
pub fn logical_offset(physical: u64, delta: i64) -> i64 {
    (physical as i64).saturating_add(delta).max(UNDECIDED)
}

pub fn is_decided(item: &LogicQueueMappingItem) -> bool {
    item.logic_offset != UNDECIDED
}

/// What follows an older part. `mqadmin` leaves the end of that part open, so it ends where its physical queue does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    Undecided,
    StartsAt(i64),
}

/// A physical queue that backs a logical queue, with its offset translation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PhysicalQueue {
    pub queue: u32,
    /// The logical offset minus the physical offset.
    pub delta: i64,
}

/// One range of a logical queue, stored in a single physical queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The name of the broker that holds this part; `None` for this broker.
    pub broker: Option<String>,
    pub place: PhysicalQueue,
    /// The exclusive logical end offset; `None` if the part ends where its physical queue does.
    pub end: Option<i64>,
}

/// The location of a logical offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    Here(PhysicalQueue),
    /// The offset lies in a gap between two parts. The value is the logical offset at which the next part starts.
    Behind(i64),
    /// The offset is in a part on another broker.
    Elsewhere(Part),
}

/// One static topic's queue mapping, as published to the shards.
#[derive(Clone, Debug)]
pub struct Mapping {
    queues: BareMap<i32, Vec<LogicQueueMappingItem>>,
    broker: String,
}

/// The mappings of all static topics, keyed by topic name.
pub type MappingTable = HashMap<String, Mapping>;

impl Mapping {
    fn place(&self, item: &LogicQueueMappingItem) -> Option<PhysicalQueue> {
        if item.bname != self.broker {
            return None;
        }
        let queue = u32::try_from(item.queue_id).ok()?;
        Some(PhysicalQueue { queue, delta: if is_decided(item) { item.delta() } else { UNDECIDED_DELTA } })
    }

    /// Returns the physical queue that takes a logical queue's writes; `None` if this broker is not its leader.
    pub fn leader(&self, queue: i32) -> Option<PhysicalQueue> {
        self.place(self.queues.get(&queue)?.last()?)
    }

    /// Returns the logical queues that this broker leads, with their current physical queues.
    pub fn led(&self) -> impl Iterator<Item = (i32, PhysicalQueue)> {
        self.queues.iter().filter_map(|(queue, items)| Some((*queue, self.place(items.last()?)?)))
    }

    /// Returns the logical queue of which a physical queue on this broker is a part, even if its leader has moved.
    pub fn logical_of(&self, physical: u32) -> Option<(i32, PhysicalQueue)> {
        self.queues.iter().find_map(|(queue, items)| {
            Some((*queue, items.iter().filter_map(|item| self.place(item)).rfind(|place| place.queue == physical)?))
        })
    }

    fn part(&self, item: &LogicQueueMappingItem) -> Option<Part> {
        let place = PhysicalQueue { queue: u32::try_from(item.queue_id).ok()?, delta: item.delta() };
        let broker = (item.bname != self.broker).then(|| item.bname.clone());
        Some(Part { broker, place, end: item.end() })
    }

    /// Returns the parts of a logical queue that have offsets, oldest first.
    pub fn parts(&self, queue: i32) -> impl DoubleEndedIterator<Item = Part> {
        let items = self.queues.get(&queue).into_iter().flatten();
        items.filter(|item| is_decided(item)).filter_map(|item| self.part(item))
    }

    /// Returns the part that holds `offset` with its successor, if it is an older part whose end is open.
    pub fn open_part_at(&self, queue: i32, offset: i64) -> Option<(Part, Successor)> {
        let items = self.queues.get(&queue)?;
        let index = index_at(items, offset);
        let (part, next) = (self.part(items.get(index)?)?, items.get(index + 1)?);
        let successor = if is_decided(next) { Successor::StartsAt(next.logic_offset) } else { Successor::Undecided };
        part.end.is_none().then_some((part, successor))
    }

    /// Whether this broker leads a queue whose newest messages have no offsets yet.
    pub fn is_undecided(&self) -> bool {
        self.led().any(|(_, place)| place.delta == UNDECIDED_DELTA)
    }

    /// Locates an offset of a logical queue; `None` if the queue is not in the mapping.
    pub fn at(&self, queue: i32, offset: i64) -> Option<Found> {
        let items = self.queues.get(&queue)?;
        let index = index_at(items, offset);
        let item = items.get(index)?;
        if let Some(next) = items.get(index + 1).filter(|next| is_decided(next))
            && item.end().is_some_and(|end| offset >= end)
        {
            return Some(Found::Behind(next.logic_offset));
        }
        Some(match self.place(item) {
            Some(place) => Found::Here(place),
            None => Found::Elsewhere(self.part(item)?),
        })
    }
}

fn index_at(items: &[LogicQueueMappingItem], offset: i64) -> usize {
    items.iter().rposition(|item| is_decided(item) && item.logic_offset <= offset).unwrap_or(0)
}

#[derive(Debug, Default)]
pub struct Mappings {
    file: TopicQueueMappingFile,
}

/// Decodes `topicQueueMapping.json`.
pub fn decode_file(text: &[u8]) -> Result<TopicQueueMappingFile, BodyError> {
    uringmq_proto::body::parse(text)
}

impl Mappings {
    pub fn load(file: Option<TopicQueueMappingFile>) -> Self {
        Mappings { file: file.unwrap_or_default() }
    }

    pub fn file_text(&self) -> Vec<u8> {
        fastjson::to_vec_pretty(&self.file)
    }

    pub fn version(&self) -> DataVersion {
        self.file.data_version
    }

    pub fn get(&self, topic: &str) -> Option<&TopicQueueMappingDetail> {
        self.file.topic_queue_mapping_info_map.get(topic)
    }

    pub fn all(&self) -> &BTreeMap<String, TopicQueueMappingDetail> {
        &self.file.topic_queue_mapping_info_map
    }

    /// Validates a new mapping for `topic`.
    ///
    /// # Errors
    /// [`MappingError`] if the mapping is inconsistent, or has an older epoch and `force` is not set.
    pub fn check(&self, topic: &str, detail: &TopicQueueMappingDetail, force: bool) -> Result<(), MappingError> {
        if detail.topic != topic {
            return Err(MappingError::Topic { wanted: topic.to_owned(), found: detail.topic.clone() });
        }
        if let Some(known) = self.get(topic).filter(|known| !force && detail.epoch < known.epoch) {
            return Err(MappingError::Epoch { new: detail.epoch, known: known.epoch });
        }
        for (queue, items) in detail.hosted_queues.iter() {
            check_queue(*queue, items, detail.total_queues)?;
        }
        Ok(())
    }

    /// Stores a mapping that has passed `check`.
    pub fn put(&mut self, detail: TopicQueueMappingDetail, now_ms: i64) {
        self.file.topic_queue_mapping_info_map.insert(detail.topic.clone(), detail);
        self.step(now_ms);
    }

    /// Replaces all mappings with the master's if the version differs, as an Apache slave does. Returns whether it did.
    pub fn copy(&mut self, version: DataVersion, details: BTreeMap<String, TopicQueueMappingDetail>) -> bool {
        if self.file.data_version == version {
            return false;
        }
        self.file.data_version = version;
        self.file.topic_queue_mapping_info_map = details;
        true
    }

    /// Removes the mappings of deleted topics. Returns whether there were any.
    pub fn remove<'a>(&mut self, topics: impl Iterator<Item = &'a str>, now_ms: i64) -> bool {
        let table = &mut self.file.topic_queue_mapping_info_map;
        let removed = topics.filter(|topic| table.remove(*topic).is_some()).count() > 0;
        if removed {
            self.step(now_ms);
        }
        removed
    }

    /// Applies a replicated change from the state log: sets a mapping, or removes it for `None`. Returns whether it
    /// changed.
    pub fn apply(&mut self, topic: &str, detail: Option<TopicQueueMappingDetail>, now_ms: i64) -> bool {
        let Some(detail) = detail else { return self.remove(std::iter::once(topic), now_ms) };
        let differs = self.get(topic) != Some(&detail);
        if differs {
            self.put(detail, now_ms);
        }
        differs
    }

    fn step(&mut self, now_ms: i64) {
        let version = &mut self.file.data_version;
        *version = version.next(version.state_version, now_ms);
    }

    /// Builds the table that is published to the shards. `broker` is this broker's name.
    pub fn snapshot(&self, broker: &str) -> MappingTable {
        let mapping = |detail: &TopicQueueMappingDetail| Mapping {
            queues: detail.hosted_queues.clone(),
            broker: broker.to_owned(),
        };
        self.all().iter().map(|(topic, detail)| (topic.clone(), mapping(detail))).collect()
    }

    /// Returns a topic's mapping for NameServer registration: the physical queue of each logical queue that `broker`
    /// leads.
    pub fn info(&self, topic: &str, broker: &str) -> Option<TopicQueueMappingInfo> {
        let detail = self.get(topic)?;
        let led = detail.hosted_queues.iter().filter_map(|(queue, items)| {
            let last = items.last().filter(|item| item.bname == broker)?;
            Some((*queue, last.queue_id))
        });
        Some(TopicQueueMappingInfo {
            bname: detail.bname.clone(),
            curr_id_map: led.collect(),
            dirty: detail.dirty,
            epoch: detail.epoch,
            scope: detail.scope.clone(),
            topic: detail.topic.clone(),
            total_queues: detail.total_queues,
        })
    }
}

fn check_queue(queue: i32, items: &[LogicQueueMappingItem], total: i32) -> Result<(), MappingError> {
    if queue < 0 || queue >= total {
        return Err(MappingError::Queue { queue, total });
    }
    if items.is_empty() {
        return Err(MappingError::Empty { queue });
    }
    // Only a part that follows another can be undecided, and only the last.
    let decided = match items {
        [older @ .., last] if !older.is_empty() && !is_decided(last) => older,
        _ => items,
    };
    let negative = items.iter().find(|item| item.queue_id < 0 || item.start_offset < 0);
    if let Some(item) = negative.or_else(|| decided.iter().find(|item| item.logic_offset < 0)) {
        return Err(MappingError::Negative { queue, physical: item.queue_id });
    }
    if items.windows(2).any(|pair| pair[0].generation >= pair[1].generation) {
        return Err(MappingError::Generation);
    }
    let most = |item: &LogicQueueMappingItem| item.end().unwrap_or(item.logic_offset).max(item.logic_offset);
    if decided.windows(2).all(|pair| most(&pair[0]) < most(&pair[1])) {
        Ok(())
    } else {
        Err(MappingError::Offsets { queue })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(
        bname: &str,
        queue_id: i32,
        logic_offset: i64,
        (start_offset, end_offset): (i64, i64),
    ) -> LogicQueueMappingItem {
        LogicQueueMappingItem {
            bname: bname.into(),
            queue_id,
            logic_offset,
            start_offset,
            end_offset,
            ..LogicQueueMappingItem::default()
        }
    }

    fn detail(epoch: i64, mut queues: Vec<Vec<LogicQueueMappingItem>>) -> TopicQueueMappingDetail {
        for items in &mut queues {
            (0..).zip(items).for_each(|(generation, item)| item.generation = generation);
        }
        TopicQueueMappingDetail {
            bname: "a".into(),
            epoch,
            topic: "T".into(),
            total_queues: queues.len() as i32,
            hosted_queues: (0..).zip(queues).collect(),
            ..TopicQueueMappingDetail::default()
        }
    }

    fn mappings(queues: Vec<Vec<LogicQueueMappingItem>>) -> Mappings {
        let mut mappings = Mappings::default();
        let detail = detail(3, queues);
        mappings.check("T", &detail, false).unwrap();
        mappings.put(detail, 5);
        mappings
    }

    #[test]
    fn logical_offsets_map_to_their_physical_queues() {
        let moved = vec![item("b", 4, 0, (0, 10)), item("a", 1, 100, (7, 27)), item("a", 2, 1000, (0, -1))];
        let mappings = mappings(vec![moved, vec![item("b", 0, 0, (0, -1))]]);
        let table = mappings.snapshot("a");
        let mapping = &table["T"];
        assert_eq!(mapping.leader(0), Some(PhysicalQueue { queue: 2, delta: 1000 }));
        assert_eq!((mapping.leader(1), mapping.leader(2)), (None, None));
        let theirs = Part { broker: Some("b".into()), place: PhysicalQueue { queue: 4, delta: 0 }, end: Some(10) };
        let parts: Vec<Part> = mapping.parts(0).collect();
        assert_eq!(parts[0], theirs);
        let ours: Vec<_> = parts[1..].iter().map(|part| (part.broker.clone(), part.place.queue, part.end)).collect();
        assert_eq!(ours, [(None, 1, Some(120)), (None, 2, None)]);
        assert_eq!(mapping.led().map(|(queue, _)| queue).collect::<Vec<_>>(), [0]);
        let elsewhere = || Some(Found::Elsewhere(theirs.clone()));
        let second = Some(Found::Here(PhysicalQueue { queue: 1, delta: 93 }));
        for (offset, want) in [
            (-1, elsewhere()),
            (9, elsewhere()),
            (10, Some(Found::Behind(100))),
            (100, second.clone()),
            (119, second),
            (120, Some(Found::Behind(1000))),
            (5000, Some(Found::Here(PhysicalQueue { queue: 2, delta: 1000 }))),
        ] {
            assert_eq!(mapping.at(0, offset), want, "{offset}");
        }
        assert_eq!(mapping.at(7, 0), None);
        let info = mappings.info("T", "a").unwrap();
        assert_eq!((info.curr_id_map.len(), info.curr_id_map.get(&0), info.total_queues), (1, Some(&2), 2));
    }

    #[test]
    fn a_move_leaves_the_old_part_open_and_decides_the_new_one_later() {
        let moved = |start| {
            let items = vec![item("b", 4, 0, (0, -1)), item("a", 1, start, (0, -1))];
            mappings(vec![items]).snapshot("a").remove("T").unwrap()
        };
        let old = Part { broker: Some("b".into()), place: PhysicalQueue { queue: 4, delta: 0 }, end: None };
        let undecided = moved(-1);
        assert!(undecided.is_undecided());
        assert_eq!(logical_offset(7, undecided.leader(0).unwrap().delta), -1);
        assert_eq!(undecided.open_part_at(0, 20_000), Some((old.clone(), Successor::Undecided)));
        assert_eq!(Vec::from_iter(undecided.parts(0)), std::slice::from_ref(&old));
        let decided = moved(10_000);
        assert!(!decided.is_undecided());
        assert_eq!(logical_offset(7, decided.leader(0).unwrap().delta), 10_007);
        assert_eq!(decided.open_part_at(0, 9_999), Some((old, Successor::StartsAt(10_000))));
        assert_eq!(decided.open_part_at(0, 10_000), None);
        for items in [vec![item("a", 0, -1, (0, -1))], vec![item("b", 0, -1, (0, -1)), item("a", 0, 9, (0, -1))]] {
            let refused = Mappings::default().check("T", &detail(3, vec![items]), false);
            assert!(matches!(refused, Err(MappingError::Negative { .. })));
        }
    }

    #[test]
    fn an_invalid_or_outdated_mapping_is_refused() {
        let known = mappings(vec![vec![item("a", 0, 0, (0, -1))]]);
        let check = |topic: &str, detail: &TopicQueueMappingDetail| known.check(topic, detail, false).unwrap_err();
        let one = vec![vec![item("a", 0, 0, (0, -1))]];
        assert_eq!(check("T", &detail(2, one.clone())), MappingError::Epoch { new: 2, known: 3 });
        assert_eq!(known.check("T", &detail(2, one.clone()), true), Ok(()));
        assert!(matches!(check("S", &detail(3, one)), MappingError::Topic { .. }));
        assert_eq!(check("T", &detail(3, vec![vec![]])), MappingError::Empty { queue: 0 });
        let queues = |items| detail(3, vec![items]);
        let twice = queues(vec![item("a", 0, 0, (0, 5)), item("a", 1, 5, (0, -1))]);
        assert_eq!(check("T", &twice), MappingError::Offsets { queue: 0 });
        let mut same = queues(vec![item("a", 0, 0, (0, 5)), item("a", 1, 9, (0, -1))]);
        same.hosted_queues.get_mut(&0).unwrap()[1].generation = 0;
        assert_eq!(check("T", &same), MappingError::Generation);
        assert!(matches!(check("T", &queues(vec![item("a", -1, 0, (0, -1))])), MappingError::Negative { .. }));
        let beyond = TopicQueueMappingDetail { total_queues: 0, ..queues(vec![item("a", 0, 0, (0, -1))]) };
        assert_eq!(check("T", &beyond), MappingError::Queue { queue: 0, total: 0 });
    }

    #[test]
    fn a_restart_knows_the_mappings() {
        let mut mappings = mappings(vec![vec![item("a", 0, 9, (0, -1))]]);
        let again = Mappings::load(Some(decode_file(&mappings.file_text()).unwrap()));
        assert_eq!((again.all(), again.version()), (mappings.all(), mappings.version()));
        assert!(!mappings.remove(["S"].into_iter(), 9) && mappings.remove(["T", "S"].into_iter(), 9));
        assert!(mappings.all().is_empty() && mappings.version().counter == again.version().counter + 1);
        assert!(decode_file(b"[]").is_err());
    }
}
