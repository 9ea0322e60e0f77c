//! Deletes topics and groups, and brings topics back from the tier.
use super::changes::{self, Changed};
use super::{Broker, Cluster, Outcome, none_if_code, number};
use std::time::Duration;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::UndeleteTopic;
use uringmq_proto::names;

/// A master first uploads the last messages of the deleted topics.
pub const TIER_TIMEOUT: Duration = Duration::from_secs(120);
const NOT_UNDELETED: &str = "timer and delayed messages that came due while the topic was deleted arrive within an \
    hour, in any order; the messages of lite topics come back only in their parent topic";

impl Cluster {
    /// Deletes a topic from the brokers. Call [`Cluster::delete_routes`] afterwards: in the other order, a registration
    /// could restore the route.
    pub fn delete_topic(&self, masters: &[Broker], topic: &str) -> Outcome<Vec<Changed>> {
        let ext = [("topic", topic.into())];
        changes::each(masters, |address| Ok(self.ok(address, request::DELETE_TOPIC_IN_BROKER, &ext, b"")?.remark))
    }

    pub fn delete_routes(&self, cluster_name: &str, topic: &str) -> Outcome<()> {
        let ext = [("topic", topic.into()), ("clusterName", cluster_name.into())];
        self.update_name_servers(request::DELETE_TOPIC_IN_NAMESRV, &ext)
    }

    /// Returns the number of messages that are back, or `None` if the master has no such deletion to undo.
    pub fn undelete_topic(&self, master: &Broker, header: &UndeleteTopic<'_>) -> Outcome<Option<i64>> {
        let call = || self.ok(&master.address, request::UNDELETE_TOPIC, &header.ext(), b"");
        let Some(answer) =
            none_if_code(response::TOPIC_NOT_EXIST, self.with_timeout(&master.address, TIER_TIMEOUT, call))?
        else {
            return Ok(None);
        };
        self.warn(NOT_UNDELETED.to_owned());
        if let Some(offsets) = answer.get("onlyKept") {
            self.warn(format!(
                "on {}, these queue offsets are not back, because only kept files had them: {offsets}. If the tier has \
                 backed those up, uringmq store restore --at recovers them, with a time before the deletion",
                master.name
            ));
        }
        number(&answer, "messages").map(Some)
    }

    /// Deletes a group from the brokers, without its [`topics_of_group`].
    pub fn delete_group(&self, masters: &[Broker], group: &str, with_offsets: bool) -> Outcome<Vec<Changed>> {
        let ext = [("groupName", group.into()), ("cleanOffset", with_offsets.into())];
        changes::each(masters, |address| Ok(self.ok(address, request::DELETE_SUBSCRIPTIONGROUP, &ext, b"")?.remark))
    }
}

/// The topics that are deleted together with a group.
pub fn topics_of_group(group: &str) -> [String; 2] {
    [names::retry_topic(group), names::dlq_topic(group)]
}
