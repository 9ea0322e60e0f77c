//! Assigns a CPU core to each shard. Called once, by [`crate::server::startup`].
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use tracing::info;
use uringmq_broker_rules::config::{BrokerConfig, DEFAULT_SHARDS_MAX};
use uringmq_broker_rules::placement::{self, ShardId};

pub(crate) struct Cores {
    /// The CPU of each shard, indexed by shard id.
    pub cpus: Vec<usize>,
    pub writer: ShardId,
    /// Reserves the writer's core against other brokers on this machine, until it is dropped or the process ends.
    _claim: Option<UnixDatagram>,
}

impl Cores {
    /// Assigns the cores. The writer prefers the core that handles the disk's interrupts: whenever it waits, the
    /// kernel's completion worker can run, whereas another busy thread would delay that worker by a scheduler tick. If
    /// another broker's writer has that core, an unclaimed core is used. `writerCpu` overrides both rules.
    pub(crate) fn place(
        config: &BrokerConfig,
        allowed: &[usize],
        shards: usize,
        disk_interrupt_cpu: Option<usize>,
    ) -> Cores {
        let wanted = WriterCpuPreference::of(config, disk_interrupt_cpu);
        let mut cores = Cores::choose("uringmq/writer", wanted, allowed, shards);
        if let Some(writer) = placement::dedicated_writer(shards as u16) {
            cores.cpus.swap(writer.into(), std::mem::replace(&mut cores.writer, writer).into());
        }
        info!(cores = ?cores.cpus, writer_core = cores.cpus[usize::from(cores.writer)], "shards assigned to cores");
        cores
    }

    /// The CPUs that [`Cores::place`] would use if no other broker ran on this machine. Claims none of them.
    pub(super) fn if_alone(
        config: &BrokerConfig,
        allowed: &[usize],
        shards: usize,
        disk_interrupt_cpu: Option<usize>,
    ) -> Vec<usize> {
        Cores::choose_by(|_| None, WriterCpuPreference::of(config, disk_interrupt_cpu), allowed, shards).cpus
    }

    /// The CPUs for the process's other threads. A large host keeps them off all shards' CPUs, if that leaves them as
    /// many as the shards have. Otherwise they only avoid the writer's.
    pub(crate) fn spare(&self, allowed: &[usize]) -> Vec<usize> {
        let is_roomy = allowed.len() > DEFAULT_SHARDS_MAX && allowed.len() >= 2 * self.cpus.len();
        let avoided = if is_roomy { &self.cpus[..] } else { &[self.cpus[usize::from(self.writer)]] };
        let spare = Vec::from_iter(allowed.iter().copied().filter(|cpu| !avoided.contains(cpu)));
        if spare.is_empty() { allowed.to_vec() } else { spare }
    }

    fn choose(claims: &str, wanted: WriterCpuPreference, allowed: &[usize], shards: usize) -> Cores {
        Cores::choose_by(|cpu| claim(claims, cpu), wanted, allowed, shards)
    }

    /// The writer gets the best core that `claim` grants, or the very best if it grants none.
    fn choose_by(
        claim: impl Fn(usize) -> Option<UnixDatagram>,
        wanted: WriterCpuPreference,
        allowed: &[usize],
        shards: usize,
    ) -> Cores {
        let cpus: Vec<usize> = allowed.iter().copied().cycle().take(shards).collect();
        let mut best_first = if shards == 1 { allowed.to_vec() } else { cpus.iter().rev().copied().collect() };
        match wanted {
            WriterCpuPreference::Fixed(cpu) if shards == 1 || cpus.contains(&cpu) => best_first = vec![cpu],
            WriterCpuPreference::Fixed(_) => {}
            WriterCpuPreference::Interrupt(at) => best_first.sort_by_key(|cpu| Some(*cpu) != at),
        }
        let (free, _claim) = best_first.iter().find_map(|&cpu| Some((cpu, claim(cpu)?))).unzip();
        let cpu = free.unwrap_or(best_first[0]);
        match cpus.iter().position(|on| *on == cpu) {
            Some(writer) => Cores { cpus, writer: writer as ShardId, _claim },
            None => Cores { cpus: vec![cpu], writer: 0, _claim },
        }
    }
}

#[derive(Clone, Copy)]
enum WriterCpuPreference {
    Fixed(usize),
    Interrupt(Option<usize>),
}

impl WriterCpuPreference {
    fn of(config: &BrokerConfig, disk_interrupt_cpu: Option<usize>) -> Self {
        match usize::try_from(config.writer_cpu) {
            Ok(cpu) => WriterCpuPreference::Fixed(cpu),
            Err(_) => WriterCpuPreference::Interrupt(disk_interrupt_cpu),
        }
    }
}

/// Claims `cpu` by binding an abstract Unix socket; `None` if that fails. Such a socket needs no directory and is
/// released even by `kill -9`. Claims are visible only within a network namespace.
fn claim(claims: &str, cpu: usize) -> Option<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("{claims}/{cpu}")).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_of_one_machine_keep_apart_while_cores_are_free() {
        let claims = format!("uringmq-test-{}/apart", std::process::id());
        let start = |wanted, shards| Cores::choose(&claims, wanted, &[4, 5, 6], shards);
        let disk = WriterCpuPreference::Interrupt(Some(5));
        let running =
            [start(disk, 1), start(WriterCpuPreference::Fixed(5), 1), start(disk, 1), start(disk, 3), start(disk, 1)];
        assert_eq!(running.each_ref().map(|cores| cores.cpus[usize::from(cores.writer)]), [5, 5, 4, 6, 5]);
        assert_eq!(running[3].cpus, [4, 5, 6]);
    }

    #[test]
    fn other_threads_avoid_the_writer_and_on_a_large_host_all_shards() {
        let spare = |shards, cpus| {
            Cores { cpus: (0..shards).collect(), writer: 0, _claim: None }.spare(&Vec::from_iter(0..cpus))
        };
        assert_eq!([spare(1, 1), spare(1, 2), spare(2, 4)], [vec![0], vec![1], vec![1, 2, 3]]);
        assert_eq!([spare(16, 24), spare(16, 64)], [Vec::from_iter(1..24), Vec::from_iter(16..64)]);
    }

    #[test]
    fn only_the_operator_sends_a_shard_to_a_core_that_is_not_allowed() {
        let cases = [
            (WriterCpuPreference::Interrupt(Some(9)), 1, vec![4], 0),
            (WriterCpuPreference::Interrupt(None), 2, vec![4, 5], 1),
            (WriterCpuPreference::Fixed(9), 1, vec![9], 0),
            (WriterCpuPreference::Fixed(9), 2, vec![4, 5], 1),
            (WriterCpuPreference::Fixed(4), 4, vec![4, 5, 6, 4], 0),
        ];
        for (case, (wanted, shards, cpus, writer)) in cases.into_iter().enumerate() {
            let cores =
                Cores::choose(&format!("uringmq-test-{}/{case}", std::process::id()), wanted, &[4, 5, 6], shards);
            assert_eq!((cores.cpus, cores.writer), (cpus, writer), "case {case}");
        }
    }
}
