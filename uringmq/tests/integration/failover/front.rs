//! Tests the *front*: the child process that keeps a broker's gRPC port and HTTP port through its changes of role.
//!
//! A [`Grpc`] client has one connection and never opens another, so each of its calls shows that the connection lives.
use crate::common::Node;
use crate::common::group::{ALL_ACK, Group};
use crate::common::grpc::{Grpc, ask, body, message, port_of, publishing, wait};
use crate::common::http::{Http, PROM, log_in};
use crate::common::security::{ACL, add_user, login};
use crate::grpc::half;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use uringmq_bench::support::usage::descendants;
use uringmq_gateway::api::{Code, Command, MessageType, TelemetryCommand};
use uringmq_gateway::client::Stream;
use uringmq_kit::{Client, eventually, until, wait_for};
use uringmq_proto::codes::{request, response};
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;

const PORTS: &str = "grpcPort=0\nconsolePassword=secret\n";
const QUICK_CHECKS: &str = "transactionTimeOut=100\ntransactionCheckInterval=200\n";

fn front_of(broker: &Node) -> u32 {
    let [front] = descendants(broker.pid())[..] else { panic!("not one child: {}", broker.log()) };
    front
}

fn create_transaction_topic(master: &mut Client, topic: &str) {
    master.create_topic_with(topic, "1", "+message.type=TRANSACTION");
}

/// Reads a telemetry stream up to the check of the half message with this body.
fn await_check(stream: &mut Stream, text: &str) {
    for _ in 0..10_000 {
        let next: TelemetryCommand = wait(stream.next()).expect("an unbroken stream").expect("an open stream");
        if let Some(Command::RecoverOrphanedTransaction(check)) = next.command
            && body(check.message.as_ref().unwrap()) == text
        {
            return;
        }
    }
    panic!("no check of {text}");
}

/// Like the Python client, these producers never open their streams again. They send no heartbeats either.
#[test]
fn producers_keep_their_streams_and_get_their_checks_through_ten_elections() {
    let group = Group::synced("front-elections", 2, &format!("{ALL_ACK}\n{PORTS}{QUICK_CHECKS}"));
    let mut producers = [0, 1].map(|index| {
        let (topic, grpc) = (format!("t{index}"), Grpc::connect(&group.brokers[index]));
        create_transaction_topic(&mut group.client_of_master(), &topic);
        grpc.await_route(&topic, 1);
        let (stream, _) = grpc.telemetry(publishing(&topic));
        (topic, grpc, stream)
    });
    for round in 1..=10 {
        group.elect(round % 2);
        group.await_take_over();
        group.in_sync(&[1, 2]);
        for (topic, grpc, stream) in &mut producers {
            let fields = [("producerGroup", topic.as_str())];
            wait_for("the producer's registration with the new master", || {
                group.client_of_master().call(request::GET_PRODUCER_CONNECTION_LIST, &fields, b"").code
                    == response::SUCCESS
            });
            let text = round.to_string();
            grpc.send(&message(topic, &text, |system| system.set_message_type(MessageType::Transaction)));
            await_check(stream, &text);
        }
    }
    group.no_panic();
}

#[test]
fn a_console_keeps_its_session_and_its_charts_when_its_broker_replaces_a_killed_master() {
    let mut group = Group::synced("front-console", 2, &format!("{ALL_ACK}\n{PROM}{PORTS}"));
    group.client_with_topic("t", 1).sent("t", 0, "", b"before");
    let http = Http::of(&group.brokers[1]);
    let session = log_in(&http, "admin", "secret").unwrap();
    let get = |path: &str| {
        let (status, text) = http.call(&format!("GET /api/{path}"), &[&session], "");
        (status == 200).then(|| serde_json::from_str::<serde_json::Value>(&text).unwrap())
    };
    let shows_the_send = || {
        let steps = get("history?topic=t").and_then(|all| all["result"].as_array().cloned()).unwrap_or_default();
        steps.iter().any(|step| step["values"][0].as_f64() > Some(0.0))
    };
    assert!(eventually(shows_the_send));

    group.brokers[0].kill();
    group.await_other_master(0);
    group.await_take_over();
    assert_eq!(until("the session", || get("session"))["user"], "admin");
    assert!(eventually(shows_the_send));
    wait_for("readiness", || http.get("/readyz").0 == 200);
    assert_eq!(http.metric("rocketmq_proxy_up", &[]), Some(1.0));
    assert!(http.metric("rocketmq_storage_size", &[("node_type", "broker")]).is_some());
}

