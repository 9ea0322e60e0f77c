//! Registers the clients with a new master, without waiting for their next heartbeats. A master sends transaction checks
//! only to the producers that it knows.
//!
//! A *round* compares the routes of all clients' topics with those of the last round. One begins every [`PERIOD`], and
//! as soon as the local broker hears of an election in its own group.
use super::Gateway;
use crate::calls::session;
use crate::clients::client::{Client, Role};
use crate::cluster::Cluster;
use crate::cluster::route::Route;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::coop::consume_budget;
use tokio::time::sleep;

const PERIOD: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// How long a round waits for an elected master to appear in the routes.
const ROUTE_WAIT_MAX: Duration = Duration::from_secs(5);
const CONCURRENT_CLIENTS_MAX: usize = 64;

/// The addresses of each topic's masters.
type Masters = BTreeMap<String, BTreeSet<String>>;

struct Election {
    master_address: String,
    heard: Instant,
}

pub(super) async fn follow(gateway: Arc<Gateway>) {
    let mut own_master = gateway.cluster.settings.broker.master_address();
    let mut masters = Masters::new();
    loop {
        let election = await_election(&gateway.cluster, &mut own_master).await;
        masters = run_round(&gateway, &masters, election.as_ref()).await;
    }
}

/// Waits for at most [`PERIOD`] until the local broker's group has another master than `known`.
async fn await_election(cluster: &Cluster, known: &mut Option<String>) -> Option<Election> {
    let broker = &cluster.settings.broker;
    let is_in_controller_mode = broker.silent_replicas().is_some();
    let begun = Instant::now();
    while begun.elapsed() < PERIOD {
        let before = std::mem::replace(known, broker.master_address());
        if *known != before
            && let Some(master_address) = known.clone()
        {
            return Some(Election { master_address, heard: Instant::now() });
        }
        sleep(if is_in_controller_mode { 2 * POLL } else { PERIOD }).await;
    }
    None
}

async fn run_round(gateway: &Gateway, before: &Masters, election: Option<&Election>) -> Masters {
    let cluster = &gateway.cluster;
    let mut masters = Masters::new();
    let mut changed = BTreeSet::new();
    let mut unknown = Vec::new();
    for client in gateway.clients.all() {
        let Some(role) = client.role() else { continue };
        for topic in topics_of(&role) {
            consume_budget().await;
            if masters.contains_key(topic) {
                continue;
            }
            let mut route = cluster.route(topic).await.ok();
            if let Some(election) = election
                && route.as_ref().is_some_and(|route| has_own_group(cluster, route))
            {
                route = route_after(cluster, topic, election).await;
                changed.insert(topic.clone());
            }
            let present = route.iter().flat_map(|route| route.masters()).map(|(_, address)| address.to_owned());
            let present = BTreeSet::from_iter(present);
            if before.get(topic).is_some_and(|before| !present.is_subset(before)) {
                changed.insert(topic.clone());
            }
            masters.insert(topic.clone(), present);
        }
        if topics_of(&role).into_iter().any(|topic| changed.contains(topic)) {
            unknown.push(client);
        }
    }
    stream::iter(unknown).for_each_concurrent(CONCURRENT_CLIENTS_MAX, register).await;
    masters
}

fn topics_of(role: &Role) -> Vec<&String> {
    role.published.iter().chain(role.subscriptions.iter().map(|data| &data.topic)).collect()
}

fn has_own_group(cluster: &Cluster, route: &Route) -> bool {
    route.groups.iter().any(|group| group.name == cluster.settings.broker_name)
}

/// Fetches a topic's route until it names the elected master, which registers with the NameServers after its restart.
async fn route_after(cluster: &Arc<Cluster>, topic: &str, election: &Election) -> Option<Arc<Route>> {
    loop {
        cluster.invalidate_route(topic);
        let route = cluster.route(topic).await.ok()?;
        let is_named = route.masters().any(|(_, address)| address == election.master_address);
        let still_leads = cluster.settings.broker.master_address().as_ref() == Some(&election.master_address);
        if is_named || !still_leads || election.heard.elapsed() >= ROUTE_WAIT_MAX {
            return Some(route);
        }
        sleep(POLL).await;
    }
}

async fn register(client: Arc<Client>) {
    if let Some(role) = client.role() {
        let _ = session::register(&client, &role).await; // The client's own next heartbeat reports a refusal.
    }
}
