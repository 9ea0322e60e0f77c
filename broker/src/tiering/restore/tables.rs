//! Builds the metadata tables of a restored store. They come from the tier's snapshot, extended with the topics and
//! queue offsets that were uploaded after it.
use super::new_log::Firsts;
use super::{RestoreError, at};
use crate::control::{generations, table_file};
use crate::tiering::snapshot::{GENERATIONS, OFFSETS, POSITIONS, Positions, table_names};
use hashbrown::HashSet;
use std::collections::BTreeMap;
use std::path::Path;
use uringmq_broker_rules::metadata::attributes::RESERVE_TIME;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::body::topic::{TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::store_files;
use uringmq_proto::{body, fastjson, names};
use uringmq_store::state::journal::{self, Journaled};
use uringmq_tier::{Snapshot, Tier};

type Files = BTreeMap<String, Vec<u8>>;

pub(super) struct Tables {
    /// The files that are restored as they are.
    files: Files,
    /// The end of the old commit log at the snapshot.
    pub log_end: u64,
    pub topics: TopicConfigSerializeWrapper,
    groups: SubscriptionGroupWrapper,
    /// The snapshot's consumer offset files (with and without light queues), oldest first. The last is the one that the
    /// broker was using.
    offsets: Vec<(&'static str, ConsumerOffsetTable)>,
    pub positions: Positions,
    pub generations: Generations,
    /// The queues, by topic and id, whose topic was deleted and created again after the snapshot.
    pub restarted: HashSet<(String, u32)>,
}

fn parse<T, E: ToString>(
    files: &Files,
    name: &str,
    parse: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, RestoreError> {
    let invalid = |why: E| RestoreError::InvalidTable { name: name.to_owned(), why: why.to_string() };
    files.get(name).map(|text| parse(text).map_err(invalid)).transpose()
}

/// Parses a table, and applies the changes in its journal, which it removes from `files`.
fn take_journaled<T: Journaled>(files: &mut Files) -> Result<T, RestoreError> {
    let mut table = parse(files, T::FILE, body::parse::<T>)?.unwrap_or_default();
    let name = format!("{}.journal", T::FILE);
    if let Some(text) = files.remove(&name) {
        journal::apply(&text, &mut table).map_err(|why| RestoreError::InvalidTable { name, why })?;
    }
    Ok(table)
}

/// The configuration of a topic that the tier has but the snapshot lacks. Only its retention is known.
fn config_from_tier(tier: &Tier, name: &str, default_hours: u32) -> TopicConfig {
    let mut topic = TopicConfig::new(name, 1);
    if let Some(hours) = tier.hours(name)
        && hours != default_hours
    {
        topic.attributes.insert(RESERVE_TIME.into(), hours.to_string());
    }
    topic
}

impl Tables {
    pub(crate) fn of(snapshot: Snapshot) -> Result<Self, RestoreError> {
        let mut files = Files::from_iter(snapshot.files);
        let mut offsets = Vec::new();
        for name in OFFSETS {
            offsets.extend(parse(&files, name, body::parse::<ConsumerOffsetTable>)?.map(|table| (name, table)));
        }
        offsets.sort_by_key(|(_, table)| table.data_version.timestamp);
        Ok(Tables {
            log_end: snapshot.log_end,
            topics: take_journaled(&mut files)?,
            groups: take_journaled(&mut files)?,
            offsets,
            positions: parse(&files, POSITIONS, |text| serde_json::from_slice(text))?.unwrap_or_default(),
            generations: parse(&files, GENERATIONS, generations::parse)?.unwrap_or_default(),
            restarted: HashSet::new(),
            files,
        })
    }

    pub(crate) fn offset(&self, topic: &str, queue: i32, group: &str) -> Option<u64> {
        let queues = self.offsets.last()?.1.offset_table.get(&format!("{topic}@{group}"))?;
        u64::try_from(*queues.get(&queue)?).ok()
    }

    /// Sets the next offset of every queue to follow its last message in the tier. Queues in `logged` are left out,
    /// because they have records in the new commit log, from which recovery derives it. Returns the number of messages
    /// in the tier.
    pub(crate) fn continue_after(&mut self, tier: &Tier, logged: &Firsts, default_hours: u32) -> u64 {
        let ends = &mut self.positions.ends;
        let mut messages = 0;
        // The queues of timer and delayed messages are renumbered from 0, and the state log starts empty.
        ends.retain(|topic, _| {
            ![names::WHEEL_TIMER_TOPIC, names::SCHEDULE_TOPIC, names::STATE_LOG_TOPIC].contains(&&**topic)
        });
        for (id, row) in tier.rows() {
            let end = ends.entry(id.topic.clone()).or_default().entry(id.queue).or_default();
            let began_after_snapshot = row.begins >= self.log_end;
            // If it reuses offsets, the topic was deleted and created again.
            if began_after_snapshot && row.min < *end {
                self.restarted.insert((id.topic.to_string(), id.queue));
                self.generations.clear_floor(&id.topic, id.queue);
                *end = 0;
            }
            messages += row.end.saturating_sub(row.min.max(self.generations.floor(&id.topic, id.queue)));
            *end = row.end.max(*end);
            if names::is_light_queue(&id.topic) {
                continue; // it has no configuration
            }
            let topic = self.topics.topic_config_table.entry(id.topic.to_string());
            let topic = topic.or_insert_with(|| config_from_tier(tier, &id.topic, default_hours));
            if began_after_snapshot {
                topic.read_queue_nums = topic.read_queue_nums.max(id.queue as i32 + 1);
                topic.write_queue_nums = topic.write_queue_nums.max(id.queue as i32 + 1);
            }
        }
        // A light queue's last entries may be missing, because their records' topic opts out.
        for (topic, queue) in logged.keys().filter(|(topic, _)| !names::is_light_queue(topic)) {
            if let Some(ends) = ends.get_mut(topic.as_str()) {
                ends.remove(queue);
            }
        }
        self.rewind_consumers();
        messages
    }

    /// Sets every group's offset to 0 in the queues that have restarted.
    fn rewind_consumers(&mut self) {
        for (name, queues) in self.offsets.iter_mut().flat_map(|(_, table)| &mut table.offset_table) {
            let topic = names::split_topic_group(name).map_or("", |(topic, _)| topic);
            for (queue, offset) in queues.iter_mut() {
                if self.restarted.contains(&(topic.to_owned(), *queue as u32)) {
                    *offset = 0;
                }
            }
        }
    }

    /// Writes `config/`, and returns the numbers of topics and groups.
    pub(crate) fn write(mut self, root: &Path) -> Result<(usize, usize), RestoreError> {
        // The file names come from the bucket and are not trusted, so write only known tables.
        self.files.retain(|name, _| table_names().any(|known| known == *name));
        self.files.extend(self.offsets.iter().map(|(name, table)| (name.to_string(), fastjson::to_vec_pretty(table))));
        if let Some(text) = self.files.get_mut(GENERATIONS) {
            *text = serde_json::to_vec(&self.generations).expect("numbers and texts");
        }
        self.files.insert(TopicConfigSerializeWrapper::FILE.into(), fastjson::to_vec_pretty(&self.topics));
        self.files.insert(SubscriptionGroupWrapper::FILE.into(), fastjson::to_vec_pretty(&self.groups));
        self.files.insert(
            store_files::KEPT_QUEUE_ENDS.name().into(),
            serde_json::to_vec(&self.positions.ends).expect("numbers and texts"),
        );
        for (name, text) in &self.files {
            let path = table_file::path(root, name);
            std::fs::create_dir_all(root.join("config"))
                .and_then(|()| std::fs::write(&path, text))
                .map_err(at(&path))?;
        }
        Ok((self.topics.topic_config_table.len(), self.groups.subscription_group_table.len()))
    }
}
