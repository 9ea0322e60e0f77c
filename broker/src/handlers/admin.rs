//! Broker administration requests: runtime information, cleanup, delay offsets and replication status.

use crate::control::making;
use crate::delivery::delay;
use crate::delivery::escape;
use crate::delivery::timer;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::handlers::security_findings;
use crate::handlers::stats;
use crate::handlers::stats::traffic_history::TrafficHistory;
use crate::replication::Replication;
use crate::replication::acting::hand_over;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use tracing::info;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::machine;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::traffic::Totals;
use uringmq_broker_shard::{Shard, stages};
use uringmq_proto::body::on_call::{self, IS_NODE};
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::body::topic::DEDUP_WINDOW_S_MAX;
use uringmq_proto::command::{Response, VERSION};
use uringmq_proto::fastjson;
use uringmq_proto::ha::SLAVE_IDS_FIELD;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::ResetMasterFlushOffset;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::Backend;
use uringmq_store::commit_log::places;
use uringmq_store::io::{Io as _, Space};

/// Apache's name for the protocol version [`VERSION`].
const VERSION_NAME: &str = "V5_5_0";
const GIB: f64 = (1u64 << 30) as f64;

/// Handles `CLEAN_EXPIRED_CONSUMEQUEUE`: drops consume queue entries below the commit log's minimum offset.
pub(crate) async fn clean_expired_queues(services: &Services, _: &Request<'_>) -> Result<Response, BrokerError> {
    let min = services.shard.marks.min();
    let trimmed = services.shard.run_on_all(move |owner| async move {
        for queue in owner.queues.all() {
            queue.cq.trim(min).await?;
        }
        Ok::<_, uringmq_store::StoreError>(())
    });
    trimmed.await.into_iter().collect::<Result<Vec<()>, _>>()?;
    Ok(Response::ok())
}

/// Handles `CLEAN_UNUSED_TOPIC` on shard 0: deletes the queue files of topics that are not in the topic table.
pub(crate) async fn clean_unused_topics(services: &Services, _: &Request<'_>) -> Result<Response, BrokerError> {
    let control = services.control.local();
    let deleting = control.deletions.begin_after_others().await;
    let gone = control.topics.borrow().unused();
    if !gone.is_empty() {
        info!(topics = ?gone, "removing queues of unknown topics");
        let table_change = None; // these topics have no configuration to remove
        let deleted_at_log_end = |_: &str| None;
        making::finish_deletion(control, deleting, &gone, table_change, deleted_at_log_end).await?;
    }
    Ok(Response::ok())
}

/// Handles `DELETE_EXPIRED_COMMITLOG`: the next retention run deletes expired segments regardless of `deleteWhen`.
pub(crate) async fn delete_expired_log(services: &Services, _: &Request<'_>) -> Result<Response, BrokerError> {
    let asked = services.shard.run_on(services.shard.writer_shard, |s| async move {
        s.writer().request_cleaning();
    });
    asked.await.ok_or_else(stopping)?;
    Ok(Response::ok())
}

/// Handles `GET_BROKER_HA_STATUS`. A master reports its slaves, and a slave reports its connection to the master.
pub(crate) async fn ha_status(services: &Services, _: &Request<'_>) -> Result<Response, BrokerError> {
    let status = |replication: &'static Replication| async move { (replication.status(), replication.slave_ids()) };
    let (body, ids) = services.replication.run(status).await.ok_or_else(stopping)?;
    let response = Response::ok().body(fastjson::to_vec(&body));
    Ok(if ids.is_empty() { response } else { response.with(SLAVE_IDS_FIELD, ids) })
}

/// Handles `RESET_MASTER_FLUSH_OFFSET`. The request is validated and has no effect.
pub(crate) fn reset_master_flush_offset(_: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    ResetMasterFlushOffset::decode(req.cmd)?;
    Ok(Response::ok().into())
}

