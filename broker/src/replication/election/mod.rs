//! Controller mode: the broker's role and epochs, and which replicas may be elected.
pub mod controller;
mod copy_tickets;
pub(crate) mod epoch_file;
pub(crate) mod last_copies;
pub(crate) mod node_members;
pub(crate) mod own_writes;
pub(crate) mod probe;
pub(crate) mod qualify;
pub(crate) mod replica_state;
pub(crate) mod state;
pub(crate) mod sync_set;

use crate::control::Control;
use crate::replication::Replication;
use crate::replication::election::controller::Replicas;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;

/// Keeps the epochs and the SyncStateSet, and qualifies a slave to join it. Every shard has an instance.
pub(crate) struct Election {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Election>,
    control: Remote<Control>,
    replication: Remote<Replication>,
    replicas: Option<Replicas>,
}

impl Election {
    pub(crate) fn new(
        shards: Sharded<Election>,
        control: Remote<Control>,
        replication: Remote<Replication>,
        replicas: Option<Replicas>,
    ) -> Self {
        Election { shard: shards.shard().clone(), shards, control, replication, replicas }
    }
}
