//! Groups, stores and replicas have identities, and check them.
//!
//! A group has a random *id*, so that two groups with one name are told apart. A store remembers that id, and the
//! broker id under which it has registered. The tests copy, swap and delete those files, as operators do by mistake.
mod controllers;
mod copies;
mod groups;

use crate::common::Node;
use crate::common::copy_dir;
use crate::common::files::flip;
use crate::common::findings::await_finding;
use crate::common::group::Group;
use crate::common::state::bodies;
use std::net::SocketAddr;
use std::path::Path;
use uringmq_kit::{eventually, until};

const TOPIC: &str = "T";

/// The group's id, as the broker's finding gives it in 16 hex digits.
fn group_id(broker: SocketAddr) -> String {
    let identity = await_finding(broker, "groupIdentity", "(id ");
    identity.rsplit_once("(id ").unwrap().1[..16].to_owned()
}

/// Flips a bit `from_end` bytes before the last byte.
fn flip_bit(file: &Path, from_end: u64) {
    flip(file, file.metadata().unwrap().len() - 1 - from_end, 1);
}

/// Gives a broker this port from its next start on.
fn move_to(node: &mut Node, port: u16) {
    let before = format!("listenPort={}", node.addr.port());
    node.set(&before, &format!("listenPort={port}"));
    node.addr.set_port(port);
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