/// Handles `GET_ALL_DELAY_OFFSET` on shard 0, returning each delay level's offset. With the UringMQ-only field
/// `handOver`, a starting master gets the delivery progress that this slave made while acting as master.
pub(crate) async fn all_delay_offsets(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    if !services.delay.is_loaded() {
        // Do not return the still empty table. A slave would copy it, and lose the delay offsets that it reached while
        // acting as master.
        return Err(BrokerError::Busy("the broker is starting: delay offsets are not loaded yet".into()));
    }
    let body = match req.cmd.ext.get(hand_over::FIELD) {
        Some(_) => hand_over::give(services.acting).await?,
        None => delay::table_text(services.delay),
    };
    Ok(Response::ok().body(body))
}

/// Handles `GET_BROKER_RUNTIME_INFO` on shard 0. The UringMQ-only field `resetStages=true` resets the per-stage latency
/// histograms after reading them.
pub(crate) async fn runtime_info(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let mut table = BTreeMap::new();
    let totals = stats::totals(services).await;
    let reset = req.cmd.ext.get("resetStages").is_some_and(|value| value == "true");
    for (name, histogram) in stages::gathered(shard, reset).await {
        put(&mut table, &format!("stageUs.{name}"), stages::format_percentiles(&histogram));
    }
    add_process(&mut table, services);
    add_memory(&mut table, shard);
    add_counts(&mut table, services, &totals);
    add_times(&mut table, &services.admin.history);
    add_log(&mut table, shard).await;
    add_disk(&mut table, shard).await;
    add_delay(&mut table, services).await;
    add_pools(&mut table, shard);
    add_timers(&mut table, services).await;
    table.extend(stats::unconsumed_expiry(services).map(|finding| ("unconsumedExpiry".to_owned(), finding)));
    Ok(Response::ok().body(fastjson::to_vec(&KvTable { table })))
}

type Table = BTreeMap<String, String>;

fn put(table: &mut Table, key: &str, value: impl ToString) {
    table.insert(key.to_owned(), value.to_string());
}

fn add_process(table: &mut Table, services: &Services) {
    let shard = &services.shard;
    let config = shard.config();
    let now_ms = shard.now_ms();
    let started_ms = match services.admin.started_ms() {
        0 => now_ms,
        ms => ms,
    };
    put(table, "brokerActive", escape::is_master_or_acting(services.escape));
    put(table, "brokerVersion", VERSION);
    put(table, "brokerVersionDesc", VERSION_NAME);
    put(table, on_call::BUILD, uringmq_monitor::build::name());
    put(table, on_call::PROCESS_CPU_US, machine::process_cpu_time().as_micros());
    put(table, "bootTimestamp", started_ms);
    put(table, "runtime", up_time(services.admin.history.uptime().as_secs()));
    put(table, "startAcceptSendRequestTimeStamp", config.accept_sends_from_ms);
    put(table, "wantedReplicas", config.wanted_replicas());
    table.extend(shard.findings.runtime_info());
    table.extend(security_findings::rows(&config.transport));
    if !config.node_keys.is_empty() {
        put(table, IS_NODE, true);
    }
    put(table, "ioBackend", Backend::current().name());
    for (index, warning) in config.io.fallbacks().enumerate() {
        put(table, &format!("ioFallback.{index}"), warning);
    }
}

/// Adds the memory limit and the usage of each memory pool other than the caches.
fn add_memory(table: &mut Table, shard: &Shard) {
    put(table, "memory.limitBytes", shard.memory.plan.limit);
    put(table, "memory.backlogLimitBytes", shard.memory.plan.backlog);
    shard.memory_used().into_iter().for_each(|(pool, bytes)| put(table, &format!("memory.{pool}Bytes"), bytes));
}

/// Formats an uptime as the Apache broker does.
fn up_time(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    format!("[ {days} days, {} hours, {} minutes, {} seconds ]", hours % 24, minutes % 60, seconds % 60)
}

