//! What only a master does, and what only a slave does. A role lasts for one start, so these tasks never ask for it.
//! The methods are in the order of the start's phases, and run on shard 0.
use super::{ShardContext, new_role};
use crate::control::floors;
use crate::delivery::dedup;
use crate::delivery::delay;
use crate::delivery::escape;
use crate::delivery::pop;
use crate::delivery::timer;
use crate::delivery::transaction;
use crate::handlers::Services;
use crate::handlers::{static_topic, stats, undelete};
use crate::replication::acting::pre_online;
use crate::replication::acting::{self, hand_over};
use crate::replication::election::own_writes;
use crate::replication::election::sync_set;
use crate::replication::log_copy::LogCopy;
use crate::replication::log_copy::slave;
use crate::replication::repair::healing;
use crate::replication::repair::whole_log;
use crate::replication::state::state_log;
use crate::replication::state::tables;
use uringmq_broker_shard::backlog;
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Master,
    Slave,
}

impl Role {
    /// Before the tables are published: an elected master begins its epoch.
    pub(super) async fn begin(self, services: &Services, parts: &ShardContext) {
        if let (Role::Master, Some((replicas, _))) = (self, &parts.replicas) {
            services.control.local().topics.begin_epoch(replicas.view_at_start.epoch);
            own_writes::forget(&services.shard.io, &parts.store.root).await;
        }
    }

    /// After the replay of the state log, which was last written at `logged_ms` if changes may have been lost: a master
    /// finds what its consumers and producers were in the middle of. Both roles first correct the floors of the queues.
    pub(super) async fn recover(
        self,
        services: &Services,
        parts: &ShardContext,
        logged_ms: Option<i64>,
    ) -> Result<(), StoreError> {
        floors::reconcile(services.control.local()).await?;
        if self == Role::Slave {
            return Ok(());
        }
        // Consumer offsets must pass the messages that were popped after the offsets were last recorded.
        match logged_ms {
            Some(logged_ms) => pop::recover::restore_since(&services.shard, logged_ms).await?,
            None if !parts.opened.clean => pop::recover::restore(services.pop).await?,
            None => {}
        }
        transaction::load(services.transactions).await
    }

    /// Before a client's first change: a master takes its slaves' offsets, begins its state log, and loads the table of
    /// recent sends. It needs a writer that knows the queues' ends.
    pub(super) async fn prepare(self, services: &Services) -> Result<(), StoreError> {
        if self == Role::Master {
            pre_online::meet_replicas(services.acting).await?;
            state_log::begin(services.state_log).await?;
            dedup::start(services.copies).await;
        }
        Ok(())
    }

    /// After the registration: a master delivers waiting messages, and a slave follows it. Both first learn what slaves
    /// have delivered in the master's place.
    pub(super) async fn deliver(self, services: &Services, parts: &ShardContext) -> Result<(), StoreError> {
        let levels = hand_over::take(services.acting).await?;
        match self {
            Role::Master => {
                transaction::start_checks(services.transactions);
                let delays = delay::load(services.delay, &levels).await?;
                delay::start(services.delay, &delays);
                timer::start(services.timers, parts.opened.end).await?;
                pop::revive::start(services.pop).await;
            }
            Role::Slave => {
                let may_act = escape::may_act(&services.shard);
                let delays = delay::load(services.delay, &levels).await?;
                if may_act {
                    delay::start(services.delay, &delays);
                }
                let copy_log =
                    |log_copy: &'static LogCopy| async move { drop(spawn_local(slave::follow(log_copy)).detach()) };
                services.log_copy.shards.run_on(services.shard.ha_shard, copy_log).await;
                spawn_local(tables::follow(services.table_sync)).detach();
                spawn_local(state_log::left_over_ids::release_periodically(services.state_log)).detach();
                if may_act {
                    spawn_local(acting::follow(services.acting)).detach();
                }
            }
        }
        Ok(())
    }

    /// Before expiry can remove what they need: a master finishes interrupted undeletes, and moves of static topics.
    pub(super) fn finish_interrupted(self, services: &'static Services) {
        if self == Role::Master {
            spawn_local(undelete::resume(services)).detach();
            spawn_local(static_topic::watch_moves(services)).detach();
        }
    }

    /// After expiry, the tier and the repairs have started: the role's own background tasks.
    pub(super) fn maintain(self, services: &'static Services) {
        match self {
            Role::Master => {
                spawn_local(pop::handover::run(services.pop)).detach();
                spawn_local(backlog::keep(services.shard.clone())).detach();
                let count = async move |rises| stats::count_dropped(services, rises).await;
                spawn_local(services.limits.run(count)).detach();
                spawn_local(stats::expiring::watch(services)).detach();
                spawn_local(stats::old_dead_letters::watch(services)).detach();
                if services.replicas.is_none() {
                    spawn_local(whole_log::rivals::watch(services.repair)).detach();
                }
            }
            Role::Slave => {
                spawn_local(healing::copies::announce_periodically(services.repair)).detach();
            }
        }
    }

    /// Last: an elected master stops holding its clients' requests.
    pub(super) fn serve(self, services: &'static Services) {
        if let (Role::Master, Some(replicas)) = (self, &services.replicas) {
            new_role::begin_serving(services, replicas);
        }
    }

    /// On the replication shard, in controller mode: the tasks that follow the SyncStateSet, which a master also keeps.
    pub(super) fn watch_group(self, services: &Services) {
        spawn_local(sync_set::watch(services.election)).detach();
        spawn_local(sync_set::refresh_periodically(services.election)).detach();
        if self == Role::Master {
            spawn_local(sync_set::check(services.election)).detach();
        }
    }
}
