//! `GET_BROKER_REPORT` (UringMQ only): returns in one response the data that the console and `uringmq admin` show about
//! this broker.
//!
//! The shards copy their rows into a [`Survey`] (`survey.rs`). Joining those into a report costs more as the tables
//! grow, so another thread does that. A user without rights on the cluster gets only a part (`visible.rs`).
use super::visible::{Sums, Visible};
use super::{broker_addr, members, survey};
use crate::handlers::Services;
use crate::handlers::request::Request;
use crate::replication::Replication;
use crate::replication::election::controller::Replicas;
use hdrhistogram::{Counter, Histogram};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::sync::atomic::Ordering;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::machine;
use uringmq_broker_shard::base::off_shard::run_off_shard_with;
use uringmq_broker_shard::traffic::Series;
use uringmq_broker_shard::{Shard, stages};
use uringmq_config::settings::ConfigValue;
use uringmq_config::settings::listed::Settings;
use uringmq_monitor::metrics::Metrics;
use uringmq_monitor::report::{Core, Disk, Latency, Node, RESTRICTED, Scope};
use uringmq_monitor::survey::Survey;
use uringmq_monitor::{conflicts, priority};
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::GetBrokerReport;
use uringmq_proto::record;
use uringmq_store::commit_log::places;
use uringmq_store::io::Io as _;

/// The memory reserved for a report response.
const RESPONSE_BYTES: usize = 4 << 20;

/// Handles `GET_BROKER_REPORT` on shard 0.
pub(crate) async fn report(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = GetBrokerReport::decode(req.cmd)?;
    let scope = match (h.consumer_group, h.topic) {
        _ if h.node_only => Scope::Node,
        (Some(group), _) => Scope::Group(group.to_owned()),
        (None, Some(topic)) => Scope::Topic(topic.to_owned()),
        (None, None) => Scope::All,
    };
    let sender = req.sender();
    let sees_all = sender.check(services.access, |judge| judge.inspection()).is_ok();
    let _reserved = services.shard.reserve_response(req.origin, RESPONSE_BYTES).await?;
    let _turn = services.admin.history.surveying.take().await;
    let mut survey = gather(services, &scope, None).await;
    if scope == Scope::Node {
        add_details(services, &mut survey.report.node).await;
    }
    let rows = survey.rows();
    let mut conflicts = members::conflicts(services, &scope).await;
    let visible = if sees_all { None } else { Some(Visible::in_survey(services, &sender, &survey).await) };
    if let Some(visible) = &visible {
        conflicts = conflicts.into_iter().filter_map(|conflict| visible.conflict(conflict)).collect();
    }
    let encode = move || {
        let mut report = survey.into_report(&scope);
        let is_restricted = visible.is_some_and(|visible| visible.restrict(&mut report, &scope) == Sums::MayBeTooSmall);
        (report.encode(&scope), is_restricted)
    };
    let (body, is_restricted) = run_off_shard_with(priority::lower_thread_priority, rows, encode).await;
    let conflicts = serde_json::to_string(&conflicts).expect("texts");
    Ok(Response::ok().with(conflicts::FIELD, conflicts).with(RESTRICTED, is_restricted).body(body))
}