fn add_counts(table: &mut Table, services: &Services, totals: &Totals) {
    let samples = services.admin.history.samples.borrow();
    let (today, yesterday) = samples.mornings;
    for (name, count) in
        [("msgPutTotal", (|t| t.put_messages) as fn(&Totals) -> u64), ("msgGetTotal", |t| t.get_messages)]
    {
        put(table, &format!("{name}YesterdayMorning"), count(&yesterday));
        put(table, &format!("{name}TodayMorning"), count(&today));
        put(table, &format!("{name}TodayNow"), count(totals));
    }
    put(table, "putMessageTimesTotal", totals.put_messages);
    put(table, "putMessageFailedTimes", totals.put_failed);
    put(table, "putMessageSizeTotal", totals.put_bytes);
    put(table, "putMessageAverageSize", format!("{:?}", totals.put_bytes as f64 / totals.put_messages.max(1) as f64));
    put(table, "putTps", samples.rates(|t| t.put_messages));
    put(table, "getFoundTps", samples.rates(|t| t.get_messages));
    put(table, "getMissTps", samples.rates(|t| t.get_missed));
    put(table, "getTotalTps", samples.rates(|t| t.get_messages + t.get_missed));
    put(table, "getTransferredTps", samples.rates(|t| t.get_messages));
    // The Apache broker does not report this key.
    put(table, "filterBitsExcluded", totals.bits_excluded);
}

fn add_times(table: &mut Table, history: &TrafficHistory) {
    /// Apache's latency buckets, each with its exclusive upper bound in ms.
    const CLASSES: [(&str, u64); 13] = [
        ("<=0ms", 1),
        ("0~10ms", 10),
        ("10~50ms", 50),
        ("50~100ms", 100),
        ("100~200ms", 200),
        ("200~500ms", 500),
        ("500ms~1s", 1000),
        ("1~2s", 2000),
        ("2~3s", 3000),
        ("3~4s", 4000),
        ("4~5s", 5000),
        ("5~10s", 10_000),
        ("10s~", u64::MAX),
    ];
    let times = history.send_times();
    let mut counts = [0; CLASSES.len()];
    for step in times.iter_recorded() {
        counts[CLASSES.partition_point(|class| class.1 <= step.value_iterated_to() / 1000)] += step.count_at_value();
    }
    let classes = CLASSES.iter().zip(counts).map(|((name, _), count)| format!("[{name}]:{count} "));
    put(table, "putMessageDistributeTime", String::from_iter(classes));
    for (key, quantile) in [("putLatency99", 0.99), ("putLatency999", 0.999)] {
        put(table, key, format!("{:.2}", times.value_at_quantile(quantile) as f64 / 1000.0));
    }
    put(table, "putMessageEntireTimeMax", history.longest_send.get().as_millis());
    put(table, "getMessageEntireTimeMax", history.longest_read.get().as_millis());
    // UringMQ has no page cache lock or dispatch buffer, but Apache's tools fail without these keys.
    put(table, "pageCacheLockTimeMills", 0);
    put(table, "dispatchMaxBuffer", 0);
}

async fn add_log(table: &mut Table, shard: &Shard) {
    let min = shard.marks.min();
    let max = shard.marks.readable();
    put(table, "commitLogMinOffset", min);
    put(table, "commitLogMaxOffset", max);
    put(table, "storeBytesRead", uringmq_base::store_reads::total_bytes());
    // Shows `doctor` that this broker checks for resends.
    put(table, "dedupWindowMaxSeconds", DEDUP_WINDOW_S_MAX);
    put(table, "dispatchBehindBytes", max.0.saturating_sub(shard.dispatch.at().0));
    let unsynced = shard.marks.written.load(Ordering::Acquire).saturating_sub(shard.marks.durable().0);
    put(table, "remainHowManyDataToFlush", format!("{unsynced} B"));
    put(table, "remainTransientStoreBufferNumbs", i32::MAX);
    put(table, "earliestMessageTimeStamp", stats::report::earliest_ms(shard).await.unwrap_or(-1));
}

