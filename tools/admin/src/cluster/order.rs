//! The list of an ordered topic's queues that the NameServers hold.
use super::edits::TopicChanges;
use super::settings::Edit;
use super::{Broker, Cluster, Outcome, changes};
use std::collections::BTreeMap;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::request;
use uringmq_proto::names;

impl Cluster {
    /// Stores an ordered topic's queue count per broker name in the NameServers' `ORDER_TOPIC_CONFIG`, from which
    /// producers get the topic's queues.
    pub fn publish_order(&self, topic: &str, queues: &BTreeMap<String, i32>) -> Outcome<()> {
        let value = Vec::from_iter(queues.iter().map(|(broker, count)| format!("{broker}:{count}"))).join(";");
        let ext = [("namespace", names::ORDER_NAMESPACE.into()), ("key", topic.into()), ("value", value.into())];
        self.update_name_servers(request::PUT_KV_CONFIG, &ext)
    }

    /// Removes that list. For as long as it exists, brokers set the topic's own flag again.
    pub(crate) fn withdraw_order(&self, topic: &str) -> Outcome<()> {
        let ext = [("namespace", names::ORDER_NAMESPACE.into()), ("key", topic.into())];
        self.update_name_servers(request::DELETE_KV_CONFIG, &ext)
    }

    /// Removes the list if the edit has ended the topic's order. Call it once `masters` have accepted the edit, so
    /// that a refused one leaves the list. `before` has their settings from before the edit.
    pub fn end_order_if_cleared<'a>(
        &self,
        masters: &[Broker],
        edit: &Edit<'_, TopicConfig>,
        given: &TopicChanges,
        before: impl IntoIterator<Item = &'a TopicConfig>,
    ) -> Outcome<()> {
        let keeps_order = given.order.unwrap_or(edit.merges);
        if keeps_order || !before.into_iter().any(|config| config.order) {
            return Ok(());
        }
        self.withdraw_order(edit.name)?;
        let clear = Edit {
            name: edit.name,
            apply: &|config: &mut TopicConfig| config.order = false,
            attributes: None,
            merges: true,
        };
        changes::each(masters, |address| self.edit_topic(address, &clear).map(|_| None)).map(drop)
    }
}
