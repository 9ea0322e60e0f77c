//! `uringmq-rigs cluster --upgrade-from`: upgrades a cluster under load, by the steps of docs/operate/upgrade.md.
use super::history::History;
use super::nodes::{NodeId, Nodes};
use super::{elect, wait};
use std::time::Duration;
use uringmq_bench::support::error::BenchError;

/// How long the group serves after each step.
const PAUSE: Duration = Duration::from_secs(4);

/// Restarts one node at a time with the new binary: the broker `first`, then the controllers and NameServers, and then
/// the other brokers. So each release of the broker meets each release of the others.
pub(super) fn rolling(nodes: &mut Nodes, history: &History, first: NodeId) -> Result<(), BenchError> {
    let mut order = nodes.current();
    order.sort_by_key(|id| *id != first);
    for id in order {
        nodes.stop(&[id])?;
        nodes.upgrade(id);
        nodes.start(id)?;
        wait::sleep(PAUSE)?;
        elect::await_leader(nodes)?;
        wait::recovered(history)?;
    }
    Ok(())
}
