//! Compares the settings of a group's replicas. Runs on shard 0.
//!
//! Some keys, such as retention and the quorum, have one value for the whole group, so that a failover changes none of
//! them. A replica's *own* values are those of its configuration. [`members`] says when an *edit* of one becomes the
//! group's value. *Member* means any replica but a learner here, in the SyncStateSet or not.
//!
//! A master polls its members' own values, and applies the edits that count. A slave polls its master for the list of
//! members, which it needs if it is elected, and for the values that no state log brings.
mod findings;
pub(crate) mod report;

use crate::control::registration::Master;
use crate::control::settings;
use crate::replication::peers::calls::followed_master;
use crate::replication::repair::healing::copies::peers;
use crate::replication::state::TableSync;
use futures_util::future::join_all;
use report::{Report, own_member};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_base::units::HOUR_MS;
use uringmq_broker_rules::config::GROUP_KEYS;
use uringmq_broker_rules::config::group::members::{self, Member};
use uringmq_broker_rules::config::group::table::Values;
use uringmq_runtime::{spawn_local, until_tick};

const PERIOD: Duration = Duration::from_secs(2);
/// How often to look for a new master or slave, which is polled at once.
const TICK: Duration = Duration::from_millis(200);
/// A master forgets a member that has been absent for this long, so that a retired one holds no edit back for ever.
const ABSENCE_MS_MAX: i64 = 24 * HOUR_MS;

/// Puts the group's values in force, and starts polling. Call it after the replay of the state log, and before a master
/// begins to write it.
pub(crate) async fn start(table_sync: &'static TableSync) {
    let shard = &table_sync.shard;
    let config = shard.config();
    if !shard.is_slave() {
        let own = own_member(table_sync);
        settings::change(table_sync.control.local(), |stored| {
            stored.others.retain(|other| !other.is(&own) && !shard.has_address(&other.address));
            stored.table.complete(&stored.own.values(), &own.address);
            stored.table.run_with_delays(&config.delay_levels.ms, shard.marks.written.load(Ordering::Acquire));
        });
    }
    // In controller mode the role was not known when the values were read.
    settings::publish(shard, &config);
    settle(table_sync).await;
    shard.barrier().await;
    spawn_local(poll(table_sync)).detach();
}

/// Applies the edits that count on a master, saves the settings, and updates the findings.
async fn settle(table_sync: &TableSync) {
    let shard = &table_sync.shard;
    let mut waiting = Vec::new();
    if !shard.is_slave() {
        let own = own_member(table_sync);
        waiting = settings::change(table_sync.control.local(), |it| {
            members::settle(&mut it.table, &GROUP_KEYS, &own, &it.others)
        });
    }
    settings::save(shard).await;
    findings::update(shard, waiting);
}

/// This broker's replication connections. A change of them ends the pause between polls.
#[derive(PartialEq)]
struct Links {
    master: Option<Master>,
    slaves: u64,
}

async fn poll(table_sync: &TableSync) {
    let shard = &table_sync.shard;
    let links = || Links {
        master: followed_master(table_sync.control.local()),
        slaves: shard.marks.slaves.load(Ordering::Relaxed),
    };
    let mut absent_since = BTreeMap::new();
    while !shard.stopping.is_closed() {
        let polled = links();
        if !shard.is_slave() {
            let present = if polled.slaves > 0 { peers(table_sync.repair).await } else { Vec::new() };
            join_all(present.iter().map(|address| poll_member(table_sync, address))).await;
            forget_absent(table_sync, &present, &mut absent_since);
        } else if let Some(master) = &polled.master {
            poll_master(table_sync, &master.broker).await;
        }
        if shard.stopping.is_closed() {
            return;
        }
        settle(table_sync).await;
        let ended = Instant::now();
        while ended.elapsed() < PERIOD && links() == polled && !shard.stopping.is_closed() {
            shard.sleep(until_tick(TICK)).await;
        }
    }
}

async fn poll_member(table_sync: &TableSync, address: &str) {
    let report = Report::fetch(table_sync, address).await;
    settings::change(table_sync.control.local(), |stored| match report {
        Some(report) if report.is_learner => stored.others.retain(|other| !other.is(&report.member)),
        Some(report) => {
            stored.others.retain(|other| other.address != report.store_host);
            members::record(&mut stored.others, report.member);
        }
        None if stored.others.iter().any(|other| other.address == address) => {}
        None => members::record(&mut stored.others, Member { address: address.to_owned(), ..Member::default() }),
    });
}

fn forget_absent(table_sync: &TableSync, present: &[String], absent_since: &mut BTreeMap<String, i64>) {
    let now_ms = table_sync.shard.steady_ms();
    let before = std::mem::take(absent_since);
    settings::change(table_sync.control.local(), |stored| {
        for other in stored.others.iter().filter(|other| !present.contains(&other.address)) {
            absent_since.insert(other.address.clone(), before.get(&other.address).copied().unwrap_or(now_ms));
        }
        stored.others.retain(|other| absent_since.get(&other.address).is_none_or(|ms| now_ms - ms < ABSENCE_MS_MAX));
    });
}

async fn poll_master(table_sync: &TableSync, address: &str) {
    let Some(report) = Report::fetch(table_sync, address).await else { return };
    if followed_master(table_sync.control.local()).is_none_or(|master| master.broker != address) {
        return;
    }
    let own = own_member(table_sync);
    settings::change(table_sync.control.local(), |stored| {
        if let Some(table) = report.table {
            if !table_sync.shard.has_state_log.get() || table.version > stored.table.version {
                stored.table = table;
            }
            stored.others = report.others;
            stored.others.retain(|other| !other.is(&own));
        } else if let Some(values) = &report.member.values {
            // A slave of Apache's broker is usually its successor, with a file that was written for that purpose.
            let floor = if report.is_apache { stored.own.values() } else { Values::new() };
            stored.table.follow_polled(&GROUP_KEYS, values, address, &floor);
        }
        members::record(&mut stored.others, report.member);
    });
}
