//! Builds the bodies of registration requests. A large table is sent in parts, so that no frame is too large and
//! neither side stalls. Topic permissions are limited to the broker's own permissions.
use crate::control::Control;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::{self, Level};
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::metadata::topics::Topics;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::register::{Coverage, Part, RegisterBrokerBody};
use uringmq_proto::body::topic::{DataVersion, TopicConfigSerializeWrapper};
use uringmq_proto::command;
use uringmq_proto::names::{AUTO_CREATE_TOPIC, perm};

pub(super) const PART_TOPICS: usize = 1000;

/// The broker settings that affect the encoding of a registration body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Form {
    permission: i32,
    compressed: bool,
}

/// What one `REGISTER_BROKER` request says about the topics.
pub(super) struct Payload {
    pub body: Vec<u8>,
    /// `None` for a whole table.
    pub part: Option<Part>,
    pub coverage: Coverage,
}

/// A [`Payload`] before its body is encoded.
type Page = (TopicConfigSerializeWrapper, Option<Part>, Coverage);

/// Splits one registration into requests, each built just before it is sent. A topic that changes in the meantime is
/// registered again.
pub(super) struct Parts {
    /// The topics to register; `None` means all.
    names: Option<BTreeSet<Arc<str>>>,
    version: DataVersion,
    /// Whether the NameServer's data version is out of date. A NameServer updates existing topics only when the version
    /// changes, so each part then needs a distinct version.
    pub(super) is_new: bool,
    /// The number of parts so far.
    built: i64,
    /// The last topic of the previous part, if another part follows.
    after: Option<Arc<str>>,
}

impl Parts {
    pub(super) fn new(control: &Control, names: Option<BTreeSet<Arc<str>>>) -> Self {
        let version = control.topics.borrow().version();
        control.registration.record_sent(version);
        Parts { names, version, is_new: true, built: 0, after: None }
    }

    /// Returns the next request, or `None` after the last.
    pub(super) fn next(&mut self, control: &Control) -> Option<Payload> {
        let shard = &control.shard;
        let config = shard.config();
        let (wrapper, part, mut coverage) = self.next_table(&control.topics.borrow(), &config)?;
        control.registration.aliases.record_topics(&wrapper, part);
        if let Coverage::Names(deleted) = &coverage {
            control.registration.aliases.forget_topics(deleted);
        } else if may_lack_topics(shard) {
            coverage = Coverage::Names(Vec::new());
        }
        let withheld = if shard.is_draining.get() { perm::WRITE } else { 0 };
        let form =
            Form { permission: config.broker_permission as i32 & !withheld, compressed: config.compressed_register };
        Some(Payload { body: encode(with_mappings(wrapper, control), form), part, coverage })
    }

    fn next_table(&mut self, topics: &Topics, config: &BrokerConfig) -> Option<Page> {
        if self.built > 0 && self.after.is_none() {
            return None;
        }
        let after = self.after.take();
        let mut page: Vec<&Arc<str>> = match &self.names {
            None => topics.after(after.as_deref()).map(|topic| &topic.name).take(PART_TOPICS + 1).collect(),
            Some(names) => {
                let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                names.range::<str, _>((from, Bound::Unbounded)).take(PART_TOPICS + 1).collect()
            }
        };
        let is_last = page.len() <= PART_TOPICS;
        if !is_last {
            page.truncate(PART_TOPICS);
            self.after = page.last().copied().cloned();
        }
        self.built += 1;
        // Only the last part has the real version. The others get distinct, slightly older timestamps.
        let back = if self.is_new && !is_last { self.built } else { 0 };
        let data_version = DataVersion { timestamp: self.version.timestamp.wrapping_sub(back), ..self.version };
        let part = match (self.built == 1, is_last) {
            _ if self.names.is_some() => Some(Part::Changed),
            (true, true) => None,
            (true, false) => Some(Part::First),
            (false, false) => Some(Part::Middle),
            (false, true) => Some(Part::Last),
        };
        let coverage = if self.names.is_some() {
            let deleted = page.iter().filter(|name| routed(topics, config, name).is_none());
            Coverage::Names(deleted.map(|name| name.to_string()).collect())
        } else {
            Coverage::Range {
                after: after.as_deref().map(str::to_owned),
                through: self.after.as_deref().map(str::to_owned),
            }
        };
        let table = topics.wrapper(page.iter().filter_map(|name| routed(topics, config, name)));
        Some((TopicConfigSerializeWrapper { data_version, ..table }, part, coverage))
    }
}

