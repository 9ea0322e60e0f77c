//! Keeps the whole commit log on every replica. A replica deletes a segment only after its master has, and fetches from
//! a peer the segments that it has lost or never had.
//!
//! Fetched records go straight into the segment's file, and never replace an intact record. If the queues were built
//! without them, the broker restarts and recovery builds them again.
//!
//! The *extent* is what the log should contain, which tells a loss from expiry. The *active* segment is the one that is
//! being appended to. An earlier one is *closed* if it ends with its blank record, and otherwise a *hole*.
//! [`opening`] works before recovery, [`watch`] while the broker runs, and [`retention`] when a segment is to expire.
mod extent;
mod fetch;
pub(crate) mod opening;
pub(crate) mod peers;
pub(crate) mod retention;
pub(crate) mod rivals;
mod source_choice;
mod space;
mod survey;
mod watch;

pub(crate) use watch::start;

use crate::replication::repair::Repair;
use extent::Extent;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_remoting::connection::Conn;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

type Files = uringmq_store::recovery::refill::SegmentFiles<uringmq_broker_shard::Io>;

/// The finding that says which segments this replica lacks.
const FINDING: &str = "commitLog";
/// The finding that reports a loss at either end of the log, which no peer could make good.
const LOSS_FINDING: &str = "commitLogLoss";

/// Lives on shard 0.
#[derive(Default)]
pub(crate) struct WholeLog {
    is_running: Cell<bool>,
    extent: RefCell<Extent>,
    saved: RefCell<Extent>,
    saving: AsyncLock,
    /// No segment is deleted meanwhile, which could leave a gap after the fetched ones.
    is_fetching: Cell<bool>,
    /// The end of the last segment that retention may delete.
    released: Cell<u64>,
    /// Whether this master deletes that segment for lack of space, while its slaves keep it.
    is_kept_by_slaves: Cell<bool>,
    /// Since when this broker has refused sends for lack of space.
    full_since: Cell<Option<Instant>>,
    /// Since when some peer has not responded.
    silent_since: Cell<Option<Instant>>,
    /// Apache's broker logs each request that it does not know, so it gets one on each connection.
    apache_conns: RefCell<Vec<Rc<Conn>>>,
}

impl WholeLog {
    /// The start of the first segment that retention is not deleting.
    fn first(&self, shard: &Shard) -> u64 {
        shard.marks.min().0.max(self.released.get())
    }

    async fn save(&self, shard: &Shard) -> Result<(), StoreError> {
        let _turn = self.saving.take().await;
        let extent = self.extent.borrow().clone();
        if extent != *self.saved.borrow() {
            extent.save(&shard.io, &shard.config()).await?;
            self.saved.replace(extent);
        }
        Ok(())
    }
}

/// Whether this log has every segment that it should have, or no peer can supply the rest.
pub(crate) fn is_settled(shard: &Shard) -> bool {
    matches!(shard.findings.level(FINDING), Some(Level::Fine | Level::Fault))
}

pub(super) fn is_running(repair: &Repair) -> bool {
    repair.whole_log().is_running.get()
}

pub(super) fn files(shard: &Shard) -> Files {
    Files::new(shard.io.clone(), &shard.config().to_store_config())
}
