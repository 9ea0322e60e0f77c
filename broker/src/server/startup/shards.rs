//! Starts the shards' threads, and waits for them to end.
use super::shard_thread::run_shard;
use super::{ShardContext, ShardZeroContext, executor};
use crate::server::cores::Cores;
use crate::server::error::RunError;
use std::time::Duration;
use uringmq_remoting::listener::Bound;
use uringmq_runtime::locked_memory::Reserve;

#[expect(clippy::disallowed_methods, reason = "runs on the main thread")]
pub(super) fn run_shards(
    parts: ShardContext,
    first: ShardZeroContext,
    mut ha: Option<Bound>,
    pinned_to: Option<&Cores>,
    outcomes: &flume::Receiver<Result<(), RunError>>,
) -> Result<(), RunError> {
    let shards = usize::from(parts.shards);
    let mut first = Some(first);
    let mut threads = Vec::with_capacity(shards);
    for id in 0..parts.shards {
        let parts = parts.clone();
        let extra = first.take();
        let ha = if id == parts.ha_shard { ha.take() } else { None };
        let spin = Duration::from_micros(parts.config.spin_before_park_us);
        // Start the shards one at a time, so that each has its locked memory before the next allocates.
        let _reserve = Reserve::for_rings(shards - 1 - usize::from(id));
        let (running, runs) = flume::bounded(1);
        let thread = executor(&parts.config, &format!("shard-{id}"))
            .cpu(pinned_to.map(|cores| cores.cpus[id as usize]))
            .own_ring()
            .spin_before_park(spin)
            .spawn(move || {
                let _ = running.send(()); // cannot fail: the main thread waits on `runs` below
                run_shard(id, parts, extra, ha)
            })
            .map_err(|source| RunError::SpawnShard { id, source })?;
        if runs.recv().is_err() {
            return Err(RunError::StartShard { id, shards, source: thread.join().err() });
        }
        threads.push(thread);
    }
    drop(parts.outcome);
    while let Ok(outcome) = outcomes.recv() {
        // A shard that failed to start cannot shut down cleanly, so do not wait. No request was served yet.
        outcome?;
    }
    let panicked = threads.into_iter().filter_map(|thread| thread.join().err()).count();
    if panicked > 0 { Err(RunError::ShardPanicked) } else { Ok(()) }
}
