//! Serves the HTTP server's health and metrics queries on shard 0. The HTTP thread combines the shards' data and
//! encodes it.
use super::{broker_addr, members, report, waiting_metrics};
use crate::control::registration::discovery;
use crate::delivery::{carry, dedup, transaction};
use crate::handlers::Services;
use hashbrown::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::traffic::RequestOutcome;
use uringmq_broker_shard::writer::next_offsets;
use uringmq_broker_shard::{Shard, stages};
use uringmq_config::settings::ConfigValue;
use uringmq_monitor::metrics::{Buckets, Metrics, names as m};
use uringmq_monitor::report::Scope;
use uringmq_monitor::watch::{Broker, Question, ServerStatus};
use uringmq_proto::body::route::BrokerData;
use uringmq_proto::codes::{request, request_name, response, response_name};
use uringmq_proto::command::language_name;
use uringmq_runtime::{spawn_local, yield_to_io};

/// The divisors that turn microseconds into the unit of an exported histogram.
const US_PER_MS: f64 = 1e3;
const US_PER_S: f64 = 1e6;

pub(crate) async fn answer(services: &'static Services) {
    let shard = &services.shard;
    let watch = shard.config().monitor.watch.clone();
    // Linux connects the unspecified address to this host.
    watch.socket.get_or_init(|| (shard.config().listen_addr().ip(), shard.store_host.port()).into());
    loop {
        // Use one task per query, so that a health check never waits behind a scrape. The HTTP server limits
        // concurrency.
        spawn_local(answer_one(services, watch.next().await)).detach();
    }
}

async fn answer_one(services: &Services, question: Question) {
    let shard = &services.shard;
    shard.barrier().await;
    let config = shard.config();
    if shard.on_disk.watch.has_failed() {
        config.monitor.watch.halt(report::WRITES_STOPPED);
    }
    let own = BrokerData {
        broker_addrs: [(config.broker_id, broker_addr(shard))].into_iter().collect(),
        broker_name: config.broker_name.clone(),
        cluster: config.cluster_name.clone(),
        ..BrokerData::default()
    };
    let namesrv = discovery::name_servers(services.control.local()).show();
    let mut server_status = ServerStatus {
        unready: report::unready(services),
        transport: config.transport.clone(),
        broker: Some(Broker { own, namesrv, users: services.access.keeper.clone() }),
        metrics: Metrics::of_node(&config.cluster_name, "broker", &config.broker_name),
        survey: None,
    };
    if question.wants_metrics {
        let _turn = services.admin.history.surveying.take().await;
        server_status.survey = Some(report::gather(services, &Scope::All, Some(&mut server_status.metrics)).await);
        services.admin.history.by_topic.add_metrics(shard, &mut server_status.metrics).await;
        waiting_metrics::add_metrics(services, &mut server_status.metrics).await;
        add_broker_metrics(services, &mut server_status.metrics).await;
        services.admin.add_expiry_metrics(shard, &mut server_status.metrics);
        services.repair.healing().add_metrics(&mut server_status.metrics);
        shard.findings.add_metrics(&mut server_status.metrics);
        carry::add_metrics(shard, &mut server_status.metrics);
        crate::tiering::status::add_metrics(shard, &mut server_status.metrics);
        members::add_metrics(services, &mut server_status.metrics).await;
        dedup::report::add_metrics(shard, &mut server_status.metrics).await;
        crate::access::traffic::add_metrics(services.access, &mut server_status.metrics).await;
        add_table_rows(services, &mut server_status.metrics).await;
        add_histograms(services, &mut server_status.metrics).await;
        add_producers(services, &mut server_status.metrics).await;
    }
    question.answer(server_status);
}

async fn add_broker_metrics(services: &Services, out: &mut Metrics) {
    let shard = &services.shard;
    let marks = &shard.marks;
    let undispatched =
        shard.run_on_all(|each| async move { each.marks.readable().0.saturating_sub(each.dispatch.at().0) }).await;
    let failed = services.admin.history.totals().put_failed;
    let earliest_ms = report::earliest_ms(shard).await;
    let written = marks.written.load(Ordering::Acquire);
    for (metric, value) in [
        (m::TOPICS, shard.topics.borrow().by_name.len() as u64),
        (m::GROUPS, shard.groups.borrow().by_name.len() as u64),
        (m::PERMISSION, shard.config.borrow().broker_permission.into()),
        (m::SEND_FAILURES, failed),
        (m::DRAINING, shard.is_draining.get().into()),
        (m::FORWARDED, services.replicas.as_ref().map_or(0, |replicas| replicas.forwarded.load(Ordering::Relaxed))),
        (m::DISCARDED, transaction::discarded(services.transactions)),
        (m::LOG_SIZE, written.saturating_sub(marks.min().0)),
        (m::UNFLUSHED, written.saturating_sub(marks.durable().0)),
        (m::UNDISPATCHED, undispatched.into_iter().max().unwrap_or(0)),
        (
            m::RESERVE_TIME,
            earliest_ms
                .map_or(0, |first_ms| (shard.steady_ms() - shard.steady_of(first_ms, marks.min())).max(0) as u64),
        ),
        (m::DISK_FULL, marks.disk_full.load(Ordering::Relaxed)),
        (m::MEMORY_LIMIT, shard.memory.plan.limit as u64),
        (m::TAIL_CACHE, shard.tail.borrow().bytes() as u64),
        (m::BUFFERED_WRITES, (!shard.config.borrow().io.buffered.is_empty()).into()),
    ] {
        out.set(metric, value as f64);
    }
    out.add(m::IO_BACKEND, &[uringmq_runtime::Backend::current().name()], 1.0);
    shard.memory_used().into_iter().for_each(|(pool, bytes)| out.add(m::MEMORY, &[pool], bytes as f64));
    if shard.is_slave() {
        out.set(m::FOLLOWING, shard.master_is_there().into());
    } else {
        out.set(m::WANTED_REPLICAS, shard.config().wanted_replicas() as f64);
    }
}

