//! Deletes topics and groups.
use super::changes::{self, Changed};
use super::{Broker, Cluster, Outcome};
use uringmq_proto::codes::request;
use uringmq_proto::names;

impl Cluster {
    /// Deletes a topic from the brokers. Call [`Cluster::delete_routes`] afterwards: in the other order, a registration
    /// could restore the route.
    pub(crate) fn delete_topic(&self, masters: &[Broker], topic: &str) -> Outcome<Vec<Changed>> {
        let ext = [("topic", topic.into())];
        changes::each(masters, |address| Ok(self.ok(address, request::DELETE_TOPIC_IN_BROKER, &ext, b"")?.remark))
    }

    pub(crate) fn delete_routes(&self, cluster_name: &str, topic: &str) -> Outcome<()> {
        let ext = [("topic", topic.into()), ("clusterName", cluster_name.into())];
        self.update_name_servers(request::DELETE_TOPIC_IN_NAMESRV, &ext)
    }

    /// Deletes a group from the brokers, without its [`topics_of_group`].
    pub(crate) fn delete_group(&self, masters: &[Broker], group: &str, with_offsets: bool) -> Outcome<Vec<Changed>> {
        let ext = [("groupName", group.into()), ("cleanOffset", with_offsets.into())];
        changes::each(masters, |address| Ok(self.ok(address, request::DELETE_SUBSCRIPTIONGROUP, &ext, b"")?.remark))
    }
}

/// The topics that are deleted together with a group.
pub(crate) fn topics_of_group(group: &str) -> [String; 2] {
    [names::retry_topic(group), names::dlq_topic(group)]
}
