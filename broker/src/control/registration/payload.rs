//! Builds the bodies of registration requests. A large table is sent in parts, so that no frame is too large and
//! neither side stalls. Topic permissions are limited to the broker's own permissions.
use crate::control::Control;
use crate::metadata::snapshot::Topic;
use crate::metadata::topics::Topics;
use crate::shard::Shard;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use uringmq_proto::body::register::{Part, RegisterBrokerBody};
use uringmq_proto::body::topic::{DataVersion, TopicConfigSerializeWrapper};
use uringmq_proto::command;
use uringmq_proto::names::perm;

pub(super) const PART_TOPICS: usize = 1000;

/// The broker settings that affect the encoding of a registration body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Form {
    permission: i32,
    compressed: bool,
}

/// Splits one registration into requests, each built just before it is sent. A topic that changes in the meantime is
/// registered again.
pub(super) struct Parts {
    /// The topics to register; `None` means all.
    names: Option<BTreeSet<Arc<str>>>,
    version: DataVersion,
    /// Whether the NameServer's data version is out of date. A NameServer updates existing topics only when the version
    /// changes, so each part then needs a distinct version.
    pub(super) is_new: bool,
    built: i64,
    after: Option<Arc<str>>,
}

impl Parts {
    pub(super) fn new(shard: &Shard, names: Option<BTreeSet<Arc<str>>>) -> Self {
        let control = shard.get::<Control>();
        let version = control.topics.borrow().version();
        control.registration.sent_version.set(Some(version));
        Parts { names, version, is_new: true, built: 0, after: None }
    }

    /// Returns the next `REGISTER_BROKER` body, or `None` after the last. `Part` says whether the body holds only
    /// changed topics, or the first, a middle or the last part of the table. It is absent for a whole table.
    pub(super) fn next(&mut self, shard: &Shard) -> Option<(Vec<u8>, Option<Part>)> {
        let (wrapper, part) = self.next_table(&shard.get::<Control>().topics.borrow())?;
        shard.get::<Control>().registration.aliases.record_topics(&wrapper, part);
        let config = shard.config();
        let withheld = if shard.is_draining.get() { perm::WRITE } else { 0 };
        let form =
            Form { permission: config.broker_permission as i32 & !withheld, compressed: config.compressed_register };
        Some((encode(with_mappings(wrapper, shard), form), part))
    }

    fn next_table(&mut self, topics: &Topics) -> Option<(TopicConfigSerializeWrapper, Option<Part>)> {
        if self.built > 0 && self.after.is_none() {
            return None;
        }
        let after = self.after.take();
        let mut page: Vec<&Arc<Topic>> = match &self.names {
            None => topics.after(after.as_deref()).take(PART_TOPICS + 1).collect(),
            Some(names) => {
                let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                let names = names.range::<str, _>((from, Bound::Unbounded));
                names.filter_map(|name| topics.get(name)).take(PART_TOPICS + 1).collect()
            }
        };
        let is_last = page.len() <= PART_TOPICS;
        page.truncate(PART_TOPICS);
        self.after = page.last().filter(|_| !is_last).map(|topic| topic.name.clone());
        self.built += 1;
        let back = if self.is_new && !is_last { self.built } else { 0 };
        let data_version = DataVersion { timestamp: self.version.timestamp.wrapping_sub(back), ..self.version };
        let part = match (self.built == 1, is_last) {
            _ if self.names.is_some() => Some(Part::Changed),
            (true, true) => None,
            (true, false) => Some(Part::First),
            (false, false) => Some(Part::Middle),
            (false, true) => Some(Part::Last),
        };
        Some((TopicConfigSerializeWrapper { data_version, ..topics.wrapper(page.into_iter()) }, part))
    }
}

/// Adds the queue mappings of the static topics in `wrapper`.
fn with_mappings(mut wrapper: TopicConfigSerializeWrapper, shard: &Shard) -> TopicConfigSerializeWrapper {
    let (mappings, config) = (shard.get::<Control>().mappings.borrow(), shard.config.borrow());
    let topics = wrapper.topic_config_table.keys();
    let infos = topics.filter_map(|topic| Some((topic.clone(), mappings.info(topic, &config.broker_name)?)));
    wrapper.topic_queue_mapping_info_map = Some(infos.collect());
    wrapper.mapping_data_version = Some(mappings.version());
    wrapper
}

