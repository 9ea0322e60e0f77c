//! Finds a second master of a group that has no controller, such as one that returns after its slave was promoted.
use super::peers::{self, Peer};
use crate::replication::repair::Repair;
use futures_util::future::join_all;
use std::time::Duration;
use uringmq_broker_rules::findings::Level;

const FINDING: &str = "twoMasters";
const PERIOD: Duration = Duration::from_secs(5);

/// Says why no broker may lead by its own settings beside these replicas.
pub(super) fn objection(peers: &[Peer]) -> Option<String> {
    let rival = peers.iter().find(|peer| peer.status.is_master || peer.status.has_controller)?;
    let why = if rival.status.has_controller {
        "takes its role from the controllers; set enableControllerMode=true here too"
    } else {
        "is a master too; give the outdated one brokerRole=SLAVE and a brokerId above 0"
    };
    Some(format!("the replica at {} {why}", rival.replica.address))
}

/// The [`objection`] of the replicas at these addresses.
pub(in crate::replication) async fn ask(repair: &Repair, mut addresses: Vec<String>) -> Option<String> {
    addresses.retain(|address| !repair.shard.has_address(address));
    let asked = join_all(addresses.iter().map(|address| peers::ask(repair, address, None))).await;
    objection(&Vec::from_iter(asked.into_iter().flatten()))
}

/// Runs on shard 0 of such a master, until shutdown begins.
pub(crate) async fn watch(repair: &Repair) {
    let shard = &repair.shard;
    while !shard.stopping.is_closed() {
        let addresses = repair.whole_log().extent().peers.clone();
        match ask(repair, addresses).await {
            Some(text) => shard.findings.set(FINDING, Level::Fault, text),
            None => shard.findings.clear(FINDING),
        }
        shard.sleep(PERIOD).await;
    }
}
