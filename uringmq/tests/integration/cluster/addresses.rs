//! The addresses that a broker advertises: host names, mapped ports and outside addresses.
use crate::common::controllers::ok_at_leader;
use crate::common::findings::{await_finding, finding};
use crate::common::group::{Group, NAME, NAME_SERVER};
use crate::common::grpc::{self, Grpc};
use crate::common::hosts::Hosts;
use crate::common::http::Http;
use crate::common::tool::{admin, run_admin};
use crate::common::{Node, Pair, Server, test_dir};
use std::net::SocketAddr;
use uringmq_kit::{Client, Relay, eventually, free_port, until};
use uringmq_proto::body::route::{ClusterInfo, TopicRouteData};
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;

/// The addresses in the route of the topic `T`, master first.
fn route(namesrv: SocketAddr) -> Vec<String> {
    let response = Client::connect(namesrv).call(GET_ROUTEINFO_BY_TOPIC, &[("topic", "T")], b"");
    let route: TopicRouteData = fastjson::from_slice(&response.body).unwrap_or_default();
    route.broker_datas.into_iter().flat_map(|group| group.broker_addrs.0.into_values()).collect()
}

#[track_caller]
fn await_route(namesrv: SocketAddr, wanted: &[&dyn ToString]) {
    let wanted = Vec::from_iter(wanted.iter().map(|address| address.to_string()));
    assert!(eventually(|| route(namesrv) == wanted), "{:?}, not {wanted:?}", route(namesrv));
}

fn update(broker: SocketAddr, line: &str) -> OwnedCommand {
    Client::connect(broker).call(UPDATE_BROKER_CONFIG, &[], line.as_bytes())
}

fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}

/// Gives a broker a name from its next start on, and returns its address.
fn name(broker: &mut Node, name: &str, hosts: &Hosts) -> String {
    broker.set("brokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1", &format!("brokerIP1={name}\nbrokerIP2={name}"));
    broker.through = hosts.wrapper();
    format!("{name}:{}", broker.addr.port())
}

fn await_send(broker: SocketAddr, body: &[u8]) {
    until("a send", || {
        Client::try_connect(broker)?.try_send("T", 0, body).filter(|sent| sent.code == response::SUCCESS)
    });
}

fn check_gateway_and_console(server: &Server) {
    let client = Grpc::connect(server);
    client.await_route("T", 1);
    client.send(&grpc::message("T", "through", |_| {}));
    assert_eq!(grpc::body(&client.receive_all(&grpc::ask("g", "T"), 1)[0]), "through");
    let (status, topics) = Http::of(server).get("/api/topics");
    assert!(status == 200 && topics.contains("\"T\"") && topics.contains("advertised address"), "{topics}");
}

#[test]
fn a_name_that_the_broker_cannot_resolve_is_advertised_and_its_own_services_work() {
    let mut server = Server::stopped("addresses-unknown", "brokerIP1=mq.test\nbrokerIP2=mq.test\ngrpcPort=0");
    let Some(hosts) = Hosts::new(&server.dir) else { return };
    server.through = hosts.wrapper();
    server.start_stopped();
    server.client().create_topic("T", 1);
    await_route(server.namesrv, &[&format!("mq.test:{}", server.broker.port())]);
    assert!(server.log().contains("brokerIP1 = 'mq.test' does not resolve here"));
    check_gateway_and_console(&server);
    let queue = Grpc::connect(&server).route("T").message_queues.remove(0);
    assert_eq!(queue.broker.unwrap().endpoints.unwrap().addresses[0].host, "mq.test");
    assert!(server.client().sent("T", 0, "", b"x").msg_id.starts_with("7F000001"));
}

