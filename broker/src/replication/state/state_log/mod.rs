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
//! The decisions are in [`uringmq_broker_rules::state_log`]. Every shard has an instance, for the rows of its queues.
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

pub(crate) mod left_over_ids;

mod logger;

pub(crate) mod join;

mod lifetime;

pub(crate) use deletion::with_intent;
pub(crate) use entry::names_users;
pub(crate) use lifetime::{begin, close, hand_over, make_durable, recover, save, start};

use crate::control::Control;
use crate::delivery::append::Copies;
use crate::delivery::delay::Delay;
use crate::delivery::delivered::Delivered;
use crate::delivery::lite::Lite;
use crate::delivery::pop::Pop;
use crate::delivery::timer::Timers;
use crate::delivery::transaction::Transactions;
use crate::replication::election::Election;
use crate::replication::repair::Repair;
use std::cell::Cell;
use std::rc::Rc;
use uringmq_broker_rules::state_log::id_watch::IdWatch;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::{Remote, Sharded};

pub(crate) struct StateLog {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<StateLog>,
    control: Remote<Control>,
    copies: &'static Copies,
    delivered: &'static Delivered,
    transactions: &'static Transactions,
    timers: &'static Timers,
    delay: &'static Delay,
    pop: &'static Pop,
    lite: &'static Lite,
    election: &'static Election,
    repair: &'static Repair,
    id_watch: IdWatch,
    state: State,
}

/// What only shard 0 uses. Each part is changed only by the module of its type.
#[derive(Default)]
struct State {
    position: position::Keeper,
    reader: reader::Reader,
    logger: logger::Logger,
    /// Set when a client request changes this slave's metadata. The slave then requests a snapshot to restore the
    /// master's values.
    has_local_change: Cell<bool>,
}

impl StateLog {
    #[expect(clippy::too_many_arguments, reason = "it names each service that it uses")]
    pub(crate) fn new(
        shards: Sharded<StateLog>,
        control: Remote<Control>,
        copies: &'static Copies,
        delivered: &'static Delivered,
        transactions: &'static Transactions,
        timers: &'static Timers,
        delay: &'static Delay,
        pop: &'static Pop,
        lite: &'static Lite,
        election: &'static Election,
        repair: &'static Repair,
    ) -> Self {
        StateLog {
            shard: shards.shard().clone(),
            shards,
            control,
            copies,
            delivered,
            transactions,
            timers,
            delay,
            pop,
            lite,
            election,
            repair,
            id_watch: IdWatch::default(),
            state: State::default(),
        }
    }

    #[track_caller]
    fn state(&self) -> &State {
        self.shard.assert_shard_zero();
        &self.state
    }

    fn reader(&self) -> &reader::Reader {
        &self.state().reader
    }

    fn logger(&self) -> &logger::Logger {
        &self.state().logger
    }

    #[track_caller]
    fn control(&self) -> &'static Control {
        self.control.local()
    }

    pub(crate) fn id_watch(&self) -> &IdWatch {
        assert_eq!(self.shard.id, self.shard.ha_shard, "only the replication shard may use this state");
        &self.id_watch
    }

    /// Records that a request changed this slave's metadata. The master's values replace the change within
    /// `slaveTablesPeriodMs`.
    pub(crate) fn record_local_change(&self) {
        self.state().has_local_change.set(true);
    }

    fn take_local_change(&self) -> bool {
        self.state().has_local_change.take()
    }
}
