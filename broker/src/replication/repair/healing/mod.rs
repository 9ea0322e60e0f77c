//! Repairs damage in the commit log from the other replicas, whose logs are identical to it. Runs on shard 0.
//!
//! A repair starts when a read meets a damaged record, when a slave refuses one, or in the *scrub*, which verifies the
//! whole log from time to time. It takes a *window* of the log: [`copies`] fetches the peers' versions, `reconcile`
//! chooses among them, and [`repair`] writes the result. [`Damage`] lists what remains, and [`upkeep`] retries that.
mod addresses;
pub(crate) mod copies;
pub(crate) mod fresh_start;
mod queue_fronts;
mod repair;
mod scrub;
mod upkeep;

pub(super) use copies::take_announcement;
pub(crate) use repair::{ask_master, record, repair_from};
pub(crate) use upkeep::{LOST_END, adopt, report_lost_end, run};

use std::cell::{Cell, OnceCell};
use std::time::Duration;
use std::time::Instant;
use uringmq_broker_rules::repair::damage::Damage;
use uringmq_broker_rules::repair::peer_wait::PeerWait;
use uringmq_monitor::metrics::{Metrics, names};
use uringmq_proto::types::PhyOffset;
use uringmq_store::io::turn::AsyncLock;

#[derive(Default)]
pub(crate) struct Healing {
    /// An async lock that allows one repair at a time, because repairs rewrite whole disk blocks and neighbouring
    /// records share a block.
    repair_lock: AsyncLock,
    /// The broker has started far enough to reach its peers.
    is_running: Cell<bool>,
    /// When a read first waited for `is_running`.
    first_wait: OnceCell<Instant>,
    peer_wait: PeerWait,
    /// The number of records and blocks that were repaired since the start.
    repaired: Cell<u64>,
    damage: Damage,
    addresses: addresses::Addresses,
    /// The offset of the last record that this slave refused to copy.
    refused: Cell<Option<PhyOffset>>,
    scrubbed_bytes: Cell<u64>,
    /// The number of old logs that [`fresh_start`] has left on the disk, counted at the start.
    logs_set_aside: Cell<u64>,
}

impl Healing {
    pub(crate) fn add_metrics(&self, out: &mut Metrics) {
        out.set(names::REPAIRED, self.repaired.get() as f64);
        out.set(names::UNREPAIRED, self.damage.total() as f64);
        out.set(names::SCRUBBED, self.scrubbed_bytes.get() as f64);
        out.set(names::LOGS_SET_ASIDE, self.logs_set_aside.get() as f64);
    }

    /// Records that the broker can reach its peers.
    fn begin(&self) {
        self.is_running.set(true);
    }

    /// How long ago a read first waited for [`Self::begin`]. The first call starts that time.
    fn waited(&self) -> Duration {
        self.first_wait.get_or_init(Instant::now).elapsed()
    }

    fn count_repaired(&self, places: usize) {
        self.repaired.update(|count| count + places as u64);
    }

    fn count_scrubbed(&self, bytes: u64) {
        self.scrubbed_bytes.update(|count| count + bytes);
    }

    fn record_logs_set_aside(&self, count: u64) {
        self.logs_set_aside.set(count);
    }

    /// Records that this slave has refused the record at `at`. Returns whether it refused the same one last time.
    fn record_refusal(&self, at: PhyOffset) -> bool {
        self.refused.replace(Some(at)) == Some(at)
    }
}