#[test]
fn a_group_with_names_fails_over_and_follows_a_name_to_its_new_ip_address() {
    let Some(hosts) = Hosts::new(&test_dir("addresses-group-hosts")) else { return };
    hosts.set_entries("127.0.0.1 a.test b.test");
    let mut group = Group::start("addresses-group", 0, "allAckInSyncStateSet=true");
    let namesrv = group.servers[NAME_SERVER].addr;
    let [a, b] = ["a.test", "b.test"].map(|host| name(group.add_stopped(), host, &hosts));
    group.brokers.iter_mut().for_each(Node::start);
    group.in_sync(&[1, 2]);
    group.brokers[0].client().create_topic("T", 1);
    await_send(group.brokers[0].addr, b"first");
    await_route(namesrv, &[&a, &b]);
    let names = format!("[\"{NAME}\"]");
    let response = ok_at_leader(&mut group.controller(), CONTROLLER_GET_SYNC_STATE_DATA, &[], names.as_bytes());
    let known = String::from_utf8(response.body).unwrap();
    assert!(known.contains(&a) && known.contains(&b) && !known.contains("127.0.0.1"), "{known}");

    group.brokers[0].kill();
    await_route(namesrv, &[&b]);
    group.in_sync(&[2]);
    hosts.set_entries("127.0.0.2 a.test\n127.0.0.1 b.test");
    group.brokers[0].set("bindAddress=127.0.0.1", "bindAddress=127.0.0.2");
    group.brokers[0].addr.set_ip([127, 0, 0, 2].into());
    group.brokers[0].start();
    group.in_sync(&[1, 2]);
    assert!(eventually(|| group.designate(1).code == response::SUCCESS));
    await_route(namesrv, &[&a, &b]);
    await_send(group.brokers[1].addr, b"forwarded");
    group.await_copy(1, 0);
    assert_eq!(group.brokers[0].client().pull_all("T", 0, 0, 2)[0].body, b"first");
    group.no_panic();
}

#[test]
fn a_pair_that_changes_from_ip_addresses_to_names_keeps_one_entry_for_each_member() {
    let mut pair = Pair::new("addresses-pair", "", "brokerRole=SYNC_MASTER\ninSyncReplicas=2");
    let Some(hosts) = Hosts::new(&pair.master.dir) else { return };
    hosts.set_entries("127.0.0.1 a.test b.test");
    let file = pair.master.store().join("groupSettings.json");
    let lists = |address: &str| std::fs::read_to_string(&file).is_ok_and(|text| text.contains(address));
    pair.master.start();
    pair.slave.start();
    let former = pair.slave.addr.to_string();
    assert!(eventually(|| lists(&former)));
    let [b, a] = [(&mut pair.slave, "b.test"), (&mut pair.master, "a.test")].map(|(broker, host)| {
        broker.stop();
        name(broker, host, &hosts)
    });
    pair.master.start();
    pair.slave.start();
    await_send(pair.master.addr, b"copied");
    await_route(pair.namesrv.addr, &[&a, &b]);
    assert!(eventually(|| lists(&b) && !lists(&former)));
    assert_eq!(finding(pair.master.addr, "twoMasters"), "");
}

/// The *recipe* is how Testcontainers gives a broker in a container its mapped address: it changes `brokerIP1`,
/// `listenPort` and `brokerPermission` at run time.
#[test]
fn the_testcontainers_recipe_changes_the_route_and_keeps_the_socket() {
    let server = Server::start("addresses-recipe", "grpcPort=0\nforceRegister=false");
    assert!(server.log().contains("boot success"));
    server.client().create_topic("T", 1);
    let set = |key: &str, value: &dyn ToString| {
        admin(server.namesrv, &format!("updateBrokerConfig -b {} -k {key} -v {}", server.broker, value.to_string()))
    };
    // Nothing listens on a mapped port inside the container.
    let mapped = free_port();
    set("brokerIP1", &"localhost");
    let said = set("listenPort", &mapped).to_string();
    set("brokerPermission", &6);
    assert!(said.contains(&format!("routes now name localhost:{mapped}")), "{said}");
    await_route(server.namesrv, &[&format!("localhost:{mapped}")]);
    assert!(server.client().text(GET_BROKER_CONFIG, &[]).contains(&format!("\nlistenPort={mapped}\n")));
    assert_eq!(server.namesrv_client().text(GET_MISSING_BROKERS, &[]), "[]");
    check_gateway_and_console(&server);

    set("listenPort", &server.broker.port());
    set("brokerIP1", &"127.0.0.1");
    await_route(server.namesrv, &[&server.broker]);
    server.check_healthy("the recipe and its reversal");
}

#[test]
fn the_recipe_moves_no_replica_of_a_group() {
    let check = |namesrv: SocketAddr, master: SocketAddr, slave: SocketAddr| {
        for broker in [master, slave] {
            for line in ["brokerIP1=127.0.0.9", "brokerIP2=127.0.0.9"] {
                let refused = update(broker, line);
                assert!(refused.code != response::SUCCESS && refused.remark.unwrap().contains("group depends on it"));
            }
            let waiting = update(broker, &format!("listenPort={}", free_port()));
            assert_eq!(waiting.remark.unwrap(), "waiting for a restart: listenPort");
        }
        await_send(master, b"x");
        await_route(namesrv, &[&master, &slave]);
    };
    let pair = Pair::start("addresses-slip-pair", "", "");
    await_send(pair.master.addr, b"x");
    assert!(eventually(|| pair.slave.client().bounds("T", 0).1 > 0));
    check(pair.namesrv.addr, pair.master.addr, pair.slave.addr);

    let group = Group::synced("addresses-slip-group", 2, "allAckInSyncStateSet=true");
    check(group.servers[NAME_SERVER].addr, group.brokers[0].addr, group.brokers[1].addr);
    group.elect(1);
    await_route(group.servers[NAME_SERVER].addr, &[&group.brokers[1].addr, &group.brokers[0].addr]);
}

