//! The hosts of a group of nodes, as the members of its Raft group record them. [`crate::nodes`] changes them.
use crate::Controller;
use crate::state::Group;
use std::collections::BTreeSet;
use uringmq_proto::body::nodes::{NodeMembers, host_of};

/// The committed members.
pub(crate) fn members(server: &Controller) -> NodeMembers {
    let applied = server.node.applied();
    let mut members = NodeMembers::default();
    members.raft_group.clone_from(&server.node.group);
    let voters = BTreeSet::from_iter(applied.membership().voter_ids());
    for (number, node) in applied.membership().nodes() {
        let list = if voters.contains(number) { &mut members.voters } else { &mut members.joining };
        list.insert(host_of(&node.addr).to_owned(), *number);
    }
    let departed = applied.departed.values().map(|address| host_of(address));
    members.former = departed.filter(|host| members.id_of(host).is_none()).map(str::to_owned).collect();
    members.version = applied.membership().log_id().map_or(0, |id| id.index);
    members
}

/// The brokers of `group` whose hosts are wanted.
pub(crate) fn ids_at(group: &Group, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<i64> {
    group.brokers.iter().filter(|(_, broker)| is_wanted(host_of(&broker.address))).map(|(id, _)| *id).collect()
}

/// The brokers of the nodes that are being added, or have been removed. Nobody may have checked their settings, or they
/// are about to exit.
pub(crate) fn outsiders(server: &Controller, group: &Group) -> BTreeSet<i64> {
    if !server.config().is_of_node {
        return BTreeSet::new();
    }
    let members = members(server);
    ids_at(group, |host| members.joining.contains_key(host) || members.former.contains(host))
}
