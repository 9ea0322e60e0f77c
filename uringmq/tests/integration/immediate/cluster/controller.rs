//! Tests runtime changes of the controller's keys. A simulated broker is a connection that sends heartbeats, plus a
//! socket that receives notifications.
use super::{goes_idle, stays};
use crate::common::controllers::{apply_id, beat, elect, state};
use crate::common::{Node, test_dir};
use crate::controllers::alone;
use crate::immediate::Key;
use crate::several::silent::accepting;
use std::io::Read;
use std::net::TcpListener;
use std::time::Duration;
use uringmq_kit::{Client, eventually, frames, until};
use uringmq_proto::codes::request::NOTIFY_BROKER_ROLE_CHANGED;
use uringmq_proto::codes::response;

const LONG_MS: u64 = 600_000;

probes! { CONTROLLER:
    log_level => "logLevel",
    unclean_election => "enableElectUncleanMaster",
    notify_role_changed => "notifyBrokerRoleChanged",
    broker_scan_interval => "scanNotActiveBrokerInterval",
    master_scan_interval => "scanInactiveMasterInterval",
}

struct Controller {
    server: Node,
    client: Client,
    /// A non-blocking listener whose address all simulated brokers register.
    brokers: TcpListener,
}

impl Controller {
    fn start(key: &Key, settings: &str) -> Self {
        let server = alone::start(&key.dir(), &format!("bindAddress=127.0.0.1\n{settings}"));
        let brokers = accepting();
        brokers.set_nonblocking(true).expect("a socket option");
        Controller { client: server.client(), server, brokers }
    }

    /// Adds a live broker to a group. Returns the connection of its heartbeats.
    fn join(&mut self, group: &str, id: i64) -> Client {
        apply_id(&mut self.client, group, id, &self.brokers.local_addr().expect("its address").to_string());
        let mut broker = self.server.client();
        beat(&mut broker, group, id, LONG_MS, 0);
        broker
    }

    /// Creates a group with broker 1 as its master and the only member of its SyncStateSet.
    fn new_group(&mut self, group: &str) -> Client {
        let master = self.join(group, 1);
        assert_eq!(elect(&mut self.client, group, 1), response::SUCCESS);
        master
    }

    /// Creates a group whose master has disconnected.
    fn new_group_without_master(&mut self, group: &str) {
        drop(self.new_group(group));
        assert!(eventually(|| self.master(group).is_none()));
    }

    fn master(&mut self, group: &str) -> Option<i64> {
        state(&mut self.client, group).master_broker_id
    }
}

fn unclean_election(key: &Key) {
    let mut controller = Controller::start(key, "scanInactiveMasterInterval=3600000");
    controller.new_group_without_master("g");
    let _outsider = controller.join("g", 2);
    assert_eq!(elect(&mut controller.client, "g", 2), response::CONTROLLER_ELECT_MASTER_FAILED);
    key.set(&mut controller.client, "true");
    elect(&mut controller.client, "g", 2);
    assert_eq!(controller.master("g"), Some(2));
}

fn notify_role_changed(key: &Key) {
    let mut controller = Controller::start(key, "notifyBrokerRoleChanged=false");
    let _old = controller.new_group("old");
    assert!(stays(|| controller.brokers.accept().is_err()));
    key.set(&mut controller.client, "true");
    let _new = controller.new_group("new");
    let (mut stream, _) = until("a notification", || controller.brokers.accept().ok());
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).expect("a notification");
    assert_eq!(frames::decode(&bytes).code, NOTIFY_BROKER_ROLE_CHANGED);
}

fn broker_scan_interval(key: &Key) {
    let mut controller = Controller::start(key, "scanNotActiveBrokerInterval=20\nscanInactiveMasterInterval=3600000");
    let silent_master = |controller: &mut Controller, group: &str| {
        let mut master = controller.new_group(group);
        beat(&mut master, group, 1, 1, 0);
        master
    };
    let _master = silent_master(&mut controller, "old");
    assert!(eventually(|| controller.master("old").is_none()));
    key.set(&mut controller.client, "3600000");
    assert!(goes_idle(|n| {
        let group = format!("new-{n}");
        let _master = silent_master(&mut controller, &group);
        stays(|| controller.master(&group) == Some(1))
    }));
}

fn master_scan_interval(key: &Key) {
    let mut controller = Controller::start(key, "scanInactiveMasterInterval=20");
    let returned_master = |controller: &mut Controller, group: &str| {
        controller.new_group_without_master(group);
        let mut broker = controller.server.client();
        beat(&mut broker, group, 1, LONG_MS, 0);
        broker
    };
    let _broker = returned_master(&mut controller, "old");
    assert!(eventually(|| controller.master("old") == Some(1)));
    key.set(&mut controller.client, "3600000");
    assert!(goes_idle(|n| {
        let group = format!("new-{n}");
        let _broker = returned_master(&mut controller, &group);
        stays(|| controller.master(&group).is_none())
    }));
}

fn log_level(key: &Key) {
    let server = Node::on_free_port("controller", test_dir(&key.dir()), "controllerStorePath=store").started();
    crate::immediate::follows_log_level(key, &server, &mut server.client());
}