/// Returns the topic `name` if clients should be routed to it. The route of the template tells producers where a send
/// creates its topic. The table keeps the template also without `autoCreateTopicEnable`, because replicas share it.
pub(super) fn routed<'a>(topics: &'a Topics, config: &BrokerConfig, name: &str) -> Option<&'a Arc<Topic>> {
    if name == AUTO_CREATE_TOPIC && !config.auto_create_topic {
        return None;
    }
    topics.get(name)
}

/// Whether another replica may have topics that this broker lacks. It then removes only the routes of topics whose
/// deletion it has seen.
fn may_lack_topics(shard: &Shard) -> bool {
    shard.is_slave() || matches!(shard.findings.level(findings::TABLES), Some(Level::Incomplete | Level::Fault))
}

/// Adds the queue mappings of the static topics in `wrapper`.
fn with_mappings(mut wrapper: TopicConfigSerializeWrapper, control: &Control) -> TopicConfigSerializeWrapper {
    let (mappings, config) = (control.mappings.borrow(), control.shard.config.borrow());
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

    fn parts(topics: &Topics, names: Option<BTreeSet<Arc<str>>>, is_new: bool) -> Vec<Page> {
        let mut parts = Parts { names, version: topics.version(), is_new, built: 0, after: None };
        std::iter::from_fn(|| parts.next_table(topics, &BrokerConfig::default())).collect()
    }

    #[test]
    fn a_large_table_goes_in_parts_of_which_the_last_has_its_version() {
        let mut topics = topics();
        let everything = Coverage::Range { after: None, through: None };
        assert_eq!(parts(&topics, None, true), [(topics.wrapper(topics.all()), None, everything)]);
        (0..2 * PART_TOPICS).for_each(|n| drop(topics.ensure(&format!("T{n}"), 1, 0, None, 5)));
        for (is_new, timestamps) in [(true, [4, 3, 5]), (false, [5, 5, 5])] {
            let parts = parts(&topics, None, is_new);
            let sent: Vec<_> = parts.iter().map(|(table, part, _)| (table.data_version.timestamp, *part)).collect();
            assert!(sent.into_iter().eq(timestamps.into_iter().zip([Part::First, Part::Middle, Part::Last].map(Some))));
            let names = parts.iter().flat_map(|(table, ..)| table.topic_config_table.keys().map(String::as_str));
            assert!(names.eq(topics.all().map(|topic| &*topic.name)));
        }
    }

    #[test]
    fn the_parts_of_a_table_cover_every_name_once() {
        let mut topics = topics();
        (2..=2 * PART_TOPICS).for_each(|n| drop(topics.ensure(&format!("T{n:04}"), 1, 0, None, 5)));
        let covered = Vec::from_iter(parts(&topics, None, true).into_iter().map(|(.., coverage)| coverage));
        let ends = [None, Some("T0999".to_owned()), Some("T1999".to_owned()), None];
        let ranges = ends.windows(2).map(|ends| Coverage::Range { after: ends[0].clone(), through: ends[1].clone() });
        assert_eq!(covered, Vec::from_iter(ranges));
    }

    #[test]
    fn many_deletions_go_in_parts() {
        let names = Vec::from_iter((0..=PART_TOPICS).map(|n| format!("gone{n:04}")));
        let parts = parts(&topics(), Some(names.iter().map(|name| name.as_str().into()).collect()), true);
        let covered = parts.into_iter().map(|(.., coverage)| coverage);
        assert!(covered.eq(names.chunks(PART_TOPICS).map(|names| Coverage::Names(names.to_vec()))));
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
        let (table, part, coverage) = parts(&topics, Some(["B", "gone"].map(Arc::from).into()), true).remove(0);
        assert_eq!(part, Some(Part::Changed));
        assert_eq!(coverage, Coverage::Names(vec!["gone".to_owned()]));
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
