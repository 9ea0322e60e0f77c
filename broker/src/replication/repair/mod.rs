//! Restores what a replica's disk has lost or damaged, from the other replicas.
pub(crate) mod compacted;
pub(crate) mod derived;
pub(crate) mod healing;
pub(crate) mod kept;
pub(crate) mod log_reads;
pub(crate) mod outdated;
pub(crate) mod scrub_schedule;
pub(crate) mod undeleted;
pub(crate) mod users;
pub(crate) mod whole_log;

use crate::access::Access;
use crate::control::Control;
use crate::delivery::timer::Timers;
use crate::replication::Replication;
use crate::replication::election::controller::Replicas;
use healing::Healing;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use whole_log::WholeLog;

/// Finds and repairs damage. Its state is used on shard 0.
pub(crate) struct Repair {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Repair>,
    access: &'static Access,
    control: Remote<Control>,
    timers: &'static Timers,
    replication: Remote<Replication>,
    replicas: Option<Replicas>,
    healing: Healing,
    whole_log: WholeLog,
}

impl Repair {
    pub(crate) fn new(
        shards: Sharded<Repair>,
        access: &'static Access,
        control: Remote<Control>,
        timers: &'static Timers,
        replication: Remote<Replication>,
        replicas: Option<Replicas>,
    ) -> Self {
        Repair {
            shard: shards.shard().clone(),
            shards,
            access,
            control,
            timers,
            replication,
            replicas,
            healing: Default::default(),
            whole_log: Default::default(),
        }
    }

    pub(crate) fn healing(&self) -> &Healing {
        self.shard.assert_shard_zero();
        &self.healing
    }

    pub(crate) fn whole_log(&self) -> &WholeLog {
        self.shard.assert_shard_zero();
        &self.whole_log
    }
}
