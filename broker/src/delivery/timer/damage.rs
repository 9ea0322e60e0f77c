//! Replaces damaged timer files. They are derived from the timer topic's queue, so a start discards them and enqueues
//! the waiting timers again, as a promoted slave does. The state log says which timers were delivered.
//!
//! `timercheck` holds the service's progress, followed by a [`Seal`]: a description of the timer log and the wheel as
//! they were at that save, by which a start notices damage. Apache's broker rewrites the progress but not the seal,
//! which then no longer *covers* it.
use super::{CHECK_FILE, Timers, check_of, files_of, path};
use tracing::warn;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_store::StoreError;
use uringmq_store::timer::timer_check::{self, TimerCheck};
use uringmq_store::timer::{self as files, seal::Seal};

impl Timers {
    /// Whether a read has found the timer log damaged. No timer is delivered until the broker has restarted.
    pub(crate) fn is_damaged(&self) -> bool {
        self.store.get().is_some_and(|store| store.log.is_damaged())
    }
}

/// Discards the wheel and the timer log, so that the timer service starts from `check`.
pub(super) async fn enqueue_again(shard: &Shard, check: &TimerCheck) -> Result<(), StoreError> {
    files::discard(&shard.io, &files_of(&shard.config())).await?;
    Seal::write(&shard.io, &path(shard, CHECK_FILE), check, None).await
}

/// Call before the timer files are opened.
pub(super) async fn discard_if_damaged(timers: &Timers) -> Result<(), StoreError> {
    let shard = &timers.shard;
    let path = path(shard, CHECK_FILE);
    let Some(seal) = Seal::read(&shard.io, &path).await? else { return Ok(()) };
    let check = timer_check::read(&shard.io, &path).await?.unwrap_or_default();
    let logged = timers.sampler.inherited().map(check_of);
    let is_usable = if seal.covers(&check) {
        files::verify(&shard.io, &files_of(&shard.config()), &check, &seal).await?
    } else {
        // Either another broker has run on the store, or `timercheck` is damaged. In the first case the state log has
        // no progress.
        logged.is_none()
    };
    if is_usable {
        return Ok(());
    }
    warn!("the timer log or its checkpoint is damaged; enqueuing the waiting timers again; check this disk");
    shard.findings.set("timerRepairs", Level::Fine, "rebuilt the damaged timer files from the commit log");
    let from_queue_start = TimerCheck { log_at: 0, queue_offset: 0, ..check };
    enqueue_again(shard, &logged.unwrap_or(from_queue_start)).await
}

/// Reads the timer log, which notices any damage. Calls `pace` with the size of each read.
pub(crate) async fn scrub(
    timers: &Timers,
    pace: impl AsyncFn(u64) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let Some(store) = timers.store.get() else { return Ok(()) };
    let mut at = store.log.first();
    let end = store.log.end();
    while at < end {
        let (units, next) = store.log.units_from(at).await?;
        pace(size_of_val(units.as_slice()) as u64).await?;
        at = next;
    }
    Ok(())
}
