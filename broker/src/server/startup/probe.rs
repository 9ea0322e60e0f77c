//! Finds out what the host offers to a broker, before the store is touched.
use crate::base::machine;
use crate::config::BrokerConfig;
use crate::server::error::RunError;
use crate::shard::memory::Pools;
use tracing::warn;
use uringmq_runtime::{Backend, Selection, locked_memory};

pub(super) struct Resources {
    /// The cores that the broker may use.
    pub cpus: Vec<usize>,
    pub shards: usize,
    pub is_pinned: bool,
    pub selection: Selection,
    pub pools: Pools,
}

pub(super) fn probe_host(config: &BrokerConfig) -> Result<Resources, RunError> {
    let cpus = if config.cpu_set.0.is_empty() { machine::usable_cpus() } else { config.cpu_set.0.clone() };
    // Under a CPU quota, the available parallelism is less than the number of cores.
    let quota = std::thread::available_parallelism().map_or(cpus.len(), usize::from).min(cpus.len());
    let (selection, shards) = select_backend(config, config.shard_count(quota))?;
    if let Some(why) = cpus.iter().take(shards).find_map(|cpu| machine::lacks_cpu(*cpu)) {
        return Err(RunError::UnavailableCpu { key: "cpuSet", why });
    }
    if let Some(why) = usize::try_from(config.writer_cpu).ok().filter(|_| shards == 1).and_then(machine::lacks_cpu) {
        return Err(RunError::UnavailableCpu { key: "writerCpu", why });
    }
    // Do not pin under a CPU quota: such containers share all cores, and would all crowd onto the first few.
    let is_pinned = quota == cpus.len() || !config.cpu_set.0.is_empty() || config.writer_cpu >= 0;
    let available_bytes = machine::available_memory_bytes();
    let pools = Pools::new(config.memory_plan(available_bytes, shards));
    if pools.plan.limit as u64 > available_bytes {
        warn!(limit = pools.plan.limit, available_bytes, "memoryLimitBytes is more than this process may use");
    }
    Ok(Resources { cpus, shards, is_pinned, selection, pools })
}

/// Returns the back end and the number of shards. By default, io_uring gets only as many of the `wanted` shards as
/// locked memory allows.
fn select_backend(config: &BrokerConfig, wanted: usize) -> Result<(Selection, usize), RunError> {
    let (possible, fewer) = if config.shards == 0 { locked_memory::default_shards(wanted) } else { (wanted, None) };
    let selection = config.io_backend.select(possible).map_err(RunError::Backend)?;
    if selection.backend == Backend::Epoll {
        return Ok((selection, wanted));
    }
    if let Some(text) = fewer {
        warn!("{text}");
    }
    Ok((selection, possible))
}