/// Adds the sizes of the tables that grow with the names that clients use.
async fn add_table_rows(services: &Services, out: &mut Metrics) {
    let count =
        |each: Rc<Shard>| async move { (each.offsets.count(), each.offsets.group_count(), next_offsets::count(&each)) };
    let of_shards = services.shard.run_on_all(count).await;
    for (table, rows) in [
        ("topics", services.shard.topic_ids.borrow().len()),
        ("series", services.admin.history.series_count()),
        ("consumer_offsets", of_shards.iter().map(|(offsets, ..)| offsets).sum()),
        ("offset_groups", of_shards.iter().map(|(_, groups, _)| groups).sum()),
        ("next_offsets", of_shards.iter().map(|(.., queues)| queues).sum()),
    ] {
        out.add(m::TABLE_ROWS, &[table], rows as f64);
    }
}

async fn add_histograms(services: &Services, out: &mut Metrics) {
    let distributions = services.admin.history.distributions.borrow().clone();
    add_request(RequestOutcome::of_send(response::SUCCESS, false), &distributions.sends, out);
    for (outcome, times) in &distributions.others {
        add_request(*outcome, times, out);
    }
    add_updates(&distributions.others, out);
    for (source, count) in ["tail_cache", "block_cache", "page_cache", "disk"].into_iter().zip(distributions.reads) {
        out.add(m::READS, &[source], count as f64);
    }
    for (name, times) in stages::gathered(&services.shard, false).await {
        yield_to_io().await;
        let mut buckets = Buckets::STAGES;
        for step in times.iter_recorded() {
            let rounded_us = (step.value_iterated_to() + 500) / 1000;
            buckets.record(rounded_us, step.count_at_value().into());
        }
        out.add_histogram(m::STAGES, &[name], &buckets, US_PER_S);
    }
}

fn add_request(outcome: RequestOutcome, times: &Buckets, out: &mut Metrics) {
    let [request, response] = [request_name(outcome.request), response_name(outcome.response)].map(str::to_lowercase);
    let result = if outcome.is_oneway { "oneway" } else { "success" };
    out.add_histogram(m::RPC_LATENCY, &[&request, "remoting", &response, result], times, US_PER_MS);
}

/// Apache has two more metrics for the latencies of the requests that create topics and groups.
fn add_updates(requests: &[(RequestOutcome, Buckets)], out: &mut Metrics) {
    for (status, is_success) in [("success", true), ("failure", false)] {
        let times_of = |code: i32| {
            let mut sum = Buckets::REQUESTS;
            for (outcome, times) in requests {
                if outcome.request == code && (outcome.response == response::SUCCESS) == is_success {
                    sum.add(times);
                }
            }
            sum
        };
        out.add_histogram(m::TOPIC_UPDATES, &[status, "false"], &times_of(request::UPDATE_AND_CREATE_TOPIC), US_PER_MS);
        out.add_histogram(
            m::GROUP_UPDATES,
            &[status],
            &times_of(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP),
            US_PER_MS,
        );
    }
}

async fn add_producers(services: &Services, out: &mut Metrics) {
    let clients = &services.control.local().clients;
    // A connection counts once, even if it is in several producer groups.
    let mut counted = HashSet::new();
    let mut kinds = HashMap::<_, u64>::new();
    let mut name = Arc::<str>::default();
    for index in 0.. {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some(next) = clients.borrow().producer_group_after(&name) else { break };
        name = next;
        for client in
            clients.borrow().producers(&name).into_iter().flatten().filter(|client| counted.insert(client.conn))
        {
            *kinds.entry((client.language, client.version)).or_default() += 1;
        }
    }
    for ((language, version), count) in kinds {
        out.add(
            m::PRODUCERS,
            &[&language_name(language).to_lowercase(), &version.to_string(), "remoting"],
            count as f64,
        );
    }
}
