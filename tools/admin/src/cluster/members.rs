//! The connected members of a consumer group, and the requests that a broker passes on to one of them.
use super::messages::Message;
use super::{Cluster, Outcome, none_if_code};
use serde_json::Value;
use uringmq_proto::body::stats::ConsumerConnection;
use uringmq_proto::codes::{request, response};

impl Cluster {
    /// Returns the address of the first broker to which members of the group are connected, and their connections.
    /// With `broker`, asks only that address.
    fn online(&self, group: &str, broker: Option<&str>) -> Outcome<Option<(String, ConsumerConnection)>> {
        let addresses = match broker {
            Some(address) => vec![address.to_owned()],
            None => self.leaders()?.into_iter().map(|broker| broker.address).collect(),
        };
        for address in addresses {
            let asked = self.get(&address, request::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", group.into())]);
            if let Some(found) = none_if_code(response::CONSUMER_NOT_ONLINE, asked)? {
                return Ok(Some((address, found)));
            }
        }
        Ok(None)
    }

    /// Is false for a user who may only consume, and so cannot list the members.
    pub fn has_members(&self, group: &str) -> Outcome<bool> {
        Ok(none_if_code(response::NO_PERMISSION, self.online(group, None))?.flatten().is_some())
    }

    /// Returns a broker's address and the members that are connected to it. Fails if the group has none.
    pub fn members(&self, group: &str, broker: Option<&str>) -> Outcome<(String, ConsumerConnection)> {
        self.online(group, broker)?.ok_or_else(|| format!("no consumer of group {group} is connected").into())
    }

    /// Asks a member for its state through the broker at `address`. The fields depend on the client's language and
    /// version; `jstack` has its thread stacks.
    pub fn member_state(&self, address: &str, group: &str, client: &str, with_stacks: bool) -> Outcome<Value> {
        let ext = [("consumerGroup", group.into()), ("clientId", client.into()), ("jstackEnable", with_stacks.into())];
        self.get(address, request::GET_CONSUMER_RUNNING_INFO, &ext)
    }

    /// Has a member consume the message now, and returns its result unchanged.
    pub fn deliver(&self, message: &Message, group: &str, client: &str) -> Outcome<Value> {
        let (broker, _) = self.holder(&message.topic, None, &message.broker)?;
        self.members(group, Some(&broker.address))?;
        let ext = [
            ("consumerGroup", group.into()),
            ("clientId", client.into()),
            ("msgId", message.offset_id().into()),
            ("topic", message.topic.as_str().into()),
        ];
        self.get(&broker.address, request::CONSUME_MESSAGE_DIRECTLY, &ext)
    }
}
