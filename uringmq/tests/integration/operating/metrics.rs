//! Tests `/metrics`, `/healthz` and `/readyz` of the broker, the NameServer and the controller.
use crate::common::group::Group;
use crate::common::halves::{COMMIT, ROLLBACK, end, send_half};
use crate::common::http::{Http, PROM};
use crate::common::{Node, Pair, Server, test_dir};
use uringmq_kit::{Pop, Pull, eventually, free_port, now_ms};
use uringmq_monitor::metrics::names;
use uringmq_proto::codes::response;

#[test]
fn the_metrics_equal_the_load() {
    let server = Server::start("metrics-load", "shards=3\nmetricsLabel=zone:east");
    let (http, mut clients) = (Http::of(&server), [server.client(), server.client(), server.client()]);
    clients[0].create_topic("T", 3);
    (0..).zip(&mut clients).for_each(|(queue, client)| client.send_many("T", queue, "", 10 + queue as usize));
    let client = &mut clients[0];
    let messages = [0, 1, 2].map(|queue| client.pull_all("T", queue, 0, 10 + queue as usize));
    let stored_bytes = Some(messages.iter().flatten().map(|message| message.record_bytes as f64).sum());
    let log_end_before = client.log_range().end;
    let storage_size = http.metric("rocketmq_storage_size", &[]).unwrap() as u64;
    assert!((log_end_before..=client.log_range().end).contains(&storage_size), "{storage_size}");
    assert_eq!(client.pull(&Pull { group: "g", count: 7, ..Pull::at("T", 0, 0) }).messages.len(), 7);
    client.subscribe("g", "T");
    client.commit("g", "T", 0, 4);
    client.commit("g", "T", 1, 11);
    client.pop_all(&Pop::of("T", "popping"), 33);
    client.dead_letter(&messages[0][0], "g");
    let (topic, of_g) =
        ([("topic", "T"), ("zone", "east"), ("node_type", "broker")], [("topic", "T"), ("consumer_group", "g")]);
    for (name, labels, expected) in [
        ("rocketmq_messages_in_total", &topic[..], Some(33.0)),
        ("rocketmq_throughput_in_total", &topic, stored_bytes),
        ("rocketmq_message_size_count", &[], Some(33.0)),
        ("rocketmq_rpc_latency_count", &[("request_code", "send_message")], Some(33.0)),
        ("rocketmq_messages_out_total", &of_g, Some(7.0)),
        ("rocketmq_messages_out_total", &[("consumer_group", "popping")], Some(33.0)),
        ("rocketmq_throughput_out_total", &[("consumer_group", "test-group")], stored_bytes),
        ("rocketmq_consumer_lag_messages", &of_g, Some(18.0)),
        ("rocketmq_consumer_lag_messages", &[("consumer_group", "popping")], Some(33.0)),
        ("rocketmq_consumer_lag_messages", &[("consumer_group", "test-group")], None),
        ("rocketmq_consumer_inflight_messages", &of_g, Some(3.0)),
        ("rocketmq_consumer_ready_messages", &of_g, Some(15.0)),
        ("uringmq_consumer_queue_lag_messages", &[("consumer_group", "g"), ("queue_id", "2")], Some(12.0)),
        ("uringmq_consumer_queue_lag_messages", &[("consumer_group", "g"), ("queue_id", "1")], None),
        ("uringmq_send_back_messages_total", &of_g, Some(1.0)),
        ("rocketmq_send_to_dlq_messages_total", &[("consumer_group", "g")], Some(1.0)),
        ("uringmq_namesrv_brokers", &[("node_type", "namesrv")], Some(1.0)),
        ("uringmq_ready", &[], Some(2.0)),
    ] {
        assert_eq!(http.metric(name, labels), expected, "{name} {labels:?}");
    }
    // The checks that a scrape starts have a connection of their own.
    assert!(eventually(|| http.metric("uringmq_core_connections", &[]) == Some(3.0)));
    let (before_ms, age_ms) = (now_ms(), http.metric("rocketmq_consumer_lag_latency", &of_g).unwrap() as i64);
    assert!((before_ms..=now_ms()).contains(&(messages[0][4].store_timestamp_ms + age_ms)));
    assert!(http.metric("uringmq_core_cpu_seconds_total", &[]) > Some(0.0));
    assert!(http.metric("uringmq_stage_duration_seconds_count", &[("stage", "4-write")]) > Some(0.0));
}

