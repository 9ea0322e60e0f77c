//! Keeps the whole commit log on every replica. A replica deletes a segment only after its master has, and fetches from
//! a peer the segments that it has lost or never had.
//!
//! Fetched records go straight into the segment's file, and never replace an intact record. If the queues were built
//! without them, the broker restarts and recovery builds them again.
//!
//! The *extent* is what the log should contain, which tells a loss from expiry. The *active* segment is the one that is
//! being appended to. An earlier one is *closed* if it ends with its blank record, and otherwise a *hole*.
//! [`opening`] works before recovery, [`watch`] while the broker runs, and [`retention`] when a segment is to expire.
mod extent_file;
mod fetch;
pub(crate) mod opening;
pub(crate) mod peers;
pub(crate) mod retention;
pub(crate) mod rivals;
mod source_choice;
mod space;
mod state;
mod survey;
mod watch;

pub(crate) use watch::start;

use crate::replication::repair::Repair;
pub(crate) use state::WholeLog;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::store_settings::StoreSettings;

type Files = uringmq_store::recovery::refill::SegmentFiles<uringmq_broker_shard::Io>;

/// The finding that says which segments this replica lacks.
const FINDING: &str = "commitLog";
/// The finding that reports a loss at either end of the log, which no peer could make good.
const LOSS_FINDING: &str = "commitLogLoss";

/// Whether this log has every segment that it should have, or no peer can supply the rest.
pub(crate) fn is_settled(shard: &Shard) -> bool {
    matches!(shard.findings.level(FINDING), Some(Level::Fine | Level::Fault))
}

pub(super) fn is_running(repair: &Repair) -> bool {
    repair.whole_log().is_running()
}

pub(super) fn files(shard: &Shard) -> Files {
    Files::new(shard.io.clone(), &shard.config().to_store_config())
}
