//! The remedies that differ between separately run servers and nodes.
pub(super) const LIST_ALL: &str = "List every NameServer in the namesrvAddr of every broker.";
pub(super) const START_OR_FORGET: &str = "Start it again. If it is retired, run uringmq admin forgetBroker -b NAME.";
pub(super) const START_NODE: &str =
    "Start its node. If that is lost, start an empty one at the same address, or run uringmq admin replaceNode.";

/// Replaces a remedy that only separately run servers can follow.
pub(super) fn for_node(remedy: &'static str) -> &'static str {
    match remedy {
        LIST_ALL => "Brokers register with a node within seconds. If this stays, read that node's log.",
        START_OR_FORGET => START_NODE,
        other => other,
    }
}
