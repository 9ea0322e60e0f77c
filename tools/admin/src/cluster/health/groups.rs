//! Compares the broker groups of each cluster. A difference fails the check if it harms clients that use both groups.
//!
//! A group's [`Holdings`] are its users, policies, consumer groups, topics and settings. A group is *closed* if an
//! operator has stopped its sends, by `drain`, `wipeWritePerm` or `brokerPermission`.
use super::check::{Area, Check, State};
use crate::cluster::holdings::compare::{Difference, summary};
use crate::cluster::holdings::dedup::{SPREAD, SPREAD_REMEDY};
use crate::cluster::holdings::sends::{self, CLOSED, REOPEN};
use crate::cluster::holdings::table::Holdings;
use crate::cluster::settings::is_on;
use crate::cluster::{Broker, Cluster};
use std::collections::BTreeSet;

const SUBJECT: &str = "differences between groups";
const PERMISSION: &str = "its write permission";
const REMEDY: &str = "Copy from the group that is right with uringmq admin copyMetadata, or delete what is left over.";

/// `leaders` has one replica of each group that responds.
pub(super) fn check(cluster: &Cluster, leaders: &[&Broker]) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut groups = Vec::new();
    for leader in leaders {
        if leaders.iter().filter(|it| it.cluster == leader.cluster).count() == 1 {
            checks.extend(of_only_group(cluster, leader));
            continue;
        }
        match Holdings::read(cluster, leader) {
            Ok(holdings) => groups.push(holdings),
            Err(failure) => checks.push(Check::unchecked(&leader.name, SUBJECT, &failure.text)),
        }
    }
    for group in &groups {
        let name = &group.broker.name;
        checks.extend(group.unread.as_ref().map(|unread| Check::unchecked(name, SUBJECT, unread)));
        if group.is_draining {
            let remedy = "See uringmq admin drain -b NAME --status, or end it with --undo.";
            checks.push(Check::warn(name, "is draining, so it takes no messages".to_owned(), remedy));
        } else {
            checks.extend(of_group(group, &groups));
        }
    }
    checks.extend(of_closed(cluster, leaders, &groups));
    // These raise no alert, because such topics can be intended.
    let lone = groups.iter().filter_map(|group| of_lone_topics(group, &groups));
    let spread = groups.iter().filter_map(|group| of_dedup(group, &groups));
    checks.into_iter().map(|check| check.about(Area::Groups)).chain(spread).chain(lone).collect()
}

/// A cluster's only group may be read-only on purpose, as during a migration, so this only warns.
fn of_only_group(cluster: &Cluster, leader: &Broker) -> Option<Check> {
    match sends::is_closed(cluster, &leader.name) {
        // Another check reports a group without a master.
        _ if !leader.is_master() => None,
        Ok(is_closed) => is_closed.then(|| Check::warn(&leader.name, CLOSED.to_owned(), REOPEN)),
        Err(failure) => Some(Check::unchecked(&leader.name, PERMISSION, &failure.text)),
    }
}

/// Reports the groups without write permission, and fails if producers have no other group.
fn of_closed(cluster: &Cluster, leaders: &[&Broker], groups: &[Holdings]) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut open = Vec::new();
    let mut closed = Vec::new();
    for group in groups.iter().filter(|group| group.broker.is_master()) {
        match group.is_closed(cluster) {
            Ok(true) => closed.push(group),
            Ok(false) => open.push(group),
            Err(failure) => checks.push(Check::unchecked(&group.broker.name, PERMISSION, &failure.text)),
        }
    }
    let is_seen = |leader: &&Broker| open.iter().chain(&closed).any(|group| group.broker == **leader);
    for group in &closed {
        let Broker { cluster, name, .. } = &group.broker;
        if !group.is_draining {
            checks.push(Check::warn(name, CLOSED.to_owned(), REOPEN));
        }
        // A group that could not be read may be open.
        if !leaders.iter().filter(|leader| leader.cluster == *cluster).all(is_seen) {
            continue;
        }
        let topics = group.writable_only_here(&open);
        if open.iter().all(|other| other.broker.cluster != *cluster) {
            checks.push(Check::fail(cluster, "no broker group takes sends".to_owned(), REOPEN));
        } else if !topics.is_empty() {
            let remedy = "Copy them to another group with uringmq admin copyMetadata, or let this one take sends.";
            checks.push(Check::fail(name, format!("no group takes sends to its topics {}", summary(&topics)), remedy));
        }
    }
    checks
}

/// A send creates a topic on one broker. Producers then follow its route, so the other groups never get it.
fn of_lone_topics(group: &Holdings, all: &[Holdings]) -> Option<Check> {
    let is_peer = |it: &&Holdings| it.broker.cluster == group.broker.cluster && !it.is_draining;
    let lacks = |topic: &str| all.iter().filter(is_peer).any(|other| !other.has_topic(topic));
    let topics = Vec::from_iter(group.auto_created_topics().filter(|topic| lacks(topic)));
    if topics.is_empty() || group.is_draining {
        return None;
    }
    let text =
        format!("has topics that a send seems to have created, and that another group lacks: {}", summary(&topics));
    let remedy = "Put each on all groups with uringmq admin copyMetadata -t TOPIC. To keep one here, give it another number of queues.";
    Some(Check::warn(&group.broker.name, text, remedy))
}

fn of_dedup(group: &Holdings, all: &[Holdings]) -> Option<Check> {
    let topics = group.spread_dedup_topics(all);
    let text = format!("{SPREAD}, but several take sends to {}", summary(&topics));
    (!topics.is_empty()).then(|| Check::warn(&group.broker.name, text, SPREAD_REMEDY))
}

/// Reports each row that `group` lacks or has with other values only once, and failures before warnings.
fn of_group(group: &Holdings, all: &[Holdings]) -> Vec<Check> {
    let Broker { cluster, name, .. } = &group.broker;
    let others = Vec::from_iter(all.iter().filter(|it| it.broker.cluster == *cluster && it.broker.name != *name));
    let mut reported = BTreeSet::new();
    let mut checks = Vec::new();
    for state in [State::Fail, State::Warn] {
        for other in &others {
            let shares_clients = !group.is_apart_from(other);
            let found = other.differences(group).filter(|it| judge(it, group, shares_clients) == state);
            let new = Vec::from_iter(found.filter(|it| reported.insert(it.key)));
            if !new.is_empty() {
                let text = format!("differs from {}: {}", other.broker.name, summary(&new));
                checks.push(Check::new(state, name, text, REMEDY));
            }
        }
    }
    if checks.is_empty() && !others.is_empty() {
        let names = Vec::from_iter(others.iter().map(|other| other.broker.name.as_str()));
        checks.push(Check::ok(name, format!("agrees with {}", names.join(", "))));
    }
    checks
}

/// `group` is the side that lacks the row, or has other values.
fn judge(difference: &Difference<'_>, group: &Holdings, shares_clients: bool) -> State {
    let is_elsewhere = difference.key.topic().is_some_and(|topic| !group.has_topic(topic));
    let comes_by_itself = difference.is_auto_created() && is_on(&group.config, "autoCreateSubscriptionGroup");
    let changes_access = difference.key.is_of_user() && group.authenticates();
    if is_elsewhere || comes_by_itself {
        State::Ok
    } else if shares_clients && (changes_access || difference.breaks_delivery()) {
        State::Fail
    } else {
        State::Warn
    }
}
