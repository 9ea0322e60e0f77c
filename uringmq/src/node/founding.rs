//! How a node without `node.json` finds its group. It takes the group of a peer that has one, as soon as that group
//! lists its host. Otherwise one node founds the group, once all peers have responded and agree. So no host can become
//! a part of two groups, and empty nodes cannot start without the one that has the data.
//!
//! Nodes know each other by the [`Card`]s that they exchange. The *founder* is the first peer that has data, or else
//! the first peer. Each check here returns [`Setback::Wait`] if the next attempt may succeed, and `Fail` if it cannot.
use super::args::{NAMESRV_PORT, NodeArgs, endpoints};
use super::calls;
use super::card::{Card, Store};
use super::group::{FIRST_NAME, Group};
use super::loss::{CONSENT_FILE, check_may_start_empty, live_master};
use super::membership;
use super::roster::Roster;
use super::shared;
use super::waiting::{Setback, Step, fail, until};
use std::collections::BTreeSet;
use std::sync::Arc;
use tracing::info;
use uringmq_admin::cluster::Cluster;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::record::body_crc;
use uringmq_security::Transport;

pub(super) fn find_group(
    args: &NodeArgs,
    roster: &Roster,
    transport: &Arc<Transport>,
    stop: &StopHandle,
) -> Step<Group> {
    let own = roster.card();
    if own.group.is_none() {
        info!(peers = own.peers.join(","), "this node is new or has lost its files; contacting its peers");
        roster.settle(until(stop, || roster.record_wait(meet(args, roster, transport)))?)?;
    }
    Ok(roster.card().group.expect("a settled card has a group"))
}

/// Succeeds once a broker without data may start.
pub(super) fn check_first_master(roster: &Roster, transport: &Transport) -> Step<()> {
    let own = roster.card();
    let Some(host) = &own.first_master else { return Ok(()) };
    let mut cards = calls::greet(transport, &own, &own.peers).into_iter().flatten();
    let id_of = |card: &Card| card.group.as_ref().map(|group| group.id);
    if cards.any(|card| id_of(&card) == id_of(&own) && card.first_master.is_none()) {
        return Ok(());
    }
    Err(Setback::Wait(format!("{host} has the group's data and must be its first master; see its log")))
}

/// Returns this node's card with a group.
fn meet(args: &NodeArgs, roster: &Roster, transport: &Arc<Transport>) -> Step<Card> {
    let own = &roster.card();
    let hosts = Vec::from_iter(BTreeSet::from_iter(own.peers.iter().chain(&own.running_group).cloned()));
    let answers = cards_of(own, &hosts, transport);
    let members = answers.iter().flatten().filter(|card| card.group.is_some());
    // Prefer a peer whose group lists this host, and then one whose settings are those of the group's data.
    let counts = |card: &Card| card.group.as_ref().is_some_and(|group| !group.is_adding(&card.address));
    let rank = |card: &&Card| (card.peers.contains(&own.address), counts(card), card.store != Store::Empty);
    if let Some(peer) = members.max_by_key(rank) {
        return enter(args, roster, peer.clone(), transport);
    }
    if let Some(witness) = answers.iter().flatten().chain([own]).find(|card| !card.running_group.is_empty()) {
        roster.record_running_group(&witness.running_group);
        return Err(Setback::Wait(format!(
            "{} has seen a group on {}, which does not respond now, so no other is founded here. If that group is gone \
             for good, stop all waiting nodes and start them again",
            witness.address,
            witness.running_group.join(",")
        )));
    }
    let checked = answers.into_iter().map(|answer| answer.and_then(|card| check_same_flags(own, card)));
    let (cards, obstacles) = split(checked);
    if !own.peers.contains(&own.address) {
        return Err(Setback::Wait(format!(
            "--address {} is not one of --peers {}, so this node can only be added to their group, but none of them \
             has responded with one. {}",
            own.address,
            own.peers.join(","),
            obstacles.join("; ")
        )));
    }
    if !obstacles.is_empty() {
        return Err(Setback::Wait(format!("a first start needs all peers: {}", obstacles.join("; "))));
    }
    found_group(own, &cards, transport)
}

