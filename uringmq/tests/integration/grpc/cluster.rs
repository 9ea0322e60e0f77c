//! Tests a gateway in front of several brokers, during failovers, and with kill -9 under load.
//!
//! `master` configures a standalone master, and the settings `ON` give it a gateway. `ask` is a simple consumer's
//! receive request. A [`Group`] addresses its brokers by index, so `1 - master` is the other of two.
use super::*;
use crate::common::group::{CONTROLLER, Group, NAME_SERVER};
use crate::common::routes::{master, name_servers};
use crate::common::{self, test_dir};
use crate::several::discovery::AddressServer;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use uringmq_kit::{Clock, Relay};

#[test]
fn a_queue_of_another_broker_is_served_and_a_dead_broker_is_avoided() {
    let dir = test_dir("grpc-two-masters");
    let mut names = name_servers(&dir);
    let list = names.each_ref().map(|node| node.addr.to_string());
    let mut brokers = [("a", ON), ("b", "")].map(|(name, more)| master(&dir, name, &list, more));
    for broker in &mut brokers {
        broker.start();
        broker.client().create_topic("t", 2);
    }
    let grpc = Grpc::connect(&brokers[0]);
    grpc.await_route("t", 4);
    let of = |queue: &MessageQueue| ReceiveMessageRequest { message_queue: Some(queue.clone()), ..ask("g", "t") };
    let queues = grpc.route("t").message_queues;
    (0..8).for_each(|_| drop(grpc.send(&message("t", "x", |_| {}))));
    // A push consumer has a receive for each broker, which takes only that broker's messages.
    for (queue, broker) in [&queues[0], &queues[2]].into_iter().zip(&brokers) {
        for got in grpc.receive_all(&ReceiveMessageRequest { auto_renew: true, ..of(queue) }, 4) {
            assert_eq!((&system(&got).store_host, grpc.ack("g", &got)), (&broker.addr.to_string(), Code::Ok));
        }
    }
    // With the NameServers down, the gateway's cached route keeps listing the dead broker.
    for node in &mut names {
        node.kill();
    }
    brokers[1].kill();
    assert!(eventually(|| grpc.try_receive(&of(&queues[2])).0.message.starts_with("cannot connect")));
    (0..8).for_each(|_| drop(grpc.send(&message("t", "x", |_| {}))));
    grpc.receive_all(&of(&queues[0]), 8);
}

#[test]
fn routes_come_from_the_name_servers_of_an_address_server() {
    let dir = test_dir("grpc-address-server");
    let (mut names, server) = (name_servers(&dir), AddressServer::start());
    let broker = master(&dir, "a", &[], &format!("{ON}{}", server.settings())).started();
    let grpc = Grpc::connect(&broker);
    for (node, topic) in names.iter_mut().zip(["t", "u"]) {
        server.list(node);
        broker.client().create_topic(topic, 2);
        grpc.await_route(topic, 2);
        node.kill();
    }
}

#[test]
fn a_broker_whose_clock_differs_delivers_and_judges_handles_by_its_own_time() {
    let (server, grpc) = serve("grpc-clocks", "", &[]);
    for (name, seconds) in [("ahead", 30), ("behind", -3600)] {
        let mut broker = master(&server.dir, &format!("broker-{name}"), &[server.namesrv.to_string()], "");
        let clock = Clock::make(&server.dir.join(format!("clock-{name}"))).unwrap();
        clock.set(seconds).unwrap();
        broker.through = clock.command_prefix();
        broker.start();
        broker.client().create_topic(name, 1);
        grpc.await_route(name, 1);
        for (invisible_ms, wanted) in [(600_000, Code::Ok), (0, Code::InvalidReceiptHandle)] {
            grpc.send(&message(name, "x", |_| {}));
            let invisible_duration = Some(Duration::of_ms(invisible_ms));
            let got = grpc.receive_all(&ReceiveMessageRequest { invisible_duration, ..ask("g", name) }, 1);
            assert_eq!(grpc.ack("g", &got[0]), wanted, "{name}");
        }
    }
}

#[test]
fn a_server_that_vanishes_without_closing_its_connection_is_connected_again() {
    let server = Server::start("grpc-vanished", "");
    let relay = Relay::to(server.namesrv);
    let gateway = master(&server.dir, "gateway", &[relay.address.to_string()], ON).started();
    let grpc = Grpc::connect(&gateway);
    for topic in ["before", "after"] {
        server.client().create_topic(topic, 2);
        grpc.await_route(topic, 2);
        relay.lose_responses();
    }
}

