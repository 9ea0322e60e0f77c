//! Tests the gRPC listener: its defaults, routes, invalid calls, metrics and the load generator.
//!
//! `mod.rs` describes the helpers from `use super::*`, such as `serve`, `ask` and `ON`.
use super::*;
use crate::common::routes::master;
use crate::common::test_dir;
use crate::common::tool::{Run, command, run};
use uringmq_kit::free_port;

#[test]
fn a_port_in_use_stops_a_broker_and_only_warns_in_standalone() {
    let taken = std::net::TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let setting = format!("grpcPort={}", taken.local_addr().unwrap().port());
    let server = Server::start("grpc-in-use", &setting);
    assert!(server.log().contains("running without gRPC: cannot listen on"), "{}", server.log());
    assert_eq!(Http::of(&server).metric("rocketmq_proxy_up", &[]), Some(0.0));
    assert_eq!(Http::of(&server).get("/readyz").0, 200);
    let mut broker = master(&test_dir("grpc-in-use-broker"), "b", &[], &setting);
    broker.launch();
    assert!(eventually(|| broker
        .log()
        .lines()
        .any(|line| line.starts_with("uringmq broker: ") && line.ends_with("(grpcPort)"))));

    for (server, wanted) in [("standalone", "\ngrpcPort=8081\n"), ("broker", "\ngrpcPort=-1\n")] {
        let printed = command(server).arg("-p").run().stdout;
        assert!(printed.contains(wanted), "{server}: {printed}");
    }
}

#[test]
fn a_route_has_the_endpoints_that_were_asked_with_and_the_topics_type() {
    let (server, grpc) = serve("grpc-route", "autoCreateTopicEnable=false", &["fifo:FIFO"]);
    let addresses = vec![Address { host: "mq.example".into(), port: 443 }];
    let endpoints = Some(Endpoints { scheme: AddressScheme::DomainName.into(), addresses });
    let route: QueryRouteResponse =
        grpc.call("QueryRoute", &QueryRouteRequest { topic: Resource::named("fifo"), endpoints: endpoints.clone() });
    for (id, queue) in route.message_queues.iter().enumerate() {
        let broker = queue.broker.as_ref().unwrap();
        assert_eq!(
            (queue.id, queue.permission(), broker.id, &broker.endpoints),
            (id as i32, Permission::ReadWrite, 0, &endpoints)
        );
        assert_eq!(queue.accept_message_types, [MessageType::Fifo as i32]);
    }
    assert_eq!(route.message_queues.len(), 2);
    assert_eq!(grpc.route("later").status.unwrap().code(), Code::TopicNotFound);
    server.client().create_topic("later", 3);
    grpc.await_route("later", 3);
    assert_eq!(grpc.route("later").message_queues[0].accept_message_types, [MessageType::Normal as i32]);
}

#[test]
fn without_the_type_check_any_topic_takes_any_message() {
    let (_server, grpc) = serve("grpc-unchecked", "enableTopicMessageTypeCheck=false", &["t"]);
    assert_eq!(grpc.route("t").message_queues[0].accept_message_types.len(), 4);
    grpc.send(&message("t", "x", |s| s.message_group = Some("k".into())));
    assert_eq!(system(&grpc.receive_all(&ask("g", "t"), 1)[0]).message_type(), MessageType::Fifo);
}

