//! Chooses how many shards a host gets by default, and which CPUs suit them best. [`super::cores`] then picks the
//! writer among those.
use std::collections::BTreeSet;
use std::path::Path;
use uringmq_broker_rules::config::{CpuSet, DEFAULT_SHARDS_MAX};
use uringmq_config::settings::ConfigValue;

/// A large host gets at least this many shards, from other NUMA nodes if the disk's node has fewer cores.
const LARGE_HOST_SHARDS_MIN: usize = 8;

/// A CPU that the process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cpu {
    pub id: usize,
    /// The lowest id among the hardware threads of its physical core.
    pub core: usize,
    pub node: usize,
    /// Whether `isolcpus` keeps other processes off it.
    pub is_isolated: bool,
}

pub(super) struct Topology {
    pub cpus: Vec<Cpu>,
    /// The NUMA node of the commit log's disk.
    pub disk_node: Option<usize>,
    /// The CPU that the writer would choose, which must therefore get a shard.
    pub writer_cpu: Option<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Layout {
    /// All usable CPUs. Shards take them in this order.
    pub cpus: Vec<usize>,
    /// How many of them get a shard by default.
    pub shard_cpus: usize,
}

impl Layout {
    /// Gives every CPU a shard.
    pub(crate) fn flat(cpus: Vec<usize>) -> Layout {
        Layout { shard_cpus: cpus.len(), cpus }
    }

    /// Lays out a host with more CPUs than shards. A shard shares no physical core with another, prefers the disk's
    /// NUMA node, and there prefers isolated cores.
    pub(crate) fn of(topology: &Topology) -> Layout {
        let writer = topology.cpus.iter().find(|cpu| Some(cpu.id) == topology.writer_cpu);
        let near_disk = topology.cpus.iter().find(|cpu| Some(cpu.node) == topology.disk_node);
        let home = near_disk.or(writer).or(topology.cpus.first()).map(|cpu| cpu.node);
        let mut ranked = topology.cpus.clone();
        // `false` sorts first: the writer's CPU, then those on the home node, then isolated ones.
        ranked.sort_by_key(|cpu| (Some(cpu) != writer, Some(cpu.node) != home, !cpu.is_isolated, cpu.node, cpu.id));
        // Only the best hardware thread of each physical core gets a shard by default.
        let mut taken = BTreeSet::new();
        let (separate, siblings): (Vec<Cpu>, Vec<Cpu>) = ranked.into_iter().partition(|cpu| taken.insert(cpu.core));
        let at_home = separate.iter().filter(|cpu| Some(cpu.node) == home).count();
        Layout {
            shard_cpus: at_home.clamp(LARGE_HOST_SHARDS_MIN, DEFAULT_SHARDS_MAX).min(separate.len()),
            cpus: separate.iter().chain(&siblings).map(|cpu| cpu.id).collect(),
        }
    }
}

/// Describes the `allowed` CPUs from `system`, which is sysfs's `devices/system`. Where a file is missing, a CPU counts
/// as a core of its own on node 0.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub(super) fn read_cpus(system: &Path, allowed: &[usize]) -> Vec<Cpu> {
    let list = |file: &str| {
        let text = std::fs::read_to_string(system.join(file)).unwrap_or_default();
        CpuSet::read(text.trim()).unwrap_or_default().0
    };
    let isolated = list("cpu/isolated");
    let nodes =
        Vec::from_iter(list("node/online").into_iter().map(|node| (node, list(&format!("node/node{node}/cpulist")))));
    let describe = |&id: &usize| Cpu {
        id,
        core: list(&format!("cpu/cpu{id}/topology/thread_siblings_list")).first().copied().unwrap_or(id),
        node: nodes.iter().find(|(_, cpus)| cpus.contains(&id)).map_or(0, |(node, _)| *node),
        is_isolated: isolated.contains(&id),
    };
    allowed.iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host that is numbered as on x86: first one thread of every core, node by node, and then the second threads.
    fn host(nodes: usize, cores_each: usize, threads: usize) -> Topology {
        let cores = nodes * cores_each;
        let cpu = |id| Cpu { id, core: id % cores, node: id % cores / cores_each, is_isolated: false };
        Topology { cpus: (0..cores * threads).map(cpu).collect(), disk_node: None, writer_cpu: None }
    }

