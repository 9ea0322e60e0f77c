//! Builds a shard's services, each from those that it uses. A service can name only those that are built before it.
use super::ShardContext;
use super::duties::Role;
use crate::access::Access;
use crate::control::Control;
use crate::delivery::append::Copies;
use crate::delivery::delay::Delay;
use crate::delivery::delivered::Delivered;
use crate::delivery::escape::Escape;
use crate::delivery::light_queues::LightQueues;
use crate::delivery::limits::Limits;
use crate::delivery::lite::Lite;
use crate::delivery::pop::Pop;
use crate::delivery::timer::Timers;
use crate::delivery::transaction::Transactions;
use crate::handlers::Services;
use crate::handlers::forwarding::{Forwarding, Mode};
use crate::handlers::stats::AdminState;
use crate::replication::Replication;
use crate::replication::acting::Acting;
use crate::replication::election::Election;
use crate::replication::election::state::ControllerModeState;
use crate::replication::log_copy::LogCopy;
use crate::replication::repair::Repair;
use crate::replication::state::TableSync;
use crate::replication::state::state_log::StateLog;
use crate::server::intake;
use crate::tiering::Tiering;
use std::rc::Rc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Instances;
use uringmq_store::StoreError;

/// The instances of the services that get jobs from other threads. All shards share it.
#[derive(Clone, Copy)]
pub(super) struct Directory {
    access: Instances<Access>,
    control: Instances<Control>,
    light_queues: Instances<LightQueues>,
    escape: Instances<Escape>,
    copies: Instances<Copies>,
    transactions: Instances<Transactions>,
    timers: Instances<Timers>,
    delay: Instances<Delay>,
    pop: Instances<Pop>,
    lite: Instances<Lite>,
    replication: Instances<Replication>,
    election: Instances<Election>,
    repair: Instances<Repair>,
    state_log: Instances<StateLog>,
    log_copy: Instances<LogCopy>,
    tiering: Instances<Tiering>,
    services: Instances<Services>,
}

impl Directory {
    pub(super) fn new(shards: u16) -> Self {
        Directory {
            access: Instances::new(shards),
            control: Instances::new(shards),
            light_queues: Instances::new(shards),
            escape: Instances::new(shards),
            copies: Instances::new(shards),
            transactions: Instances::new(shards),
            timers: Instances::new(shards),
            delay: Instances::new(shards),
            pop: Instances::new(shards),
            lite: Instances::new(shards),
            replication: Instances::new(shards),
            election: Instances::new(shards),
            repair: Instances::new(shards),
            state_log: Instances::new(shards),
            log_copy: Instances::new(shards),
            tiering: Instances::new(shards),
            services: Instances::new(shards),
        }
    }
}

pub(super) async fn build(shard: &Rc<Shard>, parts: &ShardContext) -> Result<&'static Services, StoreError> {
    let all = parts.directory;
    let replicas = parts.replicas.as_ref().map(|(replicas, _)| replicas.clone());

    let access = all.access.build(shard, |shards| Access::new(shards, parts.users.clone()));
    let control = all.control.at(0, shard);
    if shard.id == 0 {
        all.control.add(shard, Control::load(control.clone(), access, &parts.opened.queues).await?);
    }

    let light_queues = all.light_queues.build(shard, |shards| LightQueues::new(shards, control.clone()));
    let escape = all.escape.build(shard, |shards| Escape::new(shards, control.clone()));
    let copies = all.copies.build(shard, |shards| Copies::new(shards, control.clone(), light_queues));
    let delivered = leak(Delivered::new(shard.clone()));
    let transactions = all
        .transactions
        .build(shard, |shards| Transactions::new(shards, access, control.clone(), escape, copies, delivered));
    let timers = all.timers.build(shard, |shards| Timers::new(shards, control.clone(), escape, copies, delivered));
    let delay = all.delay.build(shard, |shards| Delay::new(shards, control.clone(), escape, copies, delivered, timers));
    let pop = all.pop.build(shard, |shards| Pop::new(shards, control.clone(), escape, copies, timers));
    let lite = all.lite.build(shard, |shards| Lite::new(shards, control.clone(), light_queues, pop));
    let limits = leak(Limits::new(shard.clone(), control.clone(), pop));

    let replication = all.replication.at(parts.ha_shard, shard);
    if shard.id == parts.ha_shard {
        let switch = parts.replicas.clone().map(|(replicas, epochs)| ControllerModeState::new(replicas, epochs));
        all.replication.add(shard, Replication::new(shard.clone(), parts.stop.clone(), switch));
    }
    let election = all
        .election
        .build(shard, |shards| Election::new(shards, control.clone(), replication.clone(), replicas.clone()));
    let repair = all.repair.build(shard, |shards| {
        Repair::new(shards, access, control.clone(), timers, replication.clone(), replicas.clone())
    });
    let state_log = all.state_log.build(shard, |shards| {
        StateLog::new(
            shards,
            control.clone(),
            copies,
            delivered,
            transactions,
            timers,
            delay,
            pop,
            lite,
            election,
            repair,
        )
    });
    let table_sync = leak(TableSync::new(
        shard.clone(),
        control.clone(),
        timers,
        delay,
        lite,
        election,
        repair,
        state_log,
        replicas.clone(),
    ));
    let log_copy = all.log_copy.build(shard, |shards| {
        LogCopy::new(
            shards,
            access,
            control.clone(),
            light_queues,
            lite,
            replication.clone(),
            election,
            repair,
            state_log,
        )
    });
    let acting = leak(Acting::new(shard.clone(), control.clone(), escape, transactions, timers, delay, pop, repair));
    let tiering = all.tiering.build(shard, |shards| {
        Tiering::new(shards, control.clone(), timers, delay, pop, replication.clone(), replicas.clone())
    });

    let mode = match parts.role() {
        Role::Master => Mode::Hold,
        Role::Slave => Mode::Forward,
    };
    Ok(all.services.build(shard, |shards| Services {
        shard: shard.clone(),
        shards,
        access,
        control,
        light_queues,
        escape,
        copies,
        transactions,
        timers,
        delay,
        pop,
        lite,
        limits,
        replication,
        election,
        repair,
        state_log,
        table_sync,
        log_copy,
        acting,
        tiering,
        replicas,
        admin: AdminState::default(),
        forwarding: Forwarding::new(mode, parts.pools.conns(), intake::take_held),
    }))
}

/// A service lives as long as the process, so tasks can hold a plain reference to it.
fn leak<T>(service: T) -> &'static T {
    Box::leak(Box::new(service))
}
