//! A controller's directory: a snapshot, and later changes that are only in the Raft log.
use super::{FIXTURES, export, fixture_binary, fixtures};
use crate::common::controllers::{Controllers, alter, apply_id, await_leader, beat, elect, state, view};
use crate::common::files::unpack;
use crate::common::{End, Process, test_dir};
use std::net::SocketAddr;
use std::path::Path;
use uringmq_kit::{Client, free_port, wait_for};
use uringmq_proto::codes::{request, response};

const ALIVE_MS: u64 = 600_000;
/// Values of `controllerSnapshotEntries` that do and do not trigger a snapshot during a test.
const SNAPSHOT_EARLY: u64 = 4;
const SNAPSHOT_NEVER: u64 = 1000;

/// Starts the controller, and returns a connection that keeps broker 1 of both groups alive.
fn start(process: &mut Process, snapshot_entries: u64) -> Client {
    let addr = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let conf = format!(
        "listenPort={}\ncontrollerStorePath=store\ncontrollerSnapshotEntries={snapshot_entries}\n",
        addr.port()
    );
    process.start(&conf).unwrap_or_else(|why| panic!("{why}"));
    let mut client = Client::connect(addr);
    for group in ["in-snapshot", "in-log"] {
        beat(&mut client, group, 1, ALIVE_MS, 0);
    }
    await_leader(&[addr]);
    client
}

fn address(id: i64) -> String {
    format!("127.0.0.1:{id}")
}

/// Registers three brokers, with broker 1 as master and brokers 1 and 2 in the SyncStateSet.
fn form(client: &mut Client, group: &str) {
    for id in 1..=3 {
        apply_id(client, group, id, &address(id));
        beat(client, group, id, ALIVE_MS, 0);
    }
    assert_eq!(elect(client, group, 1), response::SUCCESS);
    assert_eq!(alter(client, group, 1, (1, 1), &[1, 2]), response::SUCCESS);
}

fn write(process: &mut Process, end: End) {
    let mut client = start(process, SNAPSHOT_EARLY);
    form(&mut client, "in-snapshot");
    wait_for("a snapshot", || process.store().join("uringmq-n0/snapshot").exists());
    End::Stopped.apply(process);
    let mut client = start(process, SNAPSHOT_NEVER);
    form(&mut client, "in-log");
    end.apply(process);
}

fn verify(process: &mut Process) {
    let mut client = start(process, SNAPSHOT_NEVER);
    for group in ["in-snapshot", "in-log"] {
        assert_eq!(view(&mut client, group), (Some(1), 1, vec![1, 2], 2), "{group}");
        let info = state(&mut client, group);
        let replicas = info.in_sync_replicas.iter().chain(&info.not_in_sync_replicas);
        let addresses: Vec<String> = replicas.map(|one| one.broker_address.clone()).collect();
        assert_eq!(addresses, [1, 2, 3].map(address), "{group}");
        let next =
            client.ok(request::CONTROLLER_GET_NEXT_BROKER_ID, &[("clusterName", "c"), ("brokerName", group)], b"");
        assert_eq!(next.get("nextBrokerId"), Some("4"), "{group}");
        assert_eq!(alter(&mut client, group, 1, (1, 2), &[1]), response::SUCCESS, "{group}: the log takes new changes");
    }
    End::Stopped.apply(process);
}

fn opens_whole(end: End) {
    let name = format!("controller-{}", end.name());
    for archive in fixtures(1, &format!("{name}.tar.gz")) {
        let mut process = Process::new("controller", test_dir(&format!("release-{name}")));
        unpack(&archive, &process.dir);
        verify(&mut process);
    }
}

#[test]
fn the_directory_of_a_stopped_release_opens_whole() {
    opens_whole(End::Stopped);
}

#[test]
fn the_directory_of_a_killed_release_opens_whole() {
    opens_whole(End::Killed);
}

#[test]
fn a_newly_written_directory_passes_the_same_checks() {
    for end in [End::Stopped, End::Killed] {
        let name = format!("controller-{}", end.name());
        let mut process = Process::new("controller", test_dir(&format!("release-new-{name}")));
        let this_build = std::mem::replace(&mut process.binary, fixture_binary());
        write(&mut process, end);
        export(&name, &process.dir, &["store"]);
        process.binary = this_build;
        verify(&mut process);
    }
}

/// n0 was replaced by n1, which a snapshot records, and n2 was added later, which only the logs record.
fn write_changed_members(all: &mut Controllers) {
    all.more = format!("controllerSnapshotEntries={SNAPSHOT_EARLY}");
    all.start(0, &[0]);
    all.join(1, &[0], Some(0));
    all.kill(0);
    all.leader(&[1]);
    (0..2 * SNAPSHOT_EARLY).for_each(|n| apply_id(&mut all.nodes[&1].client(), &format!("group-{n}"), 1, "h:1"));
    let snapshot = all.nodes[&1].store().join("uringmq-n1/snapshot");
    let has_it = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains("\"retired\":[0]");
    wait_for("a snapshot", || std::fs::read(&snapshot).is_ok_and(has_it));
    all.more = format!("controllerSnapshotEntries={SNAPSHOT_NEVER}");
    all.start(1, &[1]);
    all.join(2, &[1], None);
    (1..3).for_each(|n| all.kill(n));
}

fn verify_changed_members(all: &mut Controllers) {
    (1..3).for_each(|n| all.start(n, &[0, 1, 2]));
    assert_eq!(all.members(1), [1, 2]);
    assert!(all.knows(&[1, 2], "group-7"));
    let again = format!("addController -p {}", all.peer(0));
    all.refuses(1, &again, "n0 was removed");
}

#[test]
fn the_directories_of_a_group_whose_members_changed_open_whole() {
    let first = Path::new(FIXTURES).join("controller-members-format-1.tar.gz");
    for archive in [first].into_iter().chain(fixtures(2, "controller-members.tar.gz")) {
        let mut all = Controllers::new("release-controller-members", "");
        unpack(&archive, &all.dir);
        verify_changed_members(&mut all);
    }
}

#[test]
fn a_newly_written_group_whose_members_changed_passes_the_same_checks() {
    let mut all = Controllers::new("release-new-controller-members", "");
    let this_build = std::mem::replace(&mut all.binary, fixture_binary());
    write_changed_members(&mut all);
    all.binary = this_build;
    export("controller-members", &all.dir, &["n1/store", "n2/store"]);
    verify_changed_members(&mut all);
}