#[test]
fn metrics_have_their_names_with_and_without_a_unit() {
    let server = Server::start("metrics-units", "");
    let mut client = server.client();
    client.sent("T", 0, "", b"x");
    client.pop_all(&Pop::of("T", "g"), 1);
    let text = Http::of(&server).get("/metrics").1;
    let samples = |name: &str, factor: f64| {
        let prefix = format!("rocketmq_{name}{{");
        let lines = text.lines().filter_map(|line| line.strip_prefix(&prefix)?.rsplit_once(' '));
        Vec::from_iter(lines.map(|(labels, value)| (labels, value.parse::<f64>().unwrap() * factor)))
    };
    for (plain, with_unit, factor) in [
        ("consumer_lag_latency", "consumer_lag_latency_milliseconds", 1.0),
        ("rpc_latency_bucket", "rpc_latency_milliseconds_bucket", 1.0),
        ("storage_message_reserve_time", "storage_message_reserve_time_milliseconds", 1.0),
        ("timer_dequeue_latency", "timer_dequeue_latency_milliseconds", 1e3),
        ("storage_size", "storage_size_bytes", 1.0),
    ] {
        assert!(!samples(plain, factor).is_empty(), "{plain}");
        assert_eq!(samples(with_unit, 1.0), samples(plain, factor), "{with_unit}");
    }
}

#[test]
fn a_transaction_counts_for_its_topic_when_it_ends() {
    let server = Server::start("metrics-halves", "shards=2");
    let (http, mut client) = (Http::of(&server), server.client());
    client.create_topic("T", 1);
    client.send_many("T", 0, "", 1);
    let halves = ["a", "b", "c"].map(|key| send_half(&mut client, "T", 0, "producers", key, &[]));
    let counts = || {
        ["messages_in", "commit_messages", "rollback_messages"]
            .map(|name| http.metric(&format!("rocketmq_{name}_total"), &[("topic", "T")]).unwrap_or(0.0))
    };
    assert_eq!(counts(), [1.0, 0.0, 0.0]);
    halves.iter().zip([COMMIT, ROLLBACK, COMMIT]).for_each(|(half, how)| end(&mut client, "producers", half, how));
    assert!(eventually(|| counts() == [3.0, 2.0, 1.0]), "{:?}", counts());
}

#[test]
fn the_limit_keeps_the_busiest_topics() {
    let server = Server::start("metrics-limit", "metricsOtelCardinalityLimit=2");
    let (http, mut client) = (Http::of(&server), server.client());
    for (topic, count) in [("A", 10), ("B", 30), ("C", 20)] {
        client.create_topic(topic, 1);
        client.send_many(topic, 0, "", count);
    }
    assert_eq!(
        ["A", "B", "C"].map(|topic| http.metric("rocketmq_messages_in_total", &[("topic", topic)])),
        [None, Some(30.0), Some(20.0)]
    );
    assert!(http.metric("uringmq_dropped_series", &[]) > Some(0.0));
}

#[test]
fn a_slave_is_ready_only_with_its_master_and_alive_without() {
    let mut pair = Pair::new("metrics-pair", PROM, "replicateState=false");
    pair.slave.start();
    let slave = Http::of(&pair.slave);
    assert_eq!([slave.get("/healthz").0, slave.get("/readyz").0], [200, 503]);
    assert!(eventually(|| slave.get("/readyz").1.contains("not connected to its master")));
    assert_eq!(slave.metric("uringmq_replication_following", &[]), Some(0.0));
    pair.master.start();
    let master = Http::of(&pair.master);
    assert!(eventually(|| slave.get("/readyz") == (200, "ok\n".to_owned())
        && master.metric("uringmq_replication_slaves", &[]) == Some(1.0)));
    pair.slave.signal("STOP");
    pair.master.client().sent("T", 0, "", b"x");
    assert_eq!(master.metric("uringmq_replication_lag_bytes", &[]), master.metric("rocketmq_storage_size", &[]));
    pair.slave.signal("CONT");
    assert!(eventually(|| master.metric("uringmq_replication_lag_bytes", &[]) == Some(0.0)));
}

#[test]
fn a_broker_that_waits_for_its_role_is_alive_and_not_ready() {
    let settings = format!("{PROM}enableControllerMode=true\ncontrollerAddr=127.0.0.1:{}", free_port());
    let mut broker = Node::broker(test_dir("metrics-waiting"), &settings);
    broker.launch();
    let http = Http::of(&broker);
    assert_eq!((http.get("/healthz").0, http.get("/readyz")), (200, (503, "the server is starting\n".to_owned())));
}

