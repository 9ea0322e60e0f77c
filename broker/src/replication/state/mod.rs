//! Replicates what is not a message: topics, groups, offsets, settings and the progress of deliveries.
pub(crate) mod forward;
pub(crate) mod group_settings;
pub(crate) mod older_data;
pub(crate) mod polling;
pub(crate) mod queue_ends;
pub(crate) mod state_log;
pub(crate) mod tables;

use crate::control::Control;
use crate::delivery::delay::Delay;
use crate::delivery::lite::Lite;
use crate::delivery::timer::Timers;
use crate::replication::election::Election;
use crate::replication::election::controller::Replicas;
use crate::replication::repair::Repair;
use crate::replication::state::state_log::StateLog;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;

/// Keeps a slave's tables like its master's. Runs on shard 0.
pub(crate) struct TableSync {
    pub(crate) shard: Rc<Shard>,
    control: Remote<Control>,
    timers: &'static Timers,
    delay: &'static Delay,
    lite: &'static Lite,
    election: &'static Election,
    repair: &'static Repair,
    state_log: &'static StateLog,
    replicas: Option<Replicas>,
}

impl TableSync {
    #[expect(clippy::too_many_arguments, reason = "it names each service that it uses")]
    pub(crate) fn new(
        shard: Rc<Shard>,
        control: Remote<Control>,
        timers: &'static Timers,
        delay: &'static Delay,
        lite: &'static Lite,
        election: &'static Election,
        repair: &'static Repair,
        state_log: &'static StateLog,
        replicas: Option<Replicas>,
    ) -> Self {
        TableSync { shard, control, timers, delay, lite, election, repair, state_log, replicas }
    }
}
