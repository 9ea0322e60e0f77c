//! Tests controllers whose connections to each other take longer to open than Raft's request timeout.
use crate::common::{Node, test_dir};
use std::time::Duration;
use uringmq_kit::Relay;
use uringmq_kit::{Client, free_port, wait_for};
use uringmq_proto::codes::request::{CONTROLLER_APPLY_BROKER_ID, CONTROLLER_GET_NEXT_BROKER_ID};

const DELAY: Duration = Duration::from_millis(350);

/// Forwards to a port, and delays the start of each connection.
fn slow_relay(port: u16) -> Relay {
    Relay::with(([127, 0, 0, 1], port).into(), |passage| {
        std::thread::sleep(DELAY);
        passage.forward()
    })
}

#[test]
fn controllers_that_connect_slowly_write_and_read() {
    let ports = [(); 3].map(|()| free_port());
    let relays = ports.map(slow_relay);
    let all = [0, 1, 2].map(|own| {
        // A controller listens on the port of its own entry, and reaches the others through their relays.
        let mut peers = relays.each_ref().map(|relay| relay.address.port());
        peers[own] = ports[own];
        let mut node = Node::controller(test_dir(&format!("controllers-slow-n{own}")), own, &peers, "");
        node.launch();
        node
    });
    let fields =
        [("clusterName", "c"), ("brokerName", "b"), ("appliedBrokerId", "1"), ("registerCheckCode", "127.0.0.1:1;1")];
    // Claiming broker id 1 is a write, and asking for the next free id is a read.
    let serves = |mut client: Client| {
        client.call(CONTROLLER_APPLY_BROKER_ID, &fields, b"");
        client.call(CONTROLLER_GET_NEXT_BROKER_ID, &fields, b"").get("nextBrokerId") == Some("2")
    };
    wait_for("a leader that serves", || all.iter().filter_map(|node| Client::try_connect(node.addr)).any(serves));
}