    fn shard_cpus(topology: &Topology) -> Vec<usize> {
        let layout = Layout::of(topology);
        assert_eq!(BTreeSet::from_iter(&layout.cpus).len(), topology.cpus.len());
        layout.cpus[..layout.shard_cpus].to_vec()
    }

    #[test]
    fn one_socket_gets_a_shard_for_each_core_up_to_the_cap() {
        assert_eq!(shard_cpus(&host(1, 128, 2)), Vec::from_iter(0..16));
        assert_eq!(shard_cpus(&host(1, 12, 2)), Vec::from_iter(0..12));
        assert_eq!(shard_cpus(&host(1, 5, 4)), Vec::from_iter(0..5));
    }

    #[test]
    fn neighbouring_hardware_threads_do_not_both_get_a_shard() {
        let mut topology = host(1, 64, 1);
        topology.cpus.iter_mut().for_each(|cpu| cpu.core = cpu.id / 2 * 2);
        assert_eq!(shard_cpus(&topology), Vec::from_iter((0..32).step_by(2)));
    }

    #[test]
    fn shards_stay_on_the_node_of_the_disk_unless_it_is_small() {
        let near = |topology| shard_cpus(&Topology { disk_node: Some(1), ..topology });
        assert_eq!(near(host(2, 64, 2)), Vec::from_iter(64..80));
        assert_eq!(near(host(2, 10, 2)), Vec::from_iter(10..20));
        assert_eq!(near(host(4, 6, 2)), [6, 7, 8, 9, 10, 11, 0, 1]);
        assert_eq!(shard_cpus(&host(2, 10, 2)), Vec::from_iter(0..10));
    }

    #[test]
    fn a_process_that_is_confined_to_the_other_node_still_gets_shards() {
        let mut topology = Topology { disk_node: Some(0), ..host(2, 32, 2) };
        topology.cpus.retain(|cpu| cpu.node == 1);
        assert_eq!(shard_cpus(&topology), Vec::from_iter(32..48));
    }

    #[test]
    fn isolated_cores_come_first() {
        let mut topology = host(1, 32, 2);
        topology.cpus.iter_mut().for_each(|cpu| cpu.is_isolated = cpu.core >= 20);
        assert_eq!(shard_cpus(&topology), Vec::from_iter((20..32).chain(0..4)));
    }

    #[test]
    fn the_writers_cpu_gets_a_shard_and_its_sibling_does_not() {
        let topology = Topology { writer_cpu: Some(31), ..host(2, 10, 2) };
        assert_eq!(shard_cpus(&topology), [31, 10, 12, 13, 14, 15, 16, 17, 18, 19]);
    }

    #[test]
    fn sysfs_is_read_as_far_as_it_goes() {
        let system = tempfile::tempdir().unwrap();
        let files = [
            ("cpu/isolated", "2-3\n"),
            ("cpu/cpu2/topology/thread_siblings_list", "0,2\n"),
            ("cpu/cpu3/topology/thread_siblings_list", "garbage\n"),
            ("node/online", "0,4\n"),
            ("node/node4/cpulist", "0,2\n"),
        ];
        for (path, text) in files.map(|(path, text)| (system.path().join(path), text)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let cpu = |id, core, node, is_isolated| Cpu { id, core, node, is_isolated };
        assert_eq!(read_cpus(system.path(), &[1, 2, 3]), [cpu(1, 1, 0, false), cpu(2, 0, 4, true), cpu(3, 3, 0, true)]);
    }
}
