//! A master acknowledges only while the controller or all members renew its lease. These groups run without
//! `allAckInSyncStateSet`, so that nothing else stops it.
use super::next_master;
use crate::common::group::{CONTROLLER, Group};
use crate::common::http::{Http, PROM};
use crate::common::state::{GroupQueue, LOG_ONLY, assert_not_replicated, assert_success, queue_count};
use crate::common::workloads::tables::READERS;
use crate::common::{Client, free_port, wait_for};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use uringmq_proto::codes::response;

const LEASE: Duration = Duration::from_secs(5);

fn settings() -> String {
    // Sends then wait for nothing but the lease.
    format!(
        "{PROM}{LOG_ONLY}\nallAckInSyncStateSet=false\nhaSendHeartbeatInterval=1000\ncontrollerHeartBeatTimeoutMills={}",
        LEASE.as_millis()
    )
}

/// A TCP proxy that is a broker's only path to the controller, so that a test can partition them.
struct Relay {
    addr: SocketAddr,
    /// The connections to the controller, or `None` during a partition.
    open: Arc<Mutex<Option<Vec<TcpStream>>>>,
}

impl Relay {
    fn to(controller: SocketAddr) -> Self {
        let addr = SocketAddr::new(controller.ip(), free_port());
        let listener = TcpListener::bind(addr).expect("a free port");
        let relay = Relay { addr, open: Arc::new(Mutex::new(Some(Vec::new()))) };
        let open = Arc::downgrade(&relay.open);
        std::thread::spawn(move || {
            while let (Ok((broker, _)), Some(open)) = (listener.accept(), open.upgrade()) {
                if let (Some(open), Ok(upstream)) = (&mut *open.lock().unwrap(), TcpStream::connect(controller)) {
                    let copy = |stream: &TcpStream| stream.try_clone().expect("a descriptor");
                    for (from, to) in [(copy(&broker), copy(&upstream)), (copy(&upstream), broker)] {
                        std::thread::spawn(move || {
                            while forward_frame(&from, &to, controller, addr).is_ok() {}
                            let _ = to.shutdown(Shutdown::Both); // the socket may be closed already
                        });
                    }
                    open.push(upstream);
                }
            }
        });
        relay
    }

    fn cut(&self) {
        for stream in self.open.lock().unwrap().take().expect("not cut yet") {
            let _ = stream.shutdown(Shutdown::Both); // the socket may be closed already
        }
    }

    fn restore(&self) {
        *self.open.lock().unwrap() = Some(Vec::new());
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.open = Arc::default();
        let _ = TcpStream::connect(self.addr); // wakes the accepting thread, which then ends
    }
}

/// Forwards one frame, replacing the controller's address `hidden` with the relay's address `shown`. Otherwise the
/// broker would connect to the controller directly.
fn forward_frame(mut from: &TcpStream, mut to: &TcpStream, hidden: SocketAddr, shown: SocketAddr) -> io::Result<()> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut frame)?;
    let (hidden, shown) = (hidden.to_string(), shown.to_string());
    while let Some(at) = frame.windows(hidden.len()).position(|window| window == hidden.as_bytes()) {
        frame[at..at + hidden.len()].copy_from_slice(shown.as_bytes());
    }
    to.write_all(&[&length[..], &frame].concat())
}

fn prepare(group: &Group) -> Client {
    group.in_sync(&[1, 2]);
    let mut client = group.client_with_topic(READERS.topic, 2);
    client.subscribe(READERS.group, READERS.topic);
    assert!(READERS.lock(&mut client, "first"));
    client.sent(READERS.topic, 0, "", b"first");
    client.update_config("slaveTimeout=100");
    client
}

fn await_service(client: &mut Client, serves: bool) {
    let what = if serves { "an acknowledged send" } else { "the end of the lease" };
    wait_for(what, || (client.send(READERS.topic, 1, "", b"probe").code == response::SUCCESS) == serves);
}

fn assert_acknowledges_nothing(client: &mut Client) {
    assert_ne!(client.send(READERS.topic, 0, "", b"refused").code, response::SUCCESS);
    assert_eq!(client.bounds(READERS.topic, 0), (0, 1));
    assert_not_replicated("create a topic", client.try_create_topic("Created", 1));
    assert_not_replicated("commit", READERS.commit(client, 1));
    assert!(!READERS.lock(client, "first"), "a renewal");
    assert!(!GroupQueue { queue: 1, ..READERS }.lock(client, "first"), "a new lock");
}

#[test]
fn a_master_that_is_cut_off_from_the_controller_and_replaced_stops_acknowledging() {
    let mut group = Group::start("state-lease-deposed", 0, "");
    let relay = Relay::to(group.servers[CONTROLLER].addr);
    for more in [format!("{}\ncontrollerAddr={}", settings(), relay.addr), settings()] {
        group.set_more(&more);
        group.add();
    }
    let mut deposed = prepare(&group);
    group.await_copy(1, 0);
    let (_, epoch) = group.master();
    relay.cut();
    let mut client = next_master(&group, epoch);
    await_service(&mut deposed, false);
    assert_acknowledges_nothing(&mut deposed);
    assert_eq!(Http::of(&group.brokers[0]).get("/readyz"), (503, "the master's lease has ended\n".to_owned()));
    assert!(!READERS.lock(&mut client, "second"));

    relay.restore();
    group.in_sync(&[1, 2]);
    for broker in &group.brokers {
        let client = &mut broker.client();
        let mut state = || (queue_count(client, "Created"), READERS.offset(client));
        wait_for("the undone changes", || state() == (None, None));
    }
    group.no_panic();
}

#[test]
fn without_a_controller_the_lease_lasts_while_all_members_report() {
    let mut group = Group::start("state-lease-members", 2, &settings());
    let mut client = prepare(&group);
    group.servers[CONTROLLER].kill();
    let killed = Instant::now();
    wait_for("the end of the controller's lease", || killed.elapsed() > LEASE);
    await_service(&mut client, true);
    assert_success("create a topic", client.try_create_topic("Served", 1));
    assert!(READERS.lock(&mut client, "first"));

    group.brokers[1].signal("STOP");
    await_service(&mut client, false);
    assert_acknowledges_nothing(&mut client);
    group.brokers[1].signal("CONT");
    await_service(&mut client, true);

    group.brokers[1].kill();
    await_service(&mut client, false);
    group.servers[CONTROLLER].start();
    await_service(&mut client, true);
    group.no_panic();
}
