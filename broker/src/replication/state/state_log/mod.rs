//! Keeps all state other than messages over a restart or a failover, as records of a system topic in the commit log.
//! Runs on shard 0.
//!
//! A master changes its tables first, and then logs the new values of the changed rows. Values are absolute, so
//! applying records again to newer tables ends in the same state. A snapshot is a run of records with every row. A
//! master writes one for each slave that asks. Once it has had a slave, it also writes one at each start, which covers
//! what it had saved but not logged, and whenever the last one is outdated.
//!
//! The *position* is the queue offset up to which the saved tables reflect the state log. A start replays from there. A
//! broker is in *doubt* while its tables may be wrong, because a file was lost or edited, or records were skipped.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it.
mod entry;

mod queue_rows;

mod control_rows;

mod identity_rows;

mod progress;

mod position;

mod doubt;

mod edits;

mod renewal;

mod verify;

mod deletion;

mod snapshot;

mod reader;

pub(crate) mod id_watch;

pub(crate) mod left_over_ids;

mod logger;

pub(crate) mod join;

mod lifetime;

pub(crate) use deletion::with_intent;
pub(crate) use entry::names_users;
pub(crate) use lifetime::{begin, close, hand_over, make_durable, recover, save, start};

use crate::shard::Shard;
use crate::shard::components::{Component, Slot};
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub(crate) struct StateLog {
    position: RefCell<position::Position>,
    file: position::PositionFile,
    reader: reader::Reader,
    /// The end offset of the commit log at startup.
    opened_end: Cell<u64>,
    /// Whether the delay, timer and transaction services have started, so that their progress can be logged.
    has_services: Cell<bool>,
    /// The queue offset of this master's newest snapshot.
    last_snapshot: Cell<u64>,
    written_snapshot: Cell<Option<renewal::Written>>,
    /// Set when a client request changes this slave's metadata. The slave then requests a snapshot to restore the
    /// master's values.
    has_local_change: Cell<bool>,
}

impl Component for StateLog {
    const SLOT: Slot = Slot::StateLog;
}

impl StateLog {
    pub(crate) fn of(shard: &Shard) -> &Self {
        shard.assert_shard_zero();
        shard.get()
    }

    /// Records that a request changed this slave's metadata. The master's values replace the change within
    /// `slaveTablesPeriodMs`.
    pub(crate) fn record_local_change(&self) {
        self.has_local_change.set(true);
    }
}
