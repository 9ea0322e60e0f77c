//! Finds topics with `dedup.window` that take sends on several broker groups. A group knows only its own messages.
use super::table::Holdings;
use crate::cluster::{Broker, Cluster};
use uringmq_proto::body::topic::TopicConfig;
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
    pub fn spread_dedup_topics(&self, all: &[Holdings]) -> Vec<&String> {
        let open = all.iter().filter(|group| !group.is_draining);
        let own = self.topics.iter().filter(|(_, config)| config.dedup_window_s() > 0).map(|(name, _)| name);
        own.filter(|name| is_spread(open.clone().filter_map(|group| group.topics.get(*name)))).collect()
    }
}

impl Cluster {
    /// Call after a change of the topic on `changed`. It asks the brokers, because the route may not show the change
    /// yet. A lookup that fails gives no warning, since the change itself needs other rights.
    pub(crate) fn warn_if_dedup_is_spread(&self, changed: &[Broker], topic: &str) {
        let config_on = |broker: &Broker| self.topic_config(&broker.address, topic).ok().flatten();
        if changed.iter().filter_map(config_on).all(|config| config.dedup_window_s() == 0) {
            return;
        }
        let configs = Vec::from_iter(self.leaders().unwrap_or_default().iter().filter_map(config_on));
        if is_spread(configs.iter()) {
            self.warn(format!("{SPREAD}, but several take sends to {topic}. {SPREAD_REMEDY}"));
        }
    }
}
