//! Tests access control, TLS and the memory limit on the gRPC port.
//!
//! `mod.rs` describes the helpers from `use super::*`, such as `serve`, `ask` and `ON`.
use super::*;
use crate::common::Pair;
use crate::common::security::{ACL, add_user, login, secured};
use uringmq_proto::codes::{request, response};
use uringmq_security::signature::Credentials;

pub(super) fn signing(server: &Process, name: &str, secret: &str) -> Grpc {
    Grpc::through(port_of(server), &Transport::for_client(Some(Credentials::new(name, secret)), true).unwrap())
}

/// Calls each gRPC method that accesses a topic or a group, and returns its name and status code.
fn every_method(grpc: &Grpc, handle: &str) -> Vec<(&'static str, Code)> {
    let (topic, group, receipt_handle) = (|| Resource::named("t"), || Resource::named("g"), handle.to_owned());
    let entries = vec![AckMessageEntry { receipt_handle: receipt_handle.clone(), ..Default::default() }];
    let telemetry_code = |settings| grpc.telemetry(settings).1.status.unwrap().code();
    macro_rules! of {
        ($method:literal, $request:expr) => {
            ($method, grpc.status($method, &$request).code())
        };
    }
    vec![
        of!("QueryRoute", QueryRouteRequest { topic: topic(), endpoints: None }),
        of!("QueryAssignment", QueryAssignmentRequest { topic: topic(), group: group(), endpoints: None }),
        of!("SendMessage", SendMessageRequest { messages: vec![message("t", "x", |_| {})] }),
        of!("ReceiveMessage", ask("g", "t")),
        of!("AckMessage", AckMessageRequest { topic: topic(), group: group(), entries }),
        ("ChangeInvisibleDuration", {
            let got = message("t", "", |s| s.receipt_handle = Some(receipt_handle.clone()));
            grpc.change("g", &got, 600_000).status.unwrap().code()
        }),
        of!(
            "ForwardMessageToDeadLetterQueue",
            ForwardMessageToDeadLetterQueueRequest {
                topic: topic(),
                group: group(),
                receipt_handle,
                ..Default::default()
            }
        ),
        of!("EndTransaction", EndTransactionRequest { topic: topic(), ..Default::default() }),
        of!("RecallMessage", RecallMessageRequest { topic: topic(), ..Default::default() }),
        of!(
            "SyncLiteSubscription",
            SyncLiteSubscriptionRequest { topic: topic(), group: group(), ..Default::default() }
        ),
        ("Telemetry of a producer", telemetry_code(publishing("t"))),
        ("Telemetry of a consumer", telemetry_code(subscribing(ClientType::SimpleConsumer, "g", "t"))),
    ]
}

#[test]
fn an_empty_slave_reports_a_temporary_error_until_it_has_the_users() {
    let mut pair = Pair::start_master("grpc-empty-slave", &format!("{ACL}\n{ON}"), "");
    add_user(&mut login(pair.master.addr, "root"), "alice", &["Cluster:* Get"]);
    pair.master.kill();
    pair.slave.start();
    let by_remoting = |user| login(pair.slave.addr, user).call(request::GET_BROKER_RUNTIME_INFO, &[], b"").code;
    let by_grpc = |secret| signing(&pair.slave, "alice", secret).route("t").status.unwrap().code();
    assert_eq!(by_remoting("alice"), response::SERVICE_NOT_AVAILABLE);
    assert_eq!(by_grpc("alice-s3cret"), Code::InternalServerError);
    pair.master.start();
    assert!(eventually(|| by_remoting("nobody") == response::NO_PERMISSION));
    assert_eq!(by_remoting("alice"), response::SUCCESS);
    assert_eq!(by_grpc("wrong"), Code::Unauthorized);
}

#[test]
fn every_method_needs_a_signature_and_the_users_rights() {
    let (server, mut root) = secured("grpc-acl", ON);
    root.create_topic("t", 2);
    add_user(&mut root, "alice", &["Topic:t Pub,Sub", "Group:g Sub"]);
    add_user(&mut root, "bob", &["Topic:other Pub,Sub", "Group:g Sub"]);
    add_user(&mut root, "far", &["Topic:t Pub,Sub 192.0.2.1", "Group:g Sub"]);
    let alice = signing(&server, "alice", "alice-s3cret");
    alice.await_route("t", 2);
    alice.send(&message("t", "x", |_| {}));
    let got = alice.receive_all(&ask("g", "t"), 1).remove(0);
    let handle = system(&got).receipt_handle();

    let mut not_a_date = alice.clone();
    not_a_date.0.sign(&Credentials::new("alice", "alice-s3cret"), "aliceOrders0").unwrap();
    let strangers = [("alice", "wrong"), ("nobody", "x"), ("bob", "bob-s3cret"), ("far", "far-s3cret")];
    let strangers = strangers.map(|(name, secret)| signing(&server, name, secret));
    for stranger in strangers.iter().chain([&Grpc::connect(&server), &not_a_date]) {
        let passed =
            Vec::from_iter(every_method(stranger, handle).into_iter().filter(|one| one.1 != Code::Unauthorized));
        assert_eq!(passed, []);
    }
    assert_eq!(root.bounds("t", 0).1 + root.bounds("t", 1).1, 1);
    assert!(every_method(&alice, handle).iter().all(|one| one.1 != Code::Unauthorized));

    root.ok(request::AUTH_DELETE_USER, &[("username", "alice")], b"");
    assert_eq!(alice.route("t").status.unwrap().code(), Code::Unauthorized);
}