/// Collects the data for a report from all shards. Must run on shard 0. A *scrape* is a request for the metrics, to
/// which this adds the details of backlogs.
pub(super) async fn gather(services: &Services, scope: &Scope, scrape: Option<&mut Metrics>) -> Survey {
    let shard = &services.shard;
    let history = &services.admin.history;
    let config = shard.config();
    history.collect(shard).await;
    let mut survey = survey::take(services, scope, scrape).await;
    let status = |replication: &'static Replication| async move { replication.status() };
    let mut node = Node {
        cluster: config.cluster_name.clone(),
        name: config.broker_name.clone(),
        id: config.broker_id,
        address: broker_addr(shard),
        role: config.role.show(),
        version: concat!("UringMQ ", env!("CARGO_PKG_VERSION")).to_owned(),
        start_time: services.admin.started_ms(),
        sent: history.traffic(&Series::Sent),
        delivered: history.traffic(&Series::Delivered),
        cores: shard.run_on_all(|each| async move { core(&each) }).await,
        replication: services.replication.run(status).await.unwrap_or_default(),
        unready: unready(services),
        ..Node::default()
    };
    let log_dirs = config.log_dirs();
    let mut spaces = places::spaces(&shard.io, &log_dirs).await;
    spaces.push(shard.io.space(&config.store_root).await);
    for (path, space) in log_dirs.all().iter().chain([&config.store_root]).zip(spaces) {
        let Ok(space) = space else { continue };
        let used = space.total_bytes.saturating_sub(space.free_bytes) as f64 / space.total_bytes.max(1) as f64;
        let path = path.display().to_string();
        if node.disks.iter().all(|known| known.path != path) {
            node.disks.push(Disk { path, total_bytes: space.total_bytes, used });
        }
    }
    node.now_time = Some(shard.now_ms());
    survey.report.node = node;
    survey
}

fn core(shard: &Shard) -> Core {
    let micros =
        getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |used| (used.user_time() + used.system_time()).num_microseconds());
    Core {
        cpu_seconds: micros as f64 / 1e6,
        connections: shard.conns.count(),
        is_writer: shard.id == shard.writer_shard,
    }
}

async fn add_details(services: &Services, node: &mut Node) {
    let shard = &services.shard;
    fn latency<T: Counter>(name: &str, times: &Histogram<T>, units_per_us: f64) -> Latency {
        let micros = [0.5, 0.99, 0.999, 1.0].map(|quantile| times.value_at_quantile(quantile) as f64 / units_per_us);
        Latency { name: name.to_owned(), count: times.len(), micros }
    }
    // Send times are in microseconds, and those of the stages in nanoseconds.
    node.latencies.push(latency("send", &services.admin.history.send_times(), 1.0));
    node.latencies.extend(stages::gathered(shard, false).await.iter().map(|(name, times)| latency(name, times, 1e3)));
    node.open_files_limit = machine::limit(libc::RLIMIT_NOFILE).ok().map(|limit| limit.rlim_cur);
    node.ignored_keys = shard.config().unhonoured(shard.shards.into());
}

pub(crate) const WRITES_STOPPED: &str = "the commit log's disk has failed, and writes are stopped until a restart";

/// Returns the reason why the broker is not ready for clients, or `None` if it is ready. Must run on shard 0.
pub(crate) fn unready(services: &Services) -> Option<String> {
    let shard = &services.shard;
    let why = match services.control.local().registration.up() {
        _ if shard.stopping.is_closed() => "the broker is stopping",
        _ if shard.on_disk.watch.has_failed() => WRITES_STOPPED,
        (0, 1..) => "no NameServer has taken the broker's registration",
        _ if shard.is_slave() && !shard.master_is_there() => "the slave is not connected to its master",
        _ if is_catching_up(services) => "the slave is not in the SyncStateSet, or is still catching up",
        _ if services.replicas.as_ref().is_some_and(Replicas::is_taking_over) => "the master has not taken over yet",
        _ if !shard.holds_lease() => "the master's lease has ended",
        _ if services.replicas.as_ref().is_some_and(Replicas::is_isolated) => "the broker cannot reach its group",
        _ if shard.on_disk.watch.is_stalled(shard.config().disk_stall_timeout_ms) => {
            "the commit log's disk has stalled"
        }
        _ => return None,
    };
    Some(why.to_owned())
}

/// Whether this slave is not yet in sync, in controller mode. An `asyncLearner` is exempt, because it never joins the
/// SyncStateSet.
fn is_catching_up(services: &Services) -> bool {
    let Some(replicas) = services.replicas.as_ref() else { return false };
    services.shard.is_slave() && !services.shard.config().learner && !replicas.is_in_sync.load(Ordering::Relaxed)
}

/// The store time of the log's first message.
pub(crate) async fn earliest_ms(shard: &Shard) -> Option<i64> {
    let mut first = Vec::new();
    shard.read_record(shard.marks.min(), 0, &mut first).await.ok()?;
    record::store_timestamp_ms(&first)
}
