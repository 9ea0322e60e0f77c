//! The restarts among the faults of the cluster rig that involve more than one node or more than one step.
use super::history::History;
use super::layout::BROKERS;
use super::nodes::{NodeId, Nodes, Role};
use super::{damage, wait};
use std::time::Duration;
use uringmq_bench::support::error::BenchError;

/// The data that a killed broker loses before it restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The last second of the commit log.
    Tail,
    Log,
    /// The whole store except the broker's identity.
    Store,
}

/// Stops and starts each broker, from `first` on. Before each stop the whole group serves for half a second.
pub(super) fn rolling(nodes: &mut Nodes, history: &History, first: usize) -> Result<(), BenchError> {
    for broker in (first..first + BROKERS).map(|index| NodeId::broker(index % BROKERS)) {
        wait::recovered(history)?;
        wait::sleep(Duration::from_millis(500))?;
        nodes.stop(&[broker])?;
        nodes.start(broker)?;
    }
    Ok(())
}

/// Kills `victim`, or all brokers. Then removes acknowledged data from the store of `victim`, and restarts only that
/// broker.
pub(super) fn with_loss(
    nodes: &mut Nodes,
    history: &History,
    victim: NodeId,
    loss: Loss,
    kills_all: bool,
) -> Result<(), BenchError> {
    let store = nodes.store(victim.index);
    let end = history.live().acknowledged_phy;
    if loss == Loss::Tail {
        wait::sleep(Duration::from_secs(1))?;
    }
    nodes.kill_together(&Vec::from_iter(NodeId::all(Role::Broker).filter(|id| kills_all || *id == victim)));
    nodes.lose_shared_memory(victim)?;
    nodes.starts.verdicts().damaged = Some(victim.index);
    let damaged = match loss {
        Loss::Tail => damage::shorten_log(&store, end),
        Loss::Log => damage::shorten_log(&store, 0),
        Loss::Store => damage::empty_store(&store),
    };
    damaged.map_err(BenchError::io(format!("damaging {}", store.display())))?;
    nodes.start(victim)
}
