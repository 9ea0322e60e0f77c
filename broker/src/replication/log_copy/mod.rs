//! Copies the commit log from a master to its slaves, by Apache's HA protocols.
pub(crate) mod backlog;
pub(crate) mod greeting;
pub(crate) mod master;
pub(crate) mod piece;
pub(crate) mod record_start;
pub(crate) mod slave;
pub(crate) mod truncate;

use crate::access::Access;
use crate::control::Control;
use crate::delivery::light_queues::LightQueues;
use crate::delivery::lite::Lite;
use crate::replication::Replication;
use crate::replication::election::Election;
use crate::replication::repair::Repair;
use crate::replication::state::state_log::StateLog;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;

/// Sends or receives the commit log. Runs on the replication shard.
pub(crate) struct LogCopy {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<LogCopy>,
    access: &'static Access,
    control: Remote<Control>,
    light_queues: &'static LightQueues,
    lite: &'static Lite,
    replication: Remote<Replication>,
    election: &'static Election,
    repair: &'static Repair,
    state_log: &'static StateLog,
}

impl LogCopy {
    #[expect(clippy::too_many_arguments, reason = "it names each service that it uses")]
    pub(crate) fn new(
        shards: Sharded<LogCopy>,
        access: &'static Access,
        control: Remote<Control>,
        light_queues: &'static LightQueues,
        lite: &'static Lite,
        replication: Remote<Replication>,
        election: &'static Election,
        repair: &'static Repair,
        state_log: &'static StateLog,
    ) -> Self {
        LogCopy {
            shard: shards.shard().clone(),
            shards,
            access,
            control,
            light_queues,
            lite,
            replication,
            election,
            repair,
            state_log,
        }
    }
}