/// Greets `hosts`. A card of another address counts as an error, since it can come from a stale DNS entry.
fn cards_of(own: &Card, hosts: &[String], transport: &Transport) -> Vec<Result<Card, String>> {
    let check = |(host, answer): (&String, Result<Card, String>)| match answer {
        // A host behind NAT may be unable to reach its own address.
        _ if *host == own.address => Ok(own.clone()),
        Ok(card) if card.address != *host => Err(format!("the node at {host} has --address {}", card.address)),
        answer => answer,
    };
    hosts.iter().zip(calls::greet(transport, own, hosts)).map(check).collect()
}

/// Separates the cards from the *obstacles*: the reasons why hosts have given no usable card.
fn split(answers: impl Iterator<Item = Result<Card, String>>) -> (Vec<Card>, Vec<String>) {
    let (mut cards, mut obstacles) = (Vec::new(), Vec::new());
    for answer in answers {
        match answer {
            Ok(card) => cards.push(card),
            Err(why) => obstacles.push(why),
        }
    }
    (cards, obstacles)
}

/// Takes the group of `peer`, once this node is a member and may start.
fn enter(args: &NodeArgs, roster: &Roster, peer: Card, transport: &Transport) -> Step<Card> {
    let own = &roster.card();
    let peer = check_same_security(own, peer).map_err(fail)?;
    let group = membership::current(transport, peer.group.clone().expect("the caller has checked"));
    let entered = adopt(own, Card { group: Some(group.clone()), ..peer.clone() })?;
    shared::check(args, own, &peer).inspect_err(|_| roster.record_running_group(&group.peers))?;
    if !group.peers.contains(&own.address) {
        return Err(await_addition(roster, &group));
    }
    roster.record_running_group(&group.peers);
    if !group.is_adding(&own.address) {
        let of_group = |card: Card| match &card.group {
            Some(other) if other.id != group.id => Err(format!("{} belongs to another group", card.address)),
            _ => Ok(card),
        };
        let answers = cards_of(own, &Vec::from_iter(group.voters().into_keys()), transport);
        let (cards, obstacles) = split(answers.into_iter().map(|answer| answer.and_then(of_group)));
        check_may_start_empty(own, &cards, &obstacles, &roster.dir.join(CONSENT_FILE), || {
            live_master(transport, &group)
        })?;
    }
    shared::take(args, entered, &peer, &group, transport)
}

/// The setback of a node that `group` does not list.
fn await_addition(roster: &Roster, group: &Group) -> Setback {
    let own = roster.card();
    let host = &own.address;
    let stranger = format!("{host} is not a member of {}, whose nodes are {}", group.name, group.peers.join(","));
    if own.store != Store::Empty {
        return fail(format!("{stranger}. To add this host, start it with an empty --dir"));
    }
    roster.record_candidacy(&group.peers);
    Setback::Wait(format!(
        "{stranger}. To add it, run `uringmq admin addNode {host}`, or `uringmq admin replaceNode OLD_HOST --with {host}`. \
         A new group on former hosts needs its own --group"
    ))
}

/// Returns `card` if its node may found a group with this one.
fn check_same_flags(own: &Card, card: Card) -> Result<Card, String> {
    if card.peers != own.peers {
        return Err(format!(
            "{} has --peers {}, but this node has --peers {}; they must name the same hosts, spelled alike",
            card.address,
            card.peers.join(","),
            own.peers.join(",")
        ));
    }
    check_same_security(own, card)
}

fn check_same_security(own: &Card, card: Card) -> Result<Card, String> {
    if card.is_secured != own.is_secured {
        let host = &card.address;
        return Err(format!("only one of {host} and this node is secured; all nodes need the same --security"));
    }
    Ok(card)
}

/// Returns this node's card with the group of `peer`, unless its store has other data than that group.
fn adopt(own: &Card, peer: Card) -> Step<Card> {
    if own.store == Store::Lone && peer.first_master.as_ref() != Some(&own.address) {
        return Err(fail(format!(
            "--dir holds the store of a lone broker, but {} already has a group with other data. To start the group \
             from this store, stop the other nodes and give them empty directories; otherwise give this node one",
            peer.address
        )));
    }
    own.clone().with_group_of(peer)
}