async fn add_disk(table: &mut Table, shard: &Shard) {
    let config = shard.config();
    let used = |space: Space| space.total_bytes.saturating_sub(space.free_bytes) as f64;
    let ratio =
        |space: Option<Space>| format!("{:?}", space.map_or(-1.0, |it| used(it) / it.total_bytes.max(1) as f64));
    let dirs = config.log_dirs();
    let mut writable = Vec::new();
    for (dir, space) in dirs.all().iter().zip(places::spaces(&shard.io, &dirs).await) {
        let space = space.ok();
        put(table, &format!("commitLogDiskRatio_{}", dir.display()), ratio(space));
        if dirs.writable().contains(dir) {
            writable.extend(space);
        }
    }
    let deciding = config.retention_policy().roomiest(writable);
    put(table, "commitLogDiskRatio", ratio(deciding));
    if let Some(space) = deciding {
        let (total, free) = (space.total_bytes as f64 / GIB, space.free_bytes as f64 / GIB);
        put(table, "commitLogDirCapacity", format!("Total : {total:.1} GiB, Free : {free:.1} GiB."));
    }
    put(table, "consumeQueueDiskRatio", ratio(shard.io.space(&config.store_root).await.ok()));
    let hours = shard.marks.disk_hours_left.load(Ordering::Relaxed);
    put(table, "diskFullInHours", i64::try_from(hours).unwrap_or(-1));
    put(table, "diskRefusesWrites", shard.marks.disk_full.load(Ordering::Relaxed) != 0);
}

async fn add_delay(table: &mut Table, services: &Services) {
    let shard = &services.shard;
    let Some(topic) = shard.topic(names::SCHEDULE_TOPIC) else { return };
    for (level, offset) in services.delay.progress() {
        let key = QueueKey { topic: topic.id, queue: level - 1 };
        let max = shard.run_on(shard.owner(key), move |owner| async move { bounds(&owner, key).1 }).await;
        put(table, &format!("scheduleMessageOffset_{level}"), format!("{offset},{}", max.unwrap_or(0)));
    }
}

/// Adds Apache's thread pool statistics. UringMQ has no such pools, so it reports empty queues with the configured
/// capacities.
fn add_pools(table: &mut Table, shard: &Shard) {
    let config = shard.config();
    let cpus = shard.shards as usize; // Apache's default pool sizes depend on the core count
    for pool in ["send", "pull", "litePull", "query", "ack"] {
        put(table, &format!("{pool}ThreadPoolQueueSize"), 0);
        put(table, &format!("{pool}ThreadPoolQueueHeadWaitTimeMills"), 0);
        let capacity = config.get(&format!("{pool}ThreadPoolQueueCapacity"), cpus).unwrap_or_default();
        put(table, &format!("{pool}ThreadPoolQueueCapacity"), capacity);
    }
    put(table, "EndTransactionQueueSize", 0);
    let capacity = config.get("endTransactionPoolQueueCapacity", cpus).unwrap_or_default();
    put(table, "EndTransactionThreadPoolQueueCapacity", capacity);
}

async fn add_timers(table: &mut Table, services: &Services) {
    let timers = services.timers;
    put(table, "timerReadBehind", timers.read_behind_s(services.shard.now_ms()));
    put(table, "timerOffsetBehind", timer::behind(services.timers).await);
    put(table, "timerCongestNum", timers.waiting());
    let rates = timers.rates();
    put(table, "timerEnqueueTps", format!("{:?}", rates.enqueued));
    put(table, "timerDequeueTps", format!("{:?}", rates.delivered));
    // The Apache broker does not report these keys.
    put(table, "timerSkipped", timers.skipped());
    put(table, "timerStartWalked", timers.walked());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn up_time_is_written_as_in_java() {
        assert_eq!(up_time(0), "[ 0 days, 0 hours, 0 minutes, 0 seconds ]");
        assert_eq!(up_time(2 * 86_400 + 3 * 3600 + 4 * 60 + 5), "[ 2 days, 3 hours, 4 minutes, 5 seconds ]");
    }
}