#[test]
fn the_gateway_follows_its_brokers_users_and_settings() {
    let group = Group::start("front-mirror", 1, &format!("bindAddress=127.0.0.1\n{ACL}{PORTS}"));
    let broker = &group.brokers[0];
    let mut root = login(broker.addr, "root");
    root.create_topic("t", 1);
    let as_user = |name: &str| {
        let credentials = Credentials::new(name, &format!("{name}-s3cret"));
        Grpc::through(port_of(broker), &Transport::for_client(Some(credentials), false).unwrap())
    };
    as_user("root").await_route("t", 1);
    let alice = as_user("alice");
    let route_code = || alice.route("t").status.unwrap().code();
    assert_eq!(route_code(), Code::Unauthorized);
    add_user(&mut root, "alice", &["Topic:t Pub"]);
    assert!(eventually(|| route_code() == Code::Ok));
    assert_eq!(alice.try_receive(&ask("g", "t")).0.code(), Code::Unauthorized);

    root.ok(request::UPDATE_BROKER_CONFIG, &[], b"maxMessageSize=70000");
    let limit_in_settings = || match alice.telemetry(publishing("t")).1.command {
        Some(Command::Settings(settings)) => format!("{settings:?}"),
        other => panic!("{other:?}"),
    };
    assert!(eventually(|| limit_in_settings().contains("max_body_size: 70000")));

    root.ok(request::AUTH_DELETE_USER, &[("username", "alice")], b"");
    assert!(eventually(|| route_code() == Code::Unauthorized));
}

#[test]
fn a_broker_and_its_front_end_together() {
    let mut group = Group::start("front-deaths", 1, PORTS);
    let broker = &mut group.brokers[0];
    let front = front_of(broker);
    assert_eq!(std::fs::read_to_string(format!("/proc/{front}/comm")).unwrap(), "uringmq-front\n");
    kill(Pid::from_raw(front as i32), Signal::SIGKILL).unwrap();
    broker.await_log("the front process, which serves gRPC and HTTP, has ended");
    broker.await_log("stopped clean");
    assert_eq!(broker.stop().code(), Some(1));

    broker.start();
    let front = front_of(broker);
    broker.kill();
    let status = || std::fs::read_to_string(format!("/proc/{front}/status"));
    assert!(eventually(|| status().ok().is_none_or(|status| status.contains("State:\tZ"))));
}

#[test]
fn doctor_names_the_address_of_a_producer_whose_gateway_was_killed() {
    let mut group = Group::start("front-doctor", 1, &format!("{PORTS}{QUICK_CHECKS}"));
    create_transaction_topic(&mut group.client_of_master(), "t");
    let grpc = Grpc::connect(&group.brokers[0]);
    grpc.await_route("t", 1);
    let _stream = grpc.telemetry(publishing("t"));
    let mut open = half("open");
    open.system_properties.as_mut().unwrap().born_host = "shop-1".to_owned();
    grpc.send(&open);
    group.brokers[0].kill_and_start();
    let findings = || group.client_of_master().ok(request::GET_BROKER_RUNTIME_INFO, &[], b"").body;
    let text =
        until("the finding", || String::from_utf8(findings()).ok().filter(|text| text.contains("gRPC producers")));
    assert!(text.contains(r#"on the hosts \"127.0.0.1\""#) && !text.contains("shop-1"), "{text}");
    assert!(text.contains("Start or restart these producers") && !text.contains("Start a producer"), "{text}");
}