/// Sends from several threads to the current value of `port` while `work` runs. `work` gets a function that counts the
/// acknowledged messages. Returns the ids of those messages.
fn under_load(port: &Mutex<SocketAddr>, work: impl FnOnce(&dyn Fn() -> usize)) -> BTreeSet<String> {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (acknowledged, is_over) = (Mutex::new(BTreeSet::new()), AtomicBool::new(false));
    let produce = || {
        while !is_over.load(Ordering::Relaxed) {
            let port = *port.lock().unwrap();
            let grpc = wait(Client::connect(port, &unique(), &Transport::default())).map(Grpc);
            while let Some(Ok(mut response)) = grpc.as_ref().ok().map(|grpc| grpc.try_send(&message("t", "x", |_| {})))
            {
                if !response.status.unwrap().is_ok() {
                    break;
                }
                acknowledged.lock().unwrap().insert(response.entries.remove(0).message_id);
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
            }
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        (0..8).for_each(|_| drop(scope.spawn(produce)));
        work(&|| acknowledged.lock().unwrap().len());
    });
    acknowledged.into_inner().unwrap()
}

fn await_more(count: &dyn Fn() -> usize) {
    let before = count();
    assert!(eventually(|| count() > before + 200));
}

fn assert_all_arrive(grpc: &Grpc, mut missing: BTreeSet<String>) {
    let have_arrived = eventually(|| {
        grpc.try_receive(&ask("g", "t")).1.iter().for_each(|got| _ = missing.remove(&system(got).message_id));
        missing.is_empty()
    });
    assert!(have_arrived, "{} acknowledged messages are missing", missing.len());
}

#[test]
fn kill_9_under_load_loses_nothing_acknowledged() {
    let (mut server, _) = serve("grpc-kill", "", &["t"]);
    let port = Mutex::new(port_of(&server));
    let acknowledged = under_load(&port, |count| {
        for _ in 0..4 {
            await_more(count);
            server.kill_and_start();
            *port.lock().unwrap() = port_of(&server);
        }
    });
    assert_all_arrive(&Grpc::connect(&server), acknowledged);
}

#[test]
fn the_clients_of_a_slaves_gateway_ride_through_a_failover() {
    let mut group = Group::synced("grpc-failover", 2, "allAckInSyncStateSet=true\ngrpcPort=0");
    let (master, _) = group.master();
    group.client_of_master().create_topic("t", 2);
    assert!(eventually(|| group.brokers[1 - master].client().has_topic("t")));
    let grpc = Grpc::connect(&group.brokers[1 - master]);
    grpc.await_route("t", 2);
    let port = Mutex::new(port_of(&group.brokers[1 - master]));
    let acknowledged = under_load(&port, |count| {
        await_more(count);
        group.brokers[master].kill();
        await_more(count);
    });
    assert_all_arrive(&Grpc::connect(&group.brokers[1 - master]), acknowledged);
}

#[test]
fn a_gateway_gives_up_on_a_silent_master_once_it_is_replaced() {
    let settings = "allAckInSyncStateSet=true\nminInSyncReplicas=2\ngrpcPort=0\ncontrollerHeartBeatTimeoutMills=3000";
    let group = Group::synced("grpc-silent-master", 3, settings);
    let (master, _) = group.master();
    group.client_of_master().create_topic("t", 1);
    let slaves = [1, 2].map(|step| (master + step) % 3);
    let receives = slaves.map(|slave| {
        let grpc = Grpc::connect(&group.brokers[slave]);
        grpc.await_route("t", 1);
        assert!(grpc.try_receive(&ask("g", "t")).1.is_empty());
        let request = ReceiveMessageRequest { long_polling_timeout: Some(Duration::of_ms(20_000)), ..ask("g", "t") };
        let started = wait(grpc.0.start("ReceiveMessage", &request)).unwrap();
        (slave, grpc, started)
    });
    group.brokers[master].signal("STOP");
    let (winner, _) = group.await_other_master(master);
    // The winner's own broker restarts, and forgets for a moment which replicas it has lost.
    let (_, grpc, started) = receives.into_iter().find(|(slave, ..)| *slave != winner).unwrap();
    let (status, _) = wait(read_delivery(started));
    assert!(status.message.starts_with("gave up on"), "{status:?}");
    grpc.send(&message("t", "x", |_| {}));
}

#[test]
fn an_acknowledgement_that_is_cut_off_by_its_masters_death_goes_to_the_next() {
    let mut group = Group::synced("grpc-cut-ack", 2, "allAckInSyncStateSet=true\ngrpcPort=0");
    group.client_of_master().create_topic("t", 1);
    let (master, _) = group.master();
    let grpc = Grpc::connect(&group.brokers[1 - master]);
    grpc.await_route("t", 1);
    grpc.send(&message("t", "x", |_| {}));
    let received = grpc.receive_all(&ask("g", "t"), 1);
    group.brokers[master].signal("STOP");
    std::thread::scope(|scope| {
        let acknowledging = scope.spawn(|| grpc.ack("g", &received[0]));
        assert!(uringmq_kit::stays(|| !acknowledging.is_finished()));
        group.brokers[master].kill();
        assert_eq!(acknowledging.join().unwrap(), Code::Ok);
    });
}

