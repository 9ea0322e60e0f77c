//! Transactional producers whose telemetry stream comes late or ends.
//!
//! The *telemetry stream* is a call that a client keeps open. The client sends its settings on it, and the gateway its
//! transaction checks. `half` is a transaction's message, and `publishing` gives a producer's settings.
use super::*;
use uringmq_proto::codes::{request, response};

const WARNING: &str = "has no telemetry stream";

#[test]
fn checks_are_not_used_up_while_a_producer_has_no_stream() {
    let settings = "transactionTimeOut=100\ntransactionCheckInterval=200\ntransactionCheckMax=2";
    let (server, _) = serve("grpc-unheard-checks", settings, &["t:TRANSACTION"]);
    let (grpc, mut admin) = (Grpc::connect(&server), server.client());
    let mut is_member =
        || admin.call(request::GET_PRODUCER_CONNECTION_LIST, &[("producerGroup", "t")], b"").code == response::SUCCESS;
    let stream = grpc.telemetry(publishing("t"));
    assert!(eventually(&mut is_member));
    drop(stream);
    assert!(eventually(|| !is_member()));
    grpc.send(&half("open"));
    assert_eq!(grpc.status("Heartbeat", &HeartbeatRequest::default()), Status::ok());
    // Many check intervals pass before this warning is logged.
    server.await_log(WARNING);
    assert!(!server.log().contains("discarding half message"), "{}", server.log());

    // The check must arrive even if the producer's settings do not list the topic that it sent to.
    let (mut stream, _) = grpc.telemetry(publishing("other"));
    let asked: TelemetryCommand = wait(stream.next()).unwrap().unwrap();
    let Some(Command::RecoverOrphanedTransaction(check)) = asked.command else { panic!("{asked:?}") };
    assert_eq!(body(check.message.as_ref().unwrap()), "open");
}

#[test]
fn only_a_transactional_producer_that_stays_without_a_stream_causes_a_warning() {
    let (server, _) = serve("grpc-early-transaction", "", &["t:TRANSACTION"]);
    let [early, cut_off, streamless] = [(); 3].map(|()| Grpc::connect(&server));
    early.send(&half("x"));
    let _stream = early.telemetry(publishing("t"));
    let stream = cut_off.telemetry(publishing("t"));
    cut_off.send(&half("x"));
    drop(stream);
    streamless.send(&half("x"));
    let is_named = |grpc: &Grpc| {
        let id = grpc.0.metadata[header::CLIENT_ID].to_str().unwrap();
        server.log().lines().any(|line| line.contains(WARNING) && line.contains(id))
    };
    // `early` sent first, so a warning about it would be due no later than this one.
    assert!(eventually(|| is_named(&streamless) && is_named(&cut_off)));
    assert!(server.log().contains("grpc_read_timeout and client_body_timeout"));
    assert!(!is_named(&early), "{}", server.log());
}

#[test]
fn the_idle_stream_of_a_go_producer_gets_probes() {
    let mut server = Server::stopped("grpc-keepalive", ON);
    let clock = server.use_clock();
    server.start_stopped();
    let go = connect_as(&server, "GO");
    let addresses = vec![Address { host: "nginx".into(), port: 443 }];
    let access_point = Some(Endpoints { scheme: AddressScheme::DomainName.into(), addresses });
    let (mut stream, _) = go.telemetry(Settings { access_point, ..publishing("t") });
    for seconds in [26, 52] {
        // A call before the jump lets the probe's timer start, and one after it wakes the stream's thread.
        assert!(go.status("Heartbeat", &HeartbeatRequest::default()).is_ok());
        clock.elapse(seconds).unwrap();
        go.route("t");
        let probe: TelemetryCommand = wait(stream.next()).unwrap().unwrap();
        assert!(matches!(probe.command, Some(Command::VerifyMessage(_))), "{probe:?}");
    }
}
