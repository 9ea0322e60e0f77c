//! Clients with namespaces. A remoting client shows the names under which the broker stores their messages.
use super::*;

/// A client that names its namespace only in its metadata, as the Node.js client's consumers do.
fn client_in(server: &Server, namespace: &str) -> Grpc {
    let mut grpc = Grpc::connect(server);
    grpc.0.set("x-mq-namespace", namespace).unwrap();
    grpc
}

fn resource(namespace: &str, name: &str) -> Option<Resource> {
    Some(Resource { resource_namespace: namespace.into(), name: name.into() })
}

#[test]
fn namespaces_are_apart_under_the_names_of_remoting_clients() {
    let (server, plain) = serve("grpc-namespaces", "", &["t", "live%t", "test%t"]);
    let [live, test] = ["live", "test"].map(|namespace| client_in(&server, namespace));
    assert_eq!(live.route("t").message_queues[0].topic, resource("live", "t"));
    assert_eq!(live.assignments("g", "t")[0].topic, resource("live", "t"));
    let (_stream, first) = live.telemetry(subscribing(ClientType::SimpleConsumer, "g", "t"));
    let Some(Command::Settings(settings)) = first.command else { panic!("{first:?}") };
    let Some(PubSub::Subscription(subscription)) = settings.pub_sub else { panic!() };
    assert_eq!(subscription.group, resource("live", "g"));
    assert_eq!(subscription.subscriptions[0].topic, resource("live", "t"));
    assert_eq!(live.receive(&ask("g", "t")), []);

    // The Rust client names its namespace only in its requests.
    plain.send(&Message { topic: resource("live", "t"), ..message("t", "x", |_| {}) });
    assert_eq!([&plain, &test].map(|other| other.receive(&ask("g", "t"))), [[], []]);
    let got = live.receive_all(&ask("g", "t"), 1).remove(0);
    assert_eq!(got.topic, resource("live", "t"));

    assert_eq!(live.change("g", &got, 0).status, Some(Status::ok()));
    let retry = live.receive_all(&ask("g", "t"), 1).remove(0);
    assert_eq!((&retry.topic, system(&retry).delivery_attempt()), (&resource("live", "t"), 2));
    assert!(server.client().has_topic("%RETRY%live%g_live%t"));

    assert_eq!(live.forward("g", &retry), Status::ok());
    assert_eq!(server.client().pull_all("%DLQ%live%g", 0, 0, 1)[0].body, b"x");
    live.await_route("%DLQ%g", 1);
    let letter = live.receive_all(&ask("reader", "%DLQ%g"), 1).remove(0);
    assert_eq!(letter.topic, resource("live", "%DLQ%g"));
    assert_eq!(system(&letter).dead_letter_queue.as_ref().unwrap().topic, "t");
    assert_eq!(live.ack("reader", &letter), Code::Ok);

    let (missing, _) = client_in(&server, "new").try_receive(&ask("g", "t"));
    assert_eq!(missing.code(), Code::TopicNotFound);
    assert!(missing.message.contains("new%t") && missing.message.contains("grpcIgnoreNamespace"), "{missing:?}");
    assert_eq!(client_in(&server, &"n".repeat(256)).route("t").status.unwrap().code(), Code::BadRequest);
}

#[test]
fn a_transaction_is_checked_under_its_short_name() {
    let settings = "transactionTimeOut=100\ntransactionCheckInterval=200\ntransactionCheckMax=1000";
    let (server, plain) = serve("grpc-namespace-check", settings, &["live%t:TRANSACTION"]);
    let live = client_in(&server, "live");
    let (mut stream, _) = live.telemetry(publishing("t"));
    let message_id = live.send(&half("open")).message_id;
    let asked: TelemetryCommand = wait(stream.next()).unwrap().unwrap();
    let Some(Command::RecoverOrphanedTransaction(check)) = asked.command else { panic!("{asked:?}") };
    let topic = check.message.unwrap().topic;
    assert_eq!(topic, resource("live", "t"));
    let (transaction_id, resolution) = (check.transaction_id, TransactionResolution::Commit.into());
    let commit = EndTransactionRequest { topic, message_id, transaction_id, resolution, ..Default::default() };
    assert_eq!(live.status("EndTransaction", &commit), Status::ok());
    assert_eq!(body(&plain.receive_all(&ask("g", "live%t"), 1)[0]), "open");
}

#[test]
fn a_key_lets_namespaces_share_their_messages() {
    let (server, plain) = serve("grpc-namespaces-ignored", "grpcIgnoreNamespace=true", &["t"]);
    plain.send(&Message { topic: resource("live", "t"), ..message("t", "x", |_| {}) });
    let got = client_in(&server, "test").receive_all(&ask("g", "t"), 1).remove(0);
    assert_eq!((&got.topic, plain.ack("g", &got)), (&Resource::named("t"), Code::Ok));
}