fn encode(mut wrapper: TopicConfigSerializeWrapper, form: Form) -> Vec<u8> {
    let both = perm::READ | perm::WRITE;
    if form.permission & both != both {
        wrapper.topic_config_table.values_mut().for_each(|topic| topic.perm &= form.permission);
    }
    wrapper.topic_queue_mapping_detail_map = Some(Default::default());
    let body = RegisterBrokerBody { filter_server_list: Some(Vec::new()), topic_config_serialize_wrapper: wrapper };
    if form.compressed { body.encode_compressed(command::VERSION) } else { body.encode_plain() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::names::BootTopic;

    fn topics() -> Topics {
        let boot = [("A", 7), ("B", 6)].map(|(name, perm)| BootTopic { name: name.into(), queues: 2, perm });
        Topics::load(&boot, None, [], 5).0
    }

    fn form(permission: i32, compressed: bool) -> Form {
        Form { permission, compressed }
    }

    fn parts(
        topics: &Topics,
        names: Option<BTreeSet<Arc<str>>>,
        is_new: bool,
    ) -> Vec<(TopicConfigSerializeWrapper, Option<Part>)> {
        let mut parts = Parts { names, version: topics.version(), is_new, built: 0, after: None };
        std::iter::from_fn(|| parts.next_table(topics)).collect()
    }

    #[test]
    fn a_large_table_goes_in_parts_of_which_the_last_has_its_version() {
        let mut topics = topics();
        assert_eq!(parts(&topics, None, true), [(topics.wrapper(topics.all()), None)]);
        (0..2 * PART_TOPICS).for_each(|n| drop(topics.ensure(&format!("T{n}"), 1, 0, None, 5)));
        for (is_new, timestamps) in [(true, [4, 3, 5]), (false, [5, 5, 5])] {
            let parts = parts(&topics, None, is_new);
            let sent: Vec<_> = parts.iter().map(|(table, part)| (table.data_version.timestamp, *part)).collect();
            assert!(sent.into_iter().eq(timestamps.into_iter().zip([Part::First, Part::Middle, Part::Last].map(Some))));
            let names = parts.iter().flat_map(|(table, _)| table.topic_config_table.keys().map(String::as_str));
            assert!(names.eq(topics.all().map(|topic| &*topic.name)));
        }
    }

    #[test]
    fn permissions_are_cut_only_while_the_broker_lacks_one() {
        let topics = topics();
        let perms = |permission| {
            let body = encode(topics.wrapper(topics.all()), form(permission, false));
            let body = RegisterBrokerBody::decode_plain(&body).unwrap();
            let table = body.topic_config_serialize_wrapper.topic_config_table;
            table.values().map(|topic| topic.perm).collect::<Vec<_>>()
        };
        assert_eq!(perms(6), [7, 6], "INHERIT stays");
        assert_eq!(perms(4), [4, 4]);
        assert_eq!(perms(2), [2, 2]);
    }

    #[test]
    fn a_change_carries_its_topics_and_the_version_of_all() {
        let topics = topics();
        let (table, part) = parts(&topics, Some(["B", "gone"].map(Arc::from).into()), true).remove(0);
        assert_eq!(part, Some(Part::Changed));
        for compressed in [false, true] {
            let bytes = encode(table.clone(), form(6, compressed));
            let body = if compressed {
                RegisterBrokerBody::decode_compressed(&bytes, command::VERSION).unwrap()
            } else {
                RegisterBrokerBody::decode_plain(&bytes).unwrap()
            };
            let wrapper = body.topic_config_serialize_wrapper;
            assert_eq!(wrapper.topic_config_table.keys().collect::<Vec<_>>(), ["B"], "compressed: {compressed}");
            assert_eq!(wrapper.data_version, topics.version());
        }
    }
}
