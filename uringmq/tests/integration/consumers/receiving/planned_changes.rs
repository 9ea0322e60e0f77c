//! Pops over TLS and gRPC while their broker changes its role or stops. A stop closes both kinds of connection, and a
//! change of role closes the first.
use crate::common::group::Group;
use crate::common::grpc::{Grpc, ask, ask_renewed, body, port_of, unique, wait};
use crate::common::routes::{master, name_server};
use crate::common::{Node, test_dir};
use std::collections::BTreeSet;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use uringmq_gateway::api::{Content, ReceiveMessageRequest, ReceiveMessageResponse};
use uringmq_kit::{Client, Message, eventually, free_port, pause, until};
use uringmq_proto::codes::request::POP_MESSAGE;
use uringmq_proto::codes::response;
use uringmq_security::Transport;

/// The consumer groups, named after their transport.
const GROUPS: [&str; 2] = ["tls", "grpc"];

/// A stopping server waits 1 s for the pops in progress. A stall of about that length may therefore hide messages.
const STALL: Duration = Duration::from_millis(800);

/// What the clients share. Each client returns when its connection fails. Nothing is acknowledged, and no invisible
/// time ends during a test, so a pop that is cut off leaves its messages missing.
#[derive(Default)]
struct Traffic {
    is_over: AtomicBool,
    has_stalled: AtomicBool,
    next: AtomicUsize,
    sent: Mutex<BTreeSet<usize>>,
    received: [Mutex<BTreeSet<usize>>; 2],
}

impl Traffic {
    fn runs(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn repeat(&self, client: fn(&Self, SocketAddr) -> Option<()>, server: SocketAddr) {
        while self.runs() {
            client(self, server);
            pause();
        }
    }

    fn produce(&self, broker: SocketAddr) -> Option<()> {
        let mut client = Client::connect_with(broker, &Default::default()).ok()?;
        while self.runs() {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            if client.try_send("t", 0, number.to_string().as_bytes())?.code == response::SUCCESS {
                self.sent.lock().unwrap().insert(number);
            }
            pause();
        }
        Some(())
    }

    fn pop_by_tls(&self, broker: SocketAddr) -> Option<()> {
        let mut client = Client::connect_with(broker, &Transport::for_client(None, true).unwrap()).ok()?;
        let queue = [("consumerGroup", GROUPS[0]), ("topic", "t"), ("queueId", "-1"), ("initMode", "0")];
        let terms = [("maxMsgNums", "32"), ("invisibleTime", "600000"), ("pollTime", "2000"), ("bornTime", "0")];
        while self.runs() {
            client.ask(POP_MESSAGE, 0, &[queue, terms].concat(), b"");
            for got in Message::all(&client.receive()?.body) {
                self.received[0].lock().unwrap().insert(String::from_utf8(got.body).unwrap().parse().unwrap());
            }
        }
        Some(())
    }

    fn receive_by_grpc(&self, gateway: SocketAddr) -> Option<()> {
        let client = wait(uringmq_gateway::client::Client::connect(gateway, &unique(), &Transport::default())).ok()?;
        let long_polling_timeout = Some(uringmq_gateway::api::Duration::of_ms(2000));
        let request = ReceiveMessageRequest { long_polling_timeout, ..ask(GROUPS[1], "t") };
        while self.runs() {
            let mut stream = wait(client.start("ReceiveMessage", &request)).ok()?;
            let mut numbers = Vec::<usize>::new();
            while let Some(ReceiveMessageResponse { content }) = wait(stream.next()).ok()? {
                if let Some(Content::Message(got)) = content {
                    numbers.push(body(&got).parse().unwrap());
                }
            }
            self.received[1].lock().unwrap().extend(numbers);
        }
        Some(())
    }

    /// Detects stalls of the machine and its disk, independently of the servers.
    fn watch_for_stalls(&self) {
        let mut file = tempfile::tempfile_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        while self.runs() {
            let begun = Instant::now();
            std::thread::sleep(STALL / 8);
            file.write_all(b"x").and_then(|()| file.sync_data()).unwrap();
            self.has_stalled.fetch_or(begun.elapsed() > STALL, Ordering::Relaxed);
        }
    }

    /// Runs `change`, waits for more sends, and then until both groups have all messages so far. Missing messages cause
    /// a panic, unless the machine stalled during the change: then they are forgotten, and the result is false.
    fn all_arrive_after(&self, change: impl FnOnce()) -> bool {
        self.has_stalled.store(false, Ordering::Relaxed);
        change();
        let sent = || self.sent.lock().unwrap().clone();
        let before = sent().len();
        let sent = until("more sends", || Some(sent()).filter(|sent| sent.len() > before + 20));
        let has_stalled = self.has_stalled.load(Ordering::Relaxed);
        for (group, received) in GROUPS.iter().zip(&self.received) {
            let missing = || &sent - &*received.lock().unwrap();
            if !eventually(|| missing().is_empty()) {
                assert!(has_stalled, "{group} lacks {:?}", missing());
                self.sent.lock().unwrap().clear();
                return false;
            }
        }
        true
    }
}

/// Stops the clients when it is dropped, also by a panic.
struct Ending<'a>(&'a Traffic);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

