//! Groups, stores and replicas have identities, and check them.
mod controllers;
mod copies;
mod groups;

use crate::common::copy_dir;
use crate::common::findings::await_finding;
use crate::common::state::bodies;
use crate::common::{Node, eventually, until};
use crate::failover::group::Group;
use std::net::SocketAddr;
use std::path::Path;

const TOPIC: &str = "T";

fn group_id(broker: SocketAddr) -> String {
    let identity = await_finding(broker, "groupIdentity", "(id ");
    identity.rsplit_once("(id ").unwrap().1[..16].to_owned()
}

fn flip_bit(file: &Path, from_end: usize) {
    let mut bytes = std::fs::read(file).unwrap();
    *bytes.iter_mut().nth_back(from_end).unwrap() ^= 1;
    std::fs::write(file, bytes).unwrap();
}

fn move_to(node: &mut Node, port: u16) {
    let before = format!("listenPort={}", node.addr.port());
    node.set(&before, &format!("listenPort={port}"));
    node.addr.set_port(port);
}

fn await_log(node: &Node, part: &str) {
    until(&format!("a log line with {part:?}"), || node.log().contains(part).then_some(()));
}

fn send(group: &Group, body: &str) {
    group.client_of_master().sent(TOPIC, 0, "", body.as_bytes());
}

/// Consumers see a message only once the SyncStateSet has it, which can be after its acknowledgement.
fn assert_serves(group: &Group, expected: &[&str]) {
    let served = || bodies(&mut group.client_of_master(), TOPIC);
    assert!(eventually(|| served().len() >= expected.len()), "{:?}", served());
    assert_eq!(served(), expected);
}

fn await_master_other_than(group: &Group, index: usize) {
    until("another master", || group.try_master().filter(|(master, _)| *master != index));
}