/// Founds the group, if that falls to this node. `cards` are those of all peers.
fn found_group(own: &Card, cards: &[Card], transport: &Arc<Transport>) -> Step<Card> {
    let with_data = Vec::from_iter(cards.iter().filter(|card| card.store != Store::Empty).map(|card| &*card.address));
    if with_data.len() > 1 && cards.iter().any(|card| card.store == Store::Lone) {
        let hosts = with_data.join(" and ");
        return Err(Setback::Wait(format!("{hosts} each have a store, but a group can start from only one")));
    }
    let mut name = agreed("--group (brokerName)", cards.iter().map(|card| &card.name))?;
    let cluster = agreed("brokerClusterName", cards.iter().map(|card| &card.cluster))?;
    let founder = with_data.first().copied().unwrap_or(&own.peers[0]);
    if founder != own.address {
        return Err(Setback::Wait(format!("{founder} has not founded the group yet; see its log")));
    }
    let mut join = Vec::from_iter(BTreeSet::from_iter(cards.iter().flat_map(|card| card.join.clone())));
    if join.is_empty()
        && let Some(invitation) = cards.iter().find_map(|card| card.invitation.clone())
    {
        join.push(invitation.from);
        name.get_or_insert(invitation.name);
    }
    if join.is_empty() && cards.iter().all(|card| card.has_just_started) {
        return Err(Setback::Wait("a running cluster may still claim these hosts".to_owned()));
    }
    let id = RandomId::generate();
    let mut group = Group {
        id,
        name: name.clone().unwrap_or_else(|| FIRST_NAME.to_owned()),
        cluster_id: id,
        cluster: cluster.clone().unwrap_or_else(|| BrokerConfig::default().cluster_name),
        peers: own.peers.clone(),
        members: None,
    };
    let mut others = Vec::new();
    if !join.is_empty() {
        // A name that follows from the peers cannot be taken by a group that joins at the same time.
        group.name = name.unwrap_or_else(|| format!("broker-{:08x}", body_crc(own.peers.join(",").as_bytes())));
        others = groups_at(own, &join, transport)?;
        check_name_is_free(&group, &others, transport)?;
        group.cluster_id = others[0].cluster_id;
        group.cluster = others[0].cluster.clone();
        agreed("brokerClusterName", [&cluster, &Some(group.cluster.clone())].into_iter())?;
    }
    info!(name = group.name, cluster = group.cluster, "founding the group");
    // A joining founder gets data too: it copies the cluster's users and consumer groups.
    let first_master = (group.has_joined() || own.store != Store::Empty).then(|| own.address.clone());
    Ok(Card { group: Some(group), first_master, others, ..own.clone() })
}

/// The value of `key`, if any node requires one.
fn agreed<'a>(key: &str, values: impl Iterator<Item = &'a Option<String>>) -> Step<Option<String>> {
    let mut values = Vec::from_iter(BTreeSet::from_iter(values.flatten().cloned()));
    if values.len() > 1 {
        return Err(Setback::Wait(format!("the nodes' settings or stores differ in {key}: {}", values.join(", "))));
    }
    Ok(values.pop())
}

/// The groups of the cluster that `hosts` belong to; at least one.
fn groups_at(own: &Card, hosts: &[String], transport: &Transport) -> Step<Vec<Group>> {
    let mut groups: Vec<Group> = Vec::new();
    let mut failures = Vec::new();
    for answer in calls::greet(transport, own, hosts) {
        match answer.and_then(|card| check_same_security(own, card)) {
            Ok(Card { group: Some(group), others, .. }) => groups.extend([group].into_iter().chain(others)),
            Ok(card) => failures.push(format!("{} has no group yet", card.address)),
            Err(why) => failures.push(why),
        }
    }
    match groups.first() {
        None => Err(Setback::Wait(format!("cannot --join: {}", failures.join("; ")))),
        Some(first) if groups.iter().all(|group| group.cluster_id == first.cluster_id) => Ok(groups),
        Some(_) => Err(fail(format!("the hosts of --join belong to different clusters: {}", hosts.join(",")))),
    }
}

fn check_name_is_free(group: &Group, others: &[Group], transport: &Arc<Transport>) -> Step<()> {
    let cluster = Cluster::new(&endpoints(&others[0].peers, NAMESRV_PORT), transport.clone(), None);
    let brokers = cluster.brokers().map_err(|why| Setback::Wait(format!("cannot --join: {}", why.text)))?;
    let mut names = brokers.iter().map(|broker| &broker.name).chain(others.iter().map(|other| &other.name));
    if names.any(|name| *name == group.name) {
        return Err(Setback::Wait(format!("the cluster already has a group {}; choose another --group", group.name)));
    }
    Ok(())
}