#[test]
fn the_outside_port_gives_outside_addresses_in_every_response_and_through_a_failover() {
    let outside = free_address();
    let port = format!("namesrvOutsidePort={}", outside.port());
    let mut group = Group::start_with("addresses-outside", 2, "allAckInSyncStateSet=true", &port);
    group.in_sync(&[1, 2]);
    group.client_of_master().create_topic("T", 1);
    let inside = [0, 1].map(|index| group.brokers[index].addr);
    let relays = inside.map(Relay::to);
    let [a, b] = relays.each_ref().map(|relay| relay.address);
    let set =
        |broker, address| assert_eq!(update(broker, &format!("outsideAddress={address}")).code, response::SUCCESS);
    set(inside[0], a);
    await_route(outside, &[&a, &inside[1]]);
    let doctor = || run_admin(group.servers[NAME_SERVER].addr, "doctor").stdout;
    assert!(eventually(|| doctor().contains(&format!("has no outsideAddress, unlike {}", inside[0]))), "{}", doctor());
    set(inside[1], a);
    await_finding(inside[1], "outsideAddress", &inside[0].to_string());
    set(inside[1], b);
    assert!(eventually(|| finding(inside[1], "outsideAddress").is_empty()));
    await_route(outside, &[&a, &b]);
    assert!(!doctor().contains("has no outsideAddress"));
    await_route(group.servers[NAME_SERVER].addr, &[&inside[0], &inside[1]]);

    let is_outside =
        |text: &str| text.contains(&a.to_string()) && inside.iter().all(|it| !text.contains(&it.to_string()));
    let ask = |code| Client::connect(outside).text(code, &[("clusterName", "DefaultCluster"), ("brokerName", NAME)]);
    for code in [GET_BROKER_CLUSTER_INFO, GET_BROKER_MEMBER_GROUP, GET_SYSTEM_TOPIC_LIST_FROM_NS] {
        assert!(is_outside(&ask(code)), "{}", ask(code));
    }
    let listed = admin(outside, "clusterList").to_string();
    assert!(is_outside(&listed), "{listed}");
    admin(outside, "sendMessage -t T -p before");

    group.brokers[0].kill();
    await_send(inside[1], b"after");
    await_route(outside, &[&b]);
    assert!(is_outside(&ask(GET_MISSING_BROKERS)), "{}", ask(GET_MISSING_BROKERS));
    assert_eq!(Client::connect(b).pull_all("T", 0, 0, 2)[0].body, b"before");
}

#[test]
fn standalone_has_an_outside_port_at_which_no_broker_can_register() {
    let outside = free_address();
    let settings = format!("namesrvOutsidePort={}\noutsideAddress=mq.test:1\ngrpcPort=0", outside.port());
    let server = Server::start("addresses-standalone", &settings);
    server.client().create_topic("T", 1);
    await_route(outside, &[&"mq.test:1"]);
    await_route(server.namesrv, &[&server.broker]);
    Grpc::connect(&server).send(&grpc::message("T", "x", |_| {}));
    for bad in ["mq.test", "mq.test:0", "http://mq.test:1", "a;b:1", "0.0.0.0:1", "[::]:1"] {
        let refused = update(server.broker, &format!("outsideAddress={bad}"));
        assert!(refused.code != response::SUCCESS && refused.remark.unwrap().contains("outsideAddress"), "{bad}");
    }
    let fields = [("clusterName", "c"), ("brokerName", "n"), ("brokerAddr", "n.test:1"), ("brokerId", "0")];
    let refused = Client::connect(outside).call(REGISTER_BROKER, &fields, b"");
    assert!(refused.remark.unwrap().contains("namesrvOutsidePort"));
    let all: ClusterInfo =
        fastjson::from_slice(&server.namesrv_client().ok(GET_BROKER_CLUSTER_INFO, &[], b"").body).unwrap();
    assert_eq!(all.broker_addr_table.len(), 1);
}
