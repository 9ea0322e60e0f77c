//! Copies data that predates a slave's log from its master: the end offsets of idle queues, and kept messages.
//! Runs on shard 0, after the first metadata sync.
//!
//! In controller mode, a slave that started empty stays out of the SyncStateSet until this module reports to
//! [`qualify`] that it has that data, and the master's older segments. [`whole_log`] fetches those.
use crate::control::registration::Master;
use crate::replication::election::qualify;
use crate::replication::peers::agree::MasterLogClient;
use crate::replication::peers::calls::{self, CopyError};
use crate::replication::repair::{compacted, kept, whole_log};
use crate::replication::state::TableSync;
use crate::replication::state::queue_ends;
use hashbrown::HashSet;
use std::time::Duration;
use tracing::warn;
use uringmq_broker_shard::periodic::Task;
use uringmq_proto::types::QueueKey;

const PERIOD: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Copied {
    has_queue_ends: bool,
    /// An attempt that failed may have set some ends in memory only.
    has_begun_queue_ends: bool,
    /// The queues whose compacted messages are complete.
    compacted: HashSet<QueueKey>,
    has_warned_of_short_log: bool,
}

/// Copies any missing older data once per `PERIOD`, until shutdown begins.
pub(super) async fn follow(table_sync: &TableSync) {
    let mut copied = Copied::default();
    let copy_from_master = async || match calls::followed_master(table_sync.control.local()) {
        Some(master) => copy(table_sync, &master, &mut copied).await,
        None => Ok(()),
    };
    table_sync.shard.every(Task::CopyOlderData, || PERIOD, copy_from_master).await;
}

async fn copy(table_sync: &TableSync, master: &Master, copied: &mut Copied) -> Result<(), CopyError> {
    let shard = &table_sync.shard;
    if !copied.has_queue_ends {
        let client = MasterLogClient::connect(&table_sync.shard, master).await?;
        client
            .while_followed(
                table_sync.control.local(),
                queue_ends::copy(table_sync, &client, &mut copied.has_begun_queue_ends),
            )
            .await?;
        copied.has_queue_ends = true;
    }
    compacted::copy(table_sync.repair, master, &mut copied.compacted).await?;
    if !qualify::awaits_older_data(table_sync.election).await {
        return Ok(());
    }
    let own = shard.marks.min().0;
    let stays_short = shard.config().sync_from_last_file;
    let has_all_it_can_get = !stays_short && whole_log::is_settled(shard);
    if has_all_it_can_get || own <= log_start_of(table_sync, master).await? {
        if let Some(following) = kept::ask_master(table_sync.repair).await
            && kept::request_missing(table_sync.repair, &following).await?
        {
            qualify::older_data_copied(table_sync.election).await;
        }
    } else if stays_short && !copied.has_warned_of_short_log {
        copied.has_warned_of_short_log = true;
        warn!(
            "this replica stays out of the SyncStateSet until the master's log before offset {own} has expired; to make \
             it fetch those messages, restart it with syncFromLastFile=false"
        );
    }
    Ok(())
}

async fn log_start_of(table_sync: &TableSync, master: &Master) -> Result<u64, CopyError> {
    let client = MasterLogClient::connect(&table_sync.shard, master).await?;
    Ok(client.bounds().await?.min)
}