fn ports(broker: &Node) -> (SocketAddr, SocketAddr) {
    (broker.addr, port_of(broker))
}

/// Makes four changes, while clients use the remoting and gRPC ports of each broker.
fn assert_nothing_is_hidden(ports: &[(SocketAddr, SocketAddr)], mut change: impl FnMut(usize)) {
    let traffic = &Traffic::default();
    std::thread::scope(|scope| {
        let _ending = Ending(traffic);
        for &(broker, gateway) in ports {
            scope.spawn(move || traffic.repeat(Traffic::produce, broker));
            scope.spawn(move || traffic.repeat(Traffic::pop_by_tls, broker));
            scope.spawn(move || traffic.repeat(Traffic::receive_by_grpc, gateway));
        }
        assert!(traffic.all_arrive_after(|| {}));
        scope.spawn(move || traffic.watch_for_stalls());
        for round in 0..4 {
            assert!((0..3).any(|_| traffic.all_arrive_after(|| change(round))), "change {round} hid messages");
        }
    });
}

#[test]
fn planned_changes_of_master_hide_no_message() {
    let mut group = Group::start("planned-elections", 0, "");
    for _ in 0..2 {
        group.set_more(&format!("allAckInSyncStateSet=true\ngrpcPort={}", free_port()));
        group.add();
    }
    group.in_sync(&[1, 2]);
    group.client_of_master().create_topic("t", 1);
    assert_nothing_is_hidden(&Vec::from_iter(group.brokers.iter().map(ports)), |round| {
        let (master, _) = group.master();
        if round == 2 {
            group.brokers[master].restart();
        } else {
            group.elect(1 - master);
        }
        group.await_take_over();
        group.in_sync(&[1, 2]);
    });
}

#[test]
fn clean_stops_of_a_lone_broker_hide_no_message() {
    let dir = test_dir("planned-stops");
    let names = name_server(&dir, "names", [127, 0, 0, 1], free_port()).started();
    let mut broker = master(&dir, "a", &[names.addr.to_string()], &format!("grpcPort={}", free_port())).started();
    broker.client().create_topic("t", 1);
    assert_nothing_is_hidden(&[ports(&broker)], |_| {
        broker.restart();
    });
}

#[test]
fn a_push_consumer_keeps_its_message_while_the_broker_of_its_gateway_changes_its_role_or_restarts() {
    let settings = "allAckInSyncStateSet=true\ngrpcPort=0\ndefaultInvisibleTimeMills=3600000";
    let mut group = Group::synced("planned-holder", 2, settings);
    group.client_of_master().create_topic("t", 1);
    group.client_of_master().sent("t", 0, "", b"job");
    let holder = Grpc::connect(&group.brokers[0]);
    holder.await_route("t", 1);
    holder.receive_all(&ask_renewed("g", "t"), 1);
    group.elect(1);
    group.await_take_over();
    group.in_sync(&[1, 2]);
    assert_eq!(holder.try_receive(&ask("g", "t")).1, []);
    group.brokers[0].restart();
    group.in_sync(&[1, 2]);
    let other = Grpc::connect(&group.brokers[0]);
    assert_eq!(other.try_receive(&ask("g", "t")).1, []);
    // Only a gateway that still knows the holder can release the message.
    holder.again_at(port_of(&group.brokers[0])).terminate();
    assert!(eventually(|| other.try_receive(&ask("g", "t")).1.iter().any(|got| body(got) == "job")));
}
