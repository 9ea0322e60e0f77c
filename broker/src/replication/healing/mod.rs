//! Repairs damage in the commit log from the other replicas, whose logs are identical to it. Runs on shard 0.
pub(super) mod copies;
pub(crate) mod fresh_start;
mod mend;
mod peer_wait;
mod repair;
mod scrub;

pub(crate) use copies::{CHUNK_BYTES, read_for_peer};
pub(crate) use repair::{ask_master, record, repair_from};
pub(crate) use scrub::run;

use crate::shard::Shard;
use std::cell::Cell;
use uringmq_monitor::metrics::{Metrics, names};
use uringmq_store::turn::AsyncLock;

#[derive(Default)]
pub(crate) struct Healing {
    /// An async lock that allows one repair at a time, because repairs rewrite whole disk blocks and neighbouring
    /// records share a block.
    turn: AsyncLock,
    is_running: Cell<bool>,
    peer_wait: peer_wait::PeerWait,
    repaired: Cell<u64>,
    unrepaired: Cell<u64>,
    scrubbed_bytes: Cell<u64>,
    logs_set_aside: Cell<u64>,
}

impl Healing {
    pub fn of(shard: &Shard) -> &Self {
        shard.assert_shard_zero();
        shard.private()
    }

    pub fn add_metrics(&self, out: &mut Metrics) {
        out.set(names::REPAIRED, self.repaired.get() as f64);
        out.set(names::UNREPAIRED, self.unrepaired.get() as f64);
        out.set(names::SCRUBBED, self.scrubbed_bytes.get() as f64);
        out.set(names::LOGS_SET_ASIDE, self.logs_set_aside.get() as f64);
    }
}
