//! A fault of the cluster rig: power cuts under whole nodes. A node loses its process, its shared memory and all that
//! its filesystem has not written to the disk.
use super::nodes::{NodeId, Nodes};
use uringmq_bench::support::error::BenchError;

/// Cuts the power of all `ids` at once. Their disks are mounted again, and the nodes are left stopped.
pub(super) fn cut(nodes: &mut Nodes, ids: &[NodeId]) -> Result<(), BenchError> {
    // A running process would see I/O errors, and could react to them.
    nodes.freeze(ids);
    for disk in ids.iter().filter_map(|id| nodes.disk(*id)) {
        disk.power_off()?;
    }
    nodes.kill_together(ids);
    for &id in ids {
        nodes.lose_shared_memory(id)?;
        if let Some(disk) = nodes.disk(id) {
            disk.power_on()?;
        }
    }
    Ok(())
}
