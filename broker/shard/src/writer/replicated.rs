//! Waits until records that are already written meet the conditions for SEND_OK.
use super::sync;
use crate::Shard;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use uringmq_broker_rules::config::FlushDiskType;

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum Unreplicated {
    #[error("the commit log cannot be written")]
    NotWritten,
    #[error("too few replicas are in sync")]
    TooFewReplicas,
    #[error("the slaves did not confirm it within slaveTimeout")]
    Timeout,
    #[error("this master's lease has ended")]
    NoLease,
}

/// Waits until the log up to the offset `end` is synced and replicated as the configuration requires. May be called on
/// any shard.
pub async fn await_replicated(shard: &Rc<Shard>, end: u64) -> Result<(), Unreplicated> {
    shard.run_on(shard.writer_shard, move |writer| wait(writer, end)).await.unwrap_or(Err(Unreplicated::NotWritten))
}

async fn wait(shard: Rc<Shard>, end: u64) -> Result<(), Unreplicated> {
    let config = shard.config();
    let marks = &shard.marks;
    if config.flush_disk_type == FlushDiskType::SyncFlush && marks.durable().0 < end {
        sync(&shard).await.map_err(|_| Unreplicated::NotWritten)?;
    }
    let confirmed = async {
        loop {
            if !shard.holds_lease() {
                return Err(Unreplicated::NoLease);
            }
            if config.too_few(marks.in_sync()) {
                return Err(Unreplicated::TooFewReplicas);
            }
            if !config.awaits_slaves(marks.in_sync()) || marks.replicated.load(Ordering::Acquire) >= end {
                return Ok(());
            }
            shard.writer().releases.changed().await;
        }
    };
    shard.timeout(Duration::from_millis(config.slave_timeout_ms), confirmed).await.ok_or(Unreplicated::Timeout)?
}
