//! Brokers that have left the NameServers' tables. Only UringMQ's NameServer remembers them.
use super::{Cluster, parse};
use uringmq_proto::body::on_call::MissingBroker;
use uringmq_proto::codes::request;
use uringmq_proto::headers::route::GetMissingBrokers;

impl Cluster {
    /// Returns the missing brokers. Queries every NameServer, because a NameServer forgets them when it restarts.
    pub(crate) fn missing_brokers(&self) -> Vec<MissingBroker> {
        let mut all: Vec<MissingBroker> = Vec::new();
        let ask = |address: &String| self.get::<Vec<MissingBroker>>(address, request::GET_MISSING_BROKERS, &[]).ok();
        for broker in self.namesrv.iter().filter_map(ask).flatten() {
            if all.iter().all(|known| known.address != broker.address) {
                all.push(broker);
            }
        }
        all
    }

    /// Records a warning that the result is partial, for each broker group whose replicas are all missing. With
    /// `topic`, only the groups that hosted that topic count.
    pub(super) fn warn_of_missing(&self, topic: Option<&str>) {
        let asked = self.ask_namesrv(request::GET_MISSING_BROKERS, &GetMissingBrokers { topic }.ext());
        let missing: Vec<MissingBroker> = asked.and_then(|response| parse(&response)).unwrap_or_default();
        for MissingBroker { name, .. } in missing.iter().filter(|broker| broker.is_group_gone) {
            self.warn(match topic {
                Some(topic) => {
                    format!("the result is partial: broker {name} is missing, with its part of topic {topic}")
                }
                None => format!("the result is partial: broker {name} is missing"),
            });
        }
    }
}