#[test]
fn bad_calls_get_a_reason_and_are_counted() {
    let (server, grpc) = serve("grpc-bad-calls", "", &["t"]);
    let unknown = wait(grpc.0.call::<StatusResponse>("PullMessage", &HeartbeatRequest::default())).unwrap_err();
    assert!(unknown.to_string().starts_with("Unimplemented"), "{unknown}");
    for bytes in [&b""[..], b"\0\0\0\0\x09ab", b"\0\0\0\0\x02\xff\xff", b"\x01\0\0\0\x00"] {
        let mut stream = wait(grpc.0.open("QueryRoute")).unwrap();
        stream.send_bytes(bytes.into(), true).unwrap();
        assert_eq!(
            wait(stream.next::<StatusResponse>()).unwrap().unwrap().status.unwrap().code(),
            Code::BadRequest,
            "{bytes:?}"
        );
    }
    let mut nameless = grpc.clone();
    nameless.0.metadata.remove(header::CLIENT_ID);
    assert_eq!(nameless.route("t").status.unwrap().code(), Code::ClientIdRequired);
    let (mut stream, first) = grpc.telemetry(Settings::default());
    assert_eq!(first.status.unwrap().code(), Code::BadRequest);
    assert!(wait(stream.next::<StatusResponse>()).unwrap_err().to_string().starts_with("InvalidArgument"));

    grpc.send(&message("t", "x", |_| {}));
    let http = Http::of(&server);
    assert_eq!(http.metric("uringmq_grpc_calls_total", &[("method", "QueryRoute"), ("code", "40000")]), Some(4.0));
    assert_eq!(
        http.metric("rocketmq_rpc_latency_count", &[("request_code", "SendMessage"), ("protocol_type", "grpc")]),
        Some(1.0)
    );
    assert_eq!(http.metric("uringmq_grpc_connections", &[("node_type", "proxy")]), Some(1.0));
    assert!(eventually(|| http.metric("rocketmq_messages_in_total", &[("topic", "t")]) == Some(1.0)));
}

#[test]
fn a_refusal_that_comes_before_the_request_is_sent_can_be_read() {
    let (_server, grpc) = serve("grpc-early-refusal", "", &["t"]);
    let mut nameless = grpc.clone();
    nameless.0.metadata.remove(header::CLIENT_ID);
    let mut stream = wait(nameless.0.open("QueryRoute")).unwrap();
    // After these round trips on the same connection, the rejection and the reset of its stream have arrived.
    (0..3).for_each(|_| drop(grpc.route("t")));
    stream.send(&QueryRouteRequest::default(), true).unwrap();
    let refusal = wait(stream.next::<StatusResponse>()).unwrap().unwrap();
    assert_eq!(refusal.status.unwrap().code(), Code::ClientIdRequired);
    assert!(wait(stream.next::<StatusResponse>()).unwrap().is_none());
}

#[test]
fn the_gateways_threads_keep_off_the_writers_core() {
    let (server, _grpc) = serve("grpc-cores", "", &["t"]);
    let writer = server.logged_number("writer_core") as usize;
    let own = nix::sched::sched_getaffinity(nix::unistd::Pid::from_raw(0)).unwrap();
    let has_one_core = (0..nix::sched::CpuSet::count()).filter(|cpu| own.is_set(*cpu).unwrap()).count() == 1;
    let tasks = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap().map(Result::unwrap);
    let on_writers_core = tasks
        .filter(|task| std::fs::read_to_string(task.path().join("comm")).is_ok_and(|name| name == "grpc\n"))
        .map(|task| {
            let id = nix::unistd::Pid::from_raw(task.file_name().to_str().unwrap().parse().unwrap());
            nix::sched::sched_getaffinity(id).unwrap().is_set(writer).unwrap()
        });
    assert_eq!(std::collections::BTreeSet::from_iter(on_writers_core), [has_one_core].into());
}

#[test]
fn the_load_generator_sends_receives_and_idles() {
    let server = Server::start("grpc-bench", ON);
    let target = format!("{},{},{}", port_of(&server), server.broker, server.pid());
    for (more, wanted) in [("--conns=2", "median, "), ("--idle=20", "20 idle consumers: ")] {
        let printed = run(&format!("bench grpc --server {target} --warmup=0 --secs=0.3 {more}")).succeeds();
        assert!(printed.contains(wanted), "{printed}");
    }
    assert!(server.client().bounds("BenchGrpc", 0).1 > 0);
}
