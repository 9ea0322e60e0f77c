//! The client's own address at a broker that is not its gateway's.
//!
//! All servers have the address 127.0.0.1. A client connects from another loopback address.
use super::*;
use crate::common::Node;
use crate::common::routes::master;
use crate::common::security::{ACL, SECRET, add_user, as_acl_super_user, login};
use std::net::IpAddr;
use tokio::net::{TcpListener, TcpSocket};
use uringmq_proto::codes::{request, response};
use uringmq_security::signature::Credentials;

const LIMITED: &str = "127.0.0.7";
const OTHER: &str = "127.0.0.8";

/// A port that passes one connection on to `port`, from the address `source`.
fn from(source: &str, port: SocketAddr) -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(source.parse().unwrap(), 0)).unwrap();
    wait(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let entrance = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut client, _) = listener.accept().await?;
            tokio::io::copy_bidirectional(&mut client, &mut socket.connect(port).await?).await
        });
        entrance
    })
}

/// A server with a gateway, and a master of another group that has the topic `t`.
fn gateway_and_master(name: &str, of_both: &str, of_master: &str) -> (Server, Node) {
    let server = Server::start(name, &format!("{ON}{of_both}"));
    let other = master(&server.dir, "other", &[server.namesrv.to_string()], &format!("{of_both}{of_master}")).started();
    other.client().create_topic_with("t", "1", "+message.type=NORMAL");
    (server, other)
}

fn last_born_host(broker: &Node) -> IpAddr {
    broker.client().stored_messages("t", 0).last().unwrap().born_host.ip()
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[test]
fn limits_lists_and_the_born_host_have_the_clients_address() {
    let (server, other) = gateway_and_master("grpc-address", "", &format!("sendRateByClient={LIMITED}:1"));
    let connect = |source| Grpc::through(from(source, port_of(&server)), &Transport::default());
    let unlimited = connect(OTHER);
    unlimited.await_route("t", 1);
    let _stream = unlimited.telemetry(publishing("t"));
    unlimited.send(&message("t", "x", |_| {}));
    assert_eq!(last_born_host(&other), ip(OTHER));
    let list = |code, field, name| String::from_utf8(other.client().call(code, &[(field, name)], b"").body).unwrap();
    assert!(eventually(|| list(request::GET_PRODUCER_CONNECTION_LIST, "producerGroup", "t").contains(OTHER)));

    let consumer = connect(LIMITED);
    consumer.receive(&ask("g", "t"));
    assert!(eventually(|| list(request::GET_CONSUMER_CONNECTION_LIST, "consumerGroup", "g").contains(LIMITED)));

    // The id of a client at another address does not lift the limit.
    let limited = unlimited.again_at(from(LIMITED, port_of(&server)));
    let send = || limited.try_send(&message("t", "x", |_| {})).unwrap().status.unwrap();
    assert!(eventually(|| send().message.contains(&format!("client {LIMITED} is over"))));
    assert_eq!(last_born_host(&other), ip(LIMITED));
    unlimited.send(&message("t", "x", |_| {}));
    assert_eq!(last_born_host(&other), ip(OTHER));
}

#[test]
fn a_client_that_reconnects_from_another_address_stays_the_same_client() {
    let (server, other) = gateway_and_master("grpc-moved", "", "");
    let before = Grpc::through(from(OTHER, port_of(&server)), &Transport::default());
    before.await_route("t", 1);
    before.receive(&ask("g", "t"));
    let mut after = Grpc::through(from(LIMITED, port_of(&server)), &Transport::default());
    after.0.metadata = before.0.metadata.clone();
    drop(before);
    assert!(eventually(|| Http::of(&server).metric("uringmq_grpc_connections", &[]) == Some(1.0)));
    // Only a client whose role the gateway knows may send a heartbeat.
    assert_eq!(after.status("Heartbeat", &HeartbeatRequest::default()), Status::ok());
    after.send(&message("t", "x", |_| {}));
    assert_eq!(last_born_host(&other), ip(LIMITED));
}

#[test]
fn a_policy_sees_the_clients_address_and_a_user_cannot_claim_it() {
    let _root = as_acl_super_user();
    let (server, other) = gateway_and_master("grpc-address-policy", ACL, "");
    // The gateway's own broker allows any address, so each refusal is the master's.
    add_user(&mut server.client(), "alice", &["Topic:t Pub"]);
    add_user(&mut other.client(), "alice", &[&format!("Topic:t Pub {LIMITED}"), "Cluster:* All"]);
    let alice = Transport::for_client(Some(Credentials::new("alice", &format!("alice{SECRET}"))), false).unwrap();
    for (source, wanted) in [(LIMITED, Code::Ok), (OTHER, Code::Unauthorized)] {
        let mut grpc = Grpc::through(from(source, port_of(&server)), &alice);
        for name in ["x-forwarded-for", "x-real-ip", "rpc-remote-address", "proxy_protocol_addr"] {
            grpc.0.set(name, LIMITED).unwrap();
        }
        grpc.await_route("t", 1);
        assert_eq!(grpc.try_send(&message("t", "x", |_| {})).unwrap().status.unwrap().code(), wanted, "{source}");
    }
    let mut direct = login(other.addr, "alice");
    for code in [request::ACT_FOR_ADDRESS, request::FORWARD_FOR_CLIENT] {
        assert_eq!(direct.call(code, &[("clientAddress", &format!("{LIMITED}:1"))], b"").code, response::NO_PERMISSION);
        assert_eq!(direct.send("t", 0, "", b"x").code, response::NO_PERMISSION);
    }
}

#[test]
fn a_users_rate_holds_at_the_gateways_broker_and_at_another() {
    let _root = as_acl_super_user();
    let (server, other) = gateway_and_master("grpc-user-rate", &format!("{ACL}sendRateByUser=alice:1\n"), "");
    server.client().create_topic_with("own", "1", "+message.type=NORMAL");
    let alice = Transport::for_client(Some(Credentials::new("alice", &format!("alice{SECRET}"))), false).unwrap();
    for (broker, topic) in [(server.broker, "own"), (other.addr, "t")] {
        add_user(&mut login(broker, "root"), "alice", &["Topic:* Pub"]);
        let grpc = Grpc::through(port_of(&server), &alice);
        grpc.await_route(topic, 1);
        let send = || grpc.try_send(&message(topic, "x", |_| {})).unwrap().status.unwrap();
        assert_eq!(send().code(), Code::Ok);
        assert!(eventually(|| send().message.contains("user alice is over")), "{topic}");
    }
}

#[test]
fn a_gateway_outside_the_node_addresses_is_not_believed_and_says_so() {
    let (server, other) = gateway_and_master("grpc-address-unlisted", "", "nodeAddresses=127.0.0.9");
    let grpc = Grpc::through(from(LIMITED, port_of(&server)), &Transport::default());
    grpc.await_route("t", 1);
    grpc.send(&message("t", "x", |_| {}));
    assert_eq!(last_born_host(&other), ip("127.0.0.1"));
    server.await_log("a broker refuses the address of a gRPC client");
}
