//! Warns of changes that move the keys of ordered messages to other queues. A key's new messages can then overtake its
//! earlier ones. A lookup that fails gives no warning, since the change itself needs other rights or reports the fault.
use super::attributes::{self, message_type};
use super::settings::{Edit, new_topic};
use super::{Broker, Cluster};
use uringmq_proto::body::topic::{TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::codes::request;
use uringmq_proto::names::perm;

const KEYED_TYPES: [&str; 3] = ["FIFO", "LITE", "MIXED"];
const NAMED_MAX: usize = 10;
/// Remoting clients keep a route for 30 s, so a producer that resumes earlier can still use the former queues.
pub(super) const CONSEQUENCE: &str = "to keep their order, pause the producers before this, and resume them once the \
                                      consumers have no lag and 30 s have passed";

/// Whether producers choose a queue by hashing a key, such as a message group, over the topic's writable queues.
pub(super) fn is_keyed(config: &TopicConfig) -> bool {
    config.order || KEYED_TYPES.contains(&message_type(config))
}

pub(crate) fn writable_queues(config: &TopicConfig) -> i32 {
    if config.perm & perm::WRITE == 0 { 0 } else { config.write_queue_nums }
}

impl Cluster {
    /// Call before `edit` is applied to `masters`.
    pub fn warn_if_edit_moves_keys(&self, masters: &[Broker], edit: &Edit<'_, TopicConfig>) {
        if masters.iter().any(|master| self.moves_keys(&master.address, edit)) {
            self.warn(format!("this moves message groups of topic {} to other queues; {CONSEQUENCE}", edit.name));
        }
    }

    fn moves_keys(&self, address: &str, edit: &Edit<'_, TopicConfig>) -> bool {
        let Ok(old) = self.topic_config(address, edit.name) else { return false };
        let mut new = match &old {
            Some(old) if edit.merges => old.clone(),
            _ => new_topic(edit.name),
        };
        (edit.apply)(&mut new);
        if let Some(old) = old {
            return is_keyed(&old) && writable_queues(&old) != writable_queues(&new);
        }
        // The topic is new on this broker. That moves keys only if other brokers have it already.
        let changes = Vec::from_iter(attributes::changes(edit.attributes.unwrap_or_default()));
        let added = changes.iter().filter_map(|one| one.strip_prefix('+')?.split_once('='));
        new.attributes.extend(added.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let exists = || self.ask_namesrv(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", edit.name.into())]).is_ok();
        is_keyed(&new) && writable_queues(&new) > 0 && exists()
    }

    /// Call before the broker group `name` stops or resumes taking sends.
    pub fn warn_if_broker_has_keys(&self, name: &str) {
        let Some(broker) = self.leaders().unwrap_or_default().into_iter().find(|broker| broker.name == name) else {
            return;
        };
        let table: TopicConfigSerializeWrapper =
            self.get(&broker.address, request::GET_ALL_TOPIC_CONFIG, &[]).unwrap_or_default();
        let keyed =
            table.topic_config_table.iter().filter(|(_, config)| is_keyed(config) && writable_queues(config) > 0);
        let mut topics = Vec::from_iter(keyed.map(|(topic, _)| topic.as_str()).take(NAMED_MAX + 1));
        if let Some(last) = topics.get_mut(NAMED_MAX) {
            *last = "...";
        }
        if !topics.is_empty() {
            let topics = topics.join(", ");
            self.warn(format!("stopping or resuming sends to {name} moves message groups of {topics}; {CONSEQUENCE}"));
        }
    }
}