#[test]
fn a_gateway_holds_a_send_until_there_is_a_master_again() {
    let mut group = Group::synced("grpc-hold", 2, "allAckInSyncStateSet=true");
    group.client_of_master().create_topic("t", 2);
    let gateway =
        master(&group.servers[NAME_SERVER].dir, "gateway", &[group.servers[NAME_SERVER].addr.to_string()], ON)
            .started();
    let grpc = Grpc::connect(&gateway);
    grpc.await_route("t", 2);
    group.brokers[0].kill();
    assert!(eventually(|| std::net::TcpStream::connect(group.brokers[0].addr).is_err()));
    let begun = std::time::Instant::now();
    let status = grpc.try_send(&message("t", "x", |_| {})).unwrap().status.unwrap();
    assert!(status.is_ok() || begun.elapsed().as_secs() >= 5, "it failed without waiting: {status:?}");
}

/// The test runs in a network namespace of its own. The master announces 192.0.2.2 for replication, which its slave can
/// reach only once the test adds that address. A client lists its endpoints in a route query, and port 1 stands for
/// another gateway.
#[test]
fn a_gateway_that_is_cut_off_from_its_master_sends_clients_to_their_other_endpoints() {
    use common::isolated::{is_isolated, run};
    if !is_isolated("grpc::cluster::a_gateway_that_is_cut_off_from_its_master_sends_clients_to_their_other_endpoints") {
        return;
    }
    let mut group = Group::start("grpc-cut-off", 1, "bindAddress=0.0.0.0\nbrokerIP2=192.0.2.2");
    group.client_of_master().create_topic("t", 2);
    group.set_more("grpcPort=0\nbrokerIP1=localhost");
    group.add();
    let (grpc, own) = (Grpc::connect(&group.brokers[1]), i32::from(port_of(&group.brokers[1]).port()));
    let routed_at = |host: &str, ports: &[i32]| {
        let addresses = ports.iter().map(|&port| Address { host: host.into(), port }).collect();
        let endpoints = Some(Endpoints { scheme: AddressScheme::Ipv4.into(), addresses });
        let route: QueryRouteResponse =
            grpc.call("QueryRoute", &QueryRouteRequest { topic: Resource::named("t"), endpoints });
        let endpoints = route.message_queues.into_iter().next()?.broker?.endpoints?;
        Some(Vec::from_iter(endpoints.addresses.iter().map(|address| address.port)))
    };
    let routed = |ports: &[i32]| routed_at("127.0.0.1", ports);
    assert!(eventually(|| routed(&[own, 1]) == Some(vec![1])));
    assert_eq!(routed_at("localhost", &[own, 1]), Some(vec![1]));
    assert_eq!(routed(&[own]), Some(vec![own]));
    run(&["ip", "address", "add", "192.0.2.2/32", "dev", "lo"]);
    assert!(eventually(|| routed(&[own, 1]) == Some(vec![own, 1])));
}

#[test]
fn a_gateway_holds_an_acknowledgement_while_the_route_has_no_master() {
    let mut group = Group::synced("grpc-hold-ack", 2, "allAckInSyncStateSet=true\ngrpcPort=0");
    group.client_of_master().create_topic("t", 2);
    let grpc = Grpc::connect(&group.brokers[1]);
    grpc.await_route("t", 2);
    grpc.send(&message("t", "x", |_| {}));
    let received = grpc.receive_all(&ask("g", "t"), 1);
    group.servers[CONTROLLER].kill();
    group.brokers[0].kill();
    assert!(eventually(|| std::net::TcpStream::connect(group.brokers[0].addr).is_err()));
    // The first call refreshes the cached route, so the second sees a route without a master.
    for _ in 0..2 {
        let begun = std::time::Instant::now();
        let code = grpc.ack("g", &received[0]);
        assert_ne!(code, Code::Ok);
        assert!(begun.elapsed().as_secs() >= 1, "it failed without waiting: {code:?}");
    }
    let queues = grpc.route("t").message_queues;
    let as_listed = queues.iter().map(|queue| (queue.broker.as_ref().unwrap().id, queue.permission));
    assert_eq!(Vec::from_iter(as_listed), [(0, Permission::ReadWrite as i32); 2], "a client must be able to retry");
}
