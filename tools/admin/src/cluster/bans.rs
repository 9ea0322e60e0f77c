//! Lifts a *ban*: a broker's rule that a group may not read a topic.
use super::changes::{self, Changed};
use super::{Cluster, Outcome};
use uringmq_proto::body::group::GroupForbiddenBody;
use uringmq_proto::codes::request;
use uringmq_proto::headers::admin::GroupForbidden;

impl Cluster {
    /// Returns the brokers that had the ban.
    pub fn allow_reading(&self, group: &str, topic: &str) -> Outcome<Vec<Changed>> {
        let ask = |address: &str, readable| -> Outcome<GroupForbiddenBody> {
            self.get(address, request::UPDATE_AND_GET_GROUP_FORBIDDEN, &GroupForbidden { group, topic, readable }.ext())
        };
        let mut banning = Vec::new();
        for (broker, _) in self.holders(topic, None)? {
            if !ask(&broker.address, None)?.readable {
                banning.push(broker);
            }
        }
        if banning.is_empty() {
            self.warn(format!("no broker forbids {group} to read {topic}"));
        }
        changes::each(&banning, |address| ask(address, Some(true)).map(|_| None))
    }
}
