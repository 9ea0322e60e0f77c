//! Collects the producer groups whose transactions stay open, for a finding.
use std::collections::BTreeSet;
use std::net::IpAddr;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::Record;

/// The number of producer groups that a finding names. One more is collected, to tell whether there are more.
const NAMED_MAX: usize = 5;

/// The address of the gRPC producer that sent this half message, or `None` if a remoting producer did. A gRPC producer
/// has no group, so its gateway uses the topic as one. `BORN_HOST` is what the client calls itself, often 127.0.0.1.
pub fn grpc_sender(half: &Record<'_>) -> Option<IpAddr> {
    let property = |name| message::property(half.properties, name);
    let is_of_gateway = property(prop::PGROUP) == property(prop::REAL_TOPIC) && property(prop::BORN_HOST).is_some();
    is_of_gateway.then(|| half.born_host.ip())
}

/// The first few producer groups, with their topics, that a pass has found in some state.
#[derive(Default)]
pub struct Groups(BTreeSet<String>);

impl Groups {
    pub fn add(&mut self, half: &Record<'_>) {
        self.insert(message::property(half.properties, prop::PGROUP).unwrap_or_default(), half);
    }

    /// Adds a name that stands for a producer group, such as that of [`grpc_sender`].
    pub fn insert(&mut self, name: &str, half: &Record<'_>) {
        let topic = message::property(half.properties, prop::REAL_TOPIC).unwrap_or_default();
        let groups = &mut self.0;
        groups.insert(format!("{name:?} (topic {topic:?})"));
        if groups.len() > NAMED_MAX + 1 {
            groups.pop_last();
        }
    }

    /// The names as one text, unless there are none.
    pub fn into_text(self) -> Option<String> {
        let mut groups = Vec::from_iter(self.0);
        if let Some(more) = groups.get_mut(NAMED_MAX) {
            "and more".clone_into(more);
        }
        (!groups.is_empty()).then(|| groups.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transaction::half::half_in;
    use crate::transaction::half::tests::stored;

    #[test]
    fn only_a_gateways_half_message_has_a_grpc_sender() {
        let host = (prop::BORN_HOST, "shop-1");
        for (group, more, want) in [("T", &[host][..], true), ("T", &[], false), ("g", &[host], false)] {
            let bytes = stored(&[&[(prop::PGROUP, group), (prop::REAL_TOPIC, "T")], more].concat());
            let half = Record { born_host: "10.0.0.7:4000".parse().unwrap(), ..half_in(&bytes).unwrap() };
            assert_eq!(grpc_sender(&half), want.then_some([10, 0, 0, 7].into()));
        }
    }

    #[test]
    fn the_first_five_groups_are_named_once_each() {
        let five = r#""a" (topic "T"), "b" (topic "T"), "c" (topic "T"), "d" (topic "T"), "e" (topic "T")"#;
        for (names, want) in [
            ("", None),
            ("a a", Some(r#""a" (topic "T")"#.to_owned())),
            ("e d c b a", Some(five.to_owned())),
            ("g f e d c b a", Some(format!("{five}, and more"))),
        ] {
            let mut groups = Groups::default();
            for name in names.split_whitespace() {
                let bytes = stored(&[(prop::PGROUP, name), (prop::REAL_TOPIC, "T")]);
                groups.add(&half_in(&bytes).unwrap());
            }
            assert_eq!(groups.into_text(), want);
        }
    }
}
