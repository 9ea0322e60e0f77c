//! The broker's side of tiered storage: supplies the state that uploads need, and restores a store from the tier.
//! Uploads and object formats are in the crate `uringmq-tier`, and the broker's reads are in
//! `broker/shard/src/tiered.rs`.
//!
//! - The master uploads its commit log in *rounds*. The *manifest* lists the tier's objects, and each change to it is a
//!   *commit*. It has a *row* for each queue.
//! - A *snapshot* holds what a restore needs besides messages: tables, offsets and the progress of deliveries.
//! - A topic whose retention in the tier is 0 *opts out*: none of its messages is uploaded.
//! - For a *grace period*, `admin tier undelete` can undo a topic's deletion. Then that is *final*, and the messages
//!   are *erased* from the tier.
mod binding;
mod bounds;
mod host;
mod keys;
mod queue_start;
pub(crate) mod read_only;
pub(crate) mod restore;
mod retention;
mod snapshot;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod stop;
mod unsettled;

use crate::control::Control;
use crate::delivery::delay::Delay;
use crate::delivery::pop::Pop;
use crate::delivery::timer::Timers;
use crate::replication::Replication;
use crate::replication::election::controller::Replicas;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;

/// What the broker does for the tier. Runs on shard 0.
pub(crate) struct Tiering {
    pub(crate) shard: Rc<Shard>,
    shards: Sharded<Tiering>,
    control: Remote<Control>,
    timers: &'static Timers,
    delay: &'static Delay,
    pop: &'static Pop,
    replication: Remote<Replication>,
    replicas: Option<Replicas>,
}

impl Tiering {
    pub(crate) fn new(
        shards: Sharded<Tiering>,
        control: Remote<Control>,
        timers: &'static Timers,
        delay: &'static Delay,
        pop: &'static Pop,
        replication: Remote<Replication>,
        replicas: Option<Replicas>,
    ) -> Self {
        Tiering { shard: shards.shard().clone(), shards, control, timers, delay, pop, replication, replicas }
    }
}
