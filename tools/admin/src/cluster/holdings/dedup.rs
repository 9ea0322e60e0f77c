//! Finds topics that store resends despite their attributes, such as those that take sends on several broker groups.
//!
//! A topic with `dedup.window` stores a resent message only once, but each group knows only its own messages. A topic
//! is *spread* if it has a window and several groups take its sends. `doctor` and `updateTopic` warn of that.
use super::table::Holdings;
use crate::cluster::{Broker, Cluster, Outcome};
use uringmq_proto::body::topic::{DEDUP_BY, DEDUP_BY_KEY, TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::codes::request;
use uringmq_proto::names::perm;

pub(crate) const SPREAD: &str = "dedup.window does not span broker groups";
pub(crate) const SPREAD_REMEDY: &str = "A remoting producer retries on another group, which stores the message again. \
                                        Keep the topic on one group, or send by gRPC or with a queue selector.";

/// Takes the settings of one topic on each of its groups.
fn is_spread<'a>(configs: impl Iterator<Item = &'a TopicConfig> + Clone) -> bool {
    let mut writable = configs.filter(|config| config.perm & perm::WRITE != 0 && config.write_queue_nums > 0);
    writable.clone().count() > 1 && writable.any(|config| config.dedup_window_s() > 0)
}

impl Holdings {
    /// The group's topics with a window that are spread over `all`, which includes this group.
    pub(crate) fn spread_dedup_topics(&self, all: &[Holdings]) -> Vec<&String> {
        let open = all.iter().filter(|group| !group.is_draining);
        let own = self.topics.iter().chain(&self.static_topics).filter(|(_, config)| config.dedup_window_s() > 0);
        let names = own.map(|(name, _)| name);
        names.filter(|name| is_spread(open.clone().filter_map(|group| group.config_of(name)))).collect()
    }

    fn config_of(&self, topic: &str) -> Option<&TopicConfig> {
        self.topics.get(topic).or_else(|| self.static_topics.get(topic))
    }
}

impl Cluster {
    /// The broker's topics that have a window.
    pub(crate) fn dedup_topics(&self, broker: &Broker) -> Outcome<Vec<String>> {
        let mut table: TopicConfigSerializeWrapper = self.get(&broker.address, request::GET_ALL_TOPIC_CONFIG, &[])?;
        table.topic_config_table.retain(|_, config| config.dedup_window_s() > 0);
        Ok(table.topic_config_table.into_keys().collect())
    }

    /// Call after a change of the topic on `changed`. It asks the brokers, because the route may not show the change
    /// yet. A lookup that fails gives no warning, since the change itself needs other rights.
    pub fn warn_of_ineffective_dedup(&self, changed: &[Broker], topic: &str) {
        let config_on = |broker: &Broker| self.topic_config(&broker.address, topic).ok().flatten();
        let changed = Vec::from_iter(changed.iter().filter_map(config_on));
        let asks_for_ids = |config: &TopicConfig| config.attributes.get(DEDUP_BY).is_some_and(|by| by != DEDUP_BY_KEY);
        if changed.iter().any(|config| asks_for_ids(config) && !config.dedups_by_id()) {
            self.warn("dedup.by=ID has no effect without dedup.window".to_owned());
        }
        if changed.iter().all(|config| config.dedup_window_s() == 0) {
            return;
        }
        let configs = Vec::from_iter(self.leaders().unwrap_or_default().iter().filter_map(config_on));
        if is_spread(configs.iter()) {
            self.warn(format!("{SPREAD}, but several take sends to {topic}. {SPREAD_REMEDY}"));
        }
    }
}