#[test]
fn a_handle_cannot_copy_another_topics_message_into_the_dead_letters() {
    let (server, mut root) = secured("grpc-acl-reach", ON);
    root.create_topic("t", 2);
    root.send("secret", 0, "", b"hidden");
    let hidden_at = root.pull_all("secret", 0, 0, 1)[0].phy_offset;
    add_user(&mut root, "alice", &["Topic:t Pub,Sub", "Group:g Sub"]);
    let alice = signing(&server, "alice", "alice-s3cret");
    alice.await_route("t", 2);
    alice.send(&message("t", "x", |_| {}));
    let got = alice.receive_all(&ask("g", "t"), 1).remove(0);
    let receipt_handle = format!("{} {hidden_at}", system(&got).receipt_handle().rsplit_once(' ').unwrap().0);
    let (topic, group) = (Resource::named("t"), Resource::named("g"));
    let forged = ForwardMessageToDeadLetterQueueRequest { topic, group, receipt_handle, ..Default::default() };
    let status = alice.status("ForwardMessageToDeadLetterQueue", &forged);
    assert!(status.code() == Code::Unauthorized && status.message.contains("Topic:(hidden)"), "{status:?}");
}

#[test]
fn the_tls_mode_decides_what_the_port_takes() {
    for (mode, wanted) in [("permissive", [true, true]), ("enforcing", [false, true]), ("disabled", [true, false])] {
        // A listed load balancer may also connect without a PROXY header.
        let server =
            Server::start("grpc-tls", &format!("{ON}tls.server.mode={mode}\nproxyProtocolAddresses=127.0.0.1"));
        let served = [false, true].map(|tls| {
            let (port, transport) = (port_of(&server), Transport::for_client(None, tls).unwrap());
            let request = HeartbeatRequest::default();
            wait(async {
                Client::connect(port, "c", &transport).await?.call::<StatusResponse>("Heartbeat", &request).await
            })
            .is_ok()
        });
        assert_eq!(served, wanted, "{mode}");
    }
}

#[test]
fn unfinished_requests_are_refused_at_the_memory_limit_and_their_memory_is_freed() {
    let (server, grpc) = serve("grpc-ceiling", "memoryLimitBytes=67108864", &["t"]);
    let used = || Http::of(&server).metric("uringmq_grpc_memory_bytes", &[("pool", "request")]).unwrap();
    let start = [&[0, 0, 0x3f, 0, 0][..], &vec![0; 1 << 20]].concat();
    let mut unfinished = Vec::from_iter((0..40).map(|_| wait(grpc.0.open("SendMessage")).unwrap()));
    for stream in &mut unfinished {
        stream.send_bytes(start.clone().into(), false).unwrap();
    }
    let responses = unfinished.iter_mut().map(|stream| Box::pin(stream.next::<StatusResponse>()));
    let status = wait(futures_util::future::select_all(responses)).0.unwrap().unwrap().status.unwrap();
    assert!(status.code() == Code::TooManyRequests && status.message.contains("memoryLimitBytes"), "{status:?}");
    assert!(used() < f64::from(6 << 20));
    server.check_healthy("a flood of unfinished gRPC requests");
    drop(unfinished);
    assert!(eventually(|| used() == 0.0));
    let largest = "x".repeat((4 << 20) - 1024);
    grpc.send(&message("t", &largest, |_| {}));
    assert!(body(&grpc.receive_all(&ask("g", "t"), 1)[0]) == largest);
}

#[test]
fn a_consumer_that_does_not_read_loses_its_connection_and_no_message() {
    let (server, grpc) = serve("grpc-stalled", "memoryLimitBytes=67108864", &["t"]);
    let (stalled, large) = (Grpc::connect(&server), "x".repeat(3 << 20));
    (0..5).for_each(|_| drop(grpc.send(&message("t", &large, |_| {}))));
    let one =
        ReceiveMessageRequest { batch_size: 1, invisible_duration: Some(Duration::of_ms(10_000)), ..ask("g", "t") };
    let _unread = [(); 5].map(|()| wait(stalled.0.start("ReceiveMessage", &one)).unwrap());
    server.await_log("closed a gRPC connection that does not read");
    let mut ids = std::collections::BTreeSet::new();
    assert!(eventually(|| {
        ids.extend(grpc.try_receive(&ask("g", "t")).1.iter().map(|got| system(got).message_id.clone()));
        ids.len() == 5
    }));
}