#[test]
fn name_server_and_controller_have_metrics_and_no_console() {
    let group = Group::start_with("metrics-group", 2, "", PROM);
    group.in_sync(&[1, 2]);
    let ports = Vec::from_iter(group.servers.iter().map(|server| Http::of(server)));
    let sum = |name| ports.iter().filter_map(|http| http.metric(name, &[])).sum::<f64>();
    let names = [
        "uringmq_controller_leader",
        "uringmq_controller_has_master",
        "uringmq_controller_in_sync_replicas",
        "uringmq_namesrv_brokers",
    ];
    assert!(eventually(|| names.map(sum) == [1.0, 1.0, 2.0, 2.0]), "{:?}", names.map(sum));
    for http in &ports {
        assert_eq!(["/readyz", "/", "/api/topics"].map(|path| http.get(path).0), [200, 404, 404]);
    }
}

#[test]
fn a_port_in_use_only_warns() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let server =
        Server::start("metrics-port", &format!("metricsPromExporterPort={}", taken.local_addr().unwrap().port()));
    assert!(server.log().contains("running without metrics and console"), "{}", server.log());
    server.check_healthy("a port in use");
}

/// With `UPDATE=1`, regenerates the table in `docs/reference/monitoring.md` instead of checking it.
#[test]
fn the_manual_lists_the_metrics() {
    const MARK: &str = "<!-- The rest is generated: UPDATE=1 cargo test --test integration lists_the_metrics -->\n";
    let rows = names::ALL.iter().map(|metric| {
        format!("| `{}` | {:?} | {} | {} |\n", metric.name, metric.kind, metric.labels.join(", "), metric.help)
    });
    let wanted =
        format!("\n| Name | Type | Labels | Meaning |\n| --- | --- | --- | --- |\n{}", String::from_iter(rows));
    uringmq_kit::generated::check_part("docs/reference/monitoring.md", MARK, &wanted);
}

#[test]
fn apaches_alerts_find_their_series_and_labels() {
    use crate::common::halves::{COMMIT, end, send_half};
    let (server, mut client) = Server::start("metrics-alerts", "shards=2").with_topic("T", 1);
    let halves = ["a", "b", "c"].map(|key| send_half(&mut client, "T", 0, "p", key, &[]));
    end(&mut client, "p", &halves[0], COMMIT);
    client.sent("T", 0, &uringmq_kit::props(&[("TIMER_DELAY_SEC", "3600")]), b"x");
    client.sent("T", 0, "", b"x");
    assert_ne!(client.send("T", 7, "", b"x").code, response::SUCCESS);
    let first = client.pull_all("T", 0, 0, 2).remove(0);
    client.dead_letter(&first, "g");
    let (http, of_topic) = (Http::of(&server), [("topic", "T")]);
    for (name, labels, expected) in [
        ("rocketmq_half_messages", &of_topic[..], 2.0),
        ("rocketmq_finish_message_latency_count", &of_topic, 1.0),
        ("rocketmq_timing_messages", &[("topic", "T"), ("storage_type", "local")], 1.0),
        ("rocketmq_timer_enqueue_total", &of_topic, 1.0),
        ("rocketmq_delay_message_latency_seconds_count", &of_topic, 1.0),
        ("rocketmq_message_size_count", &[("topic", "T"), ("message_type", "normal")], 1.0),
        ("rocketmq_send_to_dlq_messages_total", &[("topic", "T"), ("consumer_group", "g")], 1.0),
        ("rocketmq_send_to_dlq_messages_total", &[], 1.0),
        ("rocketmq_rpc_latency_count", &[("request_code", "send_message"), ("response_code", "success")], 5.0),
        (
            "rocketmq_rpc_latency_count",
            &[("request_code", "send_message"), ("response_code", "invalid_parameter")],
            1.0,
        ),
        ("rocketmq_processor_watermark", &[("processor", "send")], 0.0),
    ] {
        let found = eventually(|| http.metric(name, labels) == Some(expected));
        assert!(found, "{name} {labels:?}: {:?}", http.metric(name, labels));
    }
    client.delete_topic("T");
    assert!(eventually(|| !http.get("/metrics").1.contains(r#"topic="T""#)));
}
