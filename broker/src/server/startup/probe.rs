//! Finds out what the host offers to a broker, before the store is touched.
use crate::server::cores::Cores;
use crate::server::error::RunError;
use crate::server::layout::{self, Layout, Topology};
use crate::server::start_checks;
use std::path::Path;
use tracing::warn;
use uringmq_broker_rules::config::{BrokerConfig, DEFAULT_SHARDS_MAX};
use uringmq_broker_shard::base::machine;
use uringmq_broker_shard::memory::Pools;
use uringmq_runtime::{Backend, Selection, locked_memory};

pub(super) struct Resources {
    /// The cores that the broker may use, in the order in which shards take them.
    pub cpus: Vec<usize>,
    pub disk_interrupt_cpu: Option<usize>,
    pub shards: usize,
    pub is_pinned: bool,
    pub selection: Selection,
    pub pools: Pools,
}

/// What follows from the host's cores and memory, before the back end may lower the number of shards.
struct Host {
    cpus: Vec<usize>,
    disk_interrupt_cpu: Option<usize>,
    available_bytes: u64,
    wanted_shards: usize,
    is_pinned: bool,
}

impl Host {
    fn read(config: &BrokerConfig) -> Host {
        let disk_interrupt_cpu = start_checks::disk_interrupt_cpu(config.log_dirs().first());
        let Layout { cpus, shard_cpus } = lay_out(config, disk_interrupt_cpu);
        let parallelism = machine::cpu_quota().unwrap_or(usize::MAX).min(cpus.len());
        let available_bytes = machine::available_memory_bytes();
        let wanted_shards = config.shards_within_memory(parallelism.min(shard_cpus), available_bytes);
        let is_pinned = pins_shards(config, parallelism, &cpus);
        Host { cpus, disk_interrupt_cpu, available_bytes, wanted_shards, is_pinned }
    }
}

pub(super) fn probe_host(config: &BrokerConfig) -> Result<Resources, RunError> {
    let Host { cpus, disk_interrupt_cpu, available_bytes, wanted_shards, is_pinned } = Host::read(config);
    let (selection, shards) = select_backend(config, wanted_shards)?;
    if let Some(why) = config.cpu_set.0.iter().take(shards).find_map(|cpu| machine::lacks_cpu(*cpu)) {
        return Err(RunError::UnavailableCpu { key: "cpuSet", why });
    }
    if shards == 1
        && let Some(why) = given_writer_cpu(config).and_then(machine::lacks_cpu)
    {
        return Err(RunError::UnavailableCpu { key: "writerCpu", why });
    }
    let pools = Pools::new(config.memory_plan(available_bytes, shards));
    if pools.plan.limit as u64 > available_bytes {
        warn!(limit = pools.plan.limit, available_bytes, "memoryLimitBytes is more than this process may use");
    }
    Ok(Resources { cpus, disk_interrupt_cpu, shards, is_pinned, selection, pools })
}

/// The cores on which a broker with this configuration would run its shards, if it had the host to itself. Blocking.
pub fn shard_cpus(config: &BrokerConfig) -> Vec<usize> {
    let Host { cpus, disk_interrupt_cpu, wanted_shards, is_pinned, .. } = Host::read(config);
    if !is_pinned {
        return cpus;
    }
    // With more shards than cores, the list would repeat itself.
    let mut used = Cores::if_alone(config, &cpus, wanted_shards, disk_interrupt_cpu);
    used.truncate(cpus.len());
    used
}

/// A negative `writerCpu` leaves the choice to the broker.
fn given_writer_cpu(config: &BrokerConfig) -> Option<usize> {
    usize::try_from(config.writer_cpu).ok()
}

/// Shards are not pinned under a CPU quota: such containers share all cores, and would all crowd onto the first few.
fn pins_shards(config: &BrokerConfig, parallelism: usize, cpus: &[usize]) -> bool {
    parallelism == cpus.len() || !config.cpu_set.0.is_empty() || given_writer_cpu(config).is_some()
}

fn lay_out(config: &BrokerConfig, disk_interrupt_cpu: Option<usize>) -> Layout {
    if !config.cpu_set.0.is_empty() {
        return Layout::flat(config.cpu_set.0.clone());
    }
    let allowed = machine::usable_cpus();
    if allowed.len() <= DEFAULT_SHARDS_MAX {
        return Layout::flat(allowed);
    }
    Layout::of(&Topology {
        cpus: layout::read_cpus(Path::new("/sys/devices/system"), &allowed),
        disk_node: start_checks::disk_node(config.log_dirs().first()),
        writer_cpu: given_writer_cpu(config).or(disk_interrupt_cpu),
    })
}

/// Returns the back end and the number of shards. By default, io_uring gets only as many of the `wanted` shards as
/// locked memory allows.
fn select_backend(config: &BrokerConfig, wanted: usize) -> Result<(Selection, usize), RunError> {
    let (possible, fewer) = if config.shards == 0 { locked_memory::default_shards(wanted) } else { (wanted, None) };
    let selection = Selection::new(config.io_backend, possible).map_err(RunError::Backend)?;
    if selection.backend == Backend::Epoll {
        return Ok((selection, wanted));
    }
    if let Some(text) = fewer {
        warn!("{text}");
    }
    Ok((selection, possible))
}
