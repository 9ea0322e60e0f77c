//! A broker group under one controller, with each broker in its own process.
use crate::common::{Client, Node, free_port, test_dir, until};
use crate::controllers::{await_leader, ok_at_leader};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use uringmq_proto::body::controller::{BrokerReplicasInfo, EpochCache, ReplicasInfo};
use uringmq_proto::codes::request::VIEW_MESSAGE_BY_ID;
use uringmq_proto::codes::response::SYSTEM_BUSY;
use uringmq_proto::fastjson;

pub const NAME: &str = "group";
pub const SEGMENT_BYTES: u64 = 1 << 20;

pub struct Group {
    controller: SocketAddr,
    namesrv: SocketAddr,
    /// The brokers in start order. The controller assigns their ids in order of registration.
    pub brokers: Vec<Node>,
    /// The controller and the NameServer.
    pub servers: Vec<Node>,
    more: String,
    dir: Option<PathBuf>,
}

impl Group {
    /// A controller, a NameServer and `count` brokers, started one after the other. `more` are settings of all brokers.
    pub fn start(name: &str, count: usize, more: &str) -> Self {
        Group::start_with(name, count, more, "")
    }

    /// Like `start`; `of_all` holds settings for every server, including the controller and the NameServer.
    pub fn start_with(name: &str, count: usize, more: &str, of_all: &str) -> Self {
        let dir = test_dir(name);
        let (controller, namesrv) = (free_port(), free_port());
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let store = dir.join("controller/store");
        let of_controller = format!(
            "controllerDLegerGroup=c\ncontrollerDLegerPeers=n0-127.0.0.1:{controller}\ncontrollerDLegerSelfId=n0\n\
             controllerStorePath={}\nscanNotActiveBrokerInterval=500\nscanInactiveMasterInterval=500\n{of_all}",
            store.display()
        );
        let of_namesrv = format!("listenPort={namesrv}\nbindAddress=127.0.0.1\n{of_all}");
        let mut servers = vec![
            Node::new("controller", dir.join("controller"), of_controller, controller),
            Node::new("namesrv", dir.join("namesrv"), of_namesrv, namesrv),
        ];
        servers.iter_mut().for_each(Node::start);
        let mut group = Group {
            controller: at(controller),
            namesrv: at(namesrv),
            brokers: Vec::new(),
            servers,
            more: format!("{more}\n{of_all}"),
            dir: Some(dir),
        };
        (0..count).for_each(|_| group.add());
        group
    }

    /// A handle that owns no processes, for querying this group from another thread.
    pub fn observer(&self) -> Group {
        Group {
            controller: self.controller,
            namesrv: self.namesrv,
            brokers: Vec::new(),
            servers: Vec::new(),
            more: String::new(),
            dir: None,
        }
    }

    /// Directs later queries to this controller, which must be the leader.
    pub fn ask_at(&mut self, controller: SocketAddr) {
        self.controller = controller;
    }

    /// The settings of brokers that are added from now on.
    pub fn set_more(&mut self, more: &str) {
        more.clone_into(&mut self.more);
    }

    /// Starts one more broker.
    pub fn add(&mut self) {
        self.add_stopped().start();
    }

    pub fn add_stopped(&mut self) -> &mut Node {
        let dir = self.dir.as_ref().expect("no observer").join(format!("broker-{}", self.brokers.len()));
        let port = free_port();
        let conf = format!(
            "enableControllerMode=true\ncontrollerAddr={}\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nbindAddress=127.0.0.1\n\
             listenPort={port}\nnamesrvAddr={}\nstorePathRootDir={}\nbrokerName={NAME}\n\
             mappedFileSizeCommitLog={SEGMENT_BYTES}\nmaxHashSlotNum=10000\nmaxIndexNum=40000\nwarmAheadBytes=0\nshards=2\n\
             registerNameServerPeriod=10000\nsyncBrokerMetadataPeriod=500\nbrokerHeartbeatInterval=300\nslaveReadEnable=true\n\
             slaveTimeout=30000\n{}\n",
            self.controller,
            self.namesrv,
            dir.join("store").display(),
            self.more
        );
        self.brokers.push(Node::new("broker", dir, conf, port));
        self.brokers.last_mut().expect("just added")
    }

    /// Starts the stopped controller, and waits until it leads.
    pub fn start_controller(&mut self) {
        self.servers[0].start();
        await_leader(&[self.controller]);
    }

    pub fn controller(&self) -> Client {
        Client::connect(self.controller)
    }

    fn info(&self) -> ReplicasInfo {
        let answer = ok_at_leader(&mut self.controller(), 1006, &[], format!("[\"{NAME}\"]").as_bytes());
        let mut all: BrokerReplicasInfo = fastjson::from_slice(&answer.body).expect("a table");
        all.replicas_info_table.remove(NAME).unwrap_or_default()
    }

    pub fn master_address(&self) -> Option<SocketAddr> {
        self.info().master_address.map(|address| address.parse().expect("an address"))
    }

    /// The master's index in `brokers` and its epoch, if the group has a master.
    pub fn try_master(&self) -> Option<(usize, i32)> {
        let info = self.info();
        let address: SocketAddr = info.master_address?.parse().expect("an address");
        let index = self.brokers.iter().position(|broker| broker.addr == address).expect("one of ours");
        Some((index, info.master_epoch))
    }

    pub fn master(&self) -> (usize, i32) {
        until("a master", || self.try_master())
    }

    /// The broker id that the controller assigned to `brokers[index]`.
    pub fn id_of(&self, index: usize) -> i64 {
        let info = self.info();
        let address = self.brokers[index].addr.to_string();
        let all = info.in_sync_replicas.iter().chain(&info.not_in_sync_replicas);
        all.clone().find(|one| one.broker_address == address).map(|one| one.broker_id).expect("it is registered")
    }

    /// Waits until the controller has noticed that the broker with this id is down.
    pub fn await_dead(&self, id: i64) {
        until(&format!("the death of broker {id}"), || {
            let info = self.info();
            let mut all = info.in_sync_replicas.into_iter().chain(info.not_in_sync_replicas);
            all.find(|one| one.broker_id == id && !one.alive)
        });
    }

    /// Elects a broker as an operator would, as soon as the controller permits it.
    pub fn elect(&self, index: usize) {
        let id = self.id_of(index).to_string();
        let fields =
            [("clusterName", "DefaultCluster"), ("brokerName", NAME), ("brokerId", &id), ("designateElect", "true")];
        let mut controller = self.controller();
        until("the election", || (controller.call(1002, &fields, b"").code == 0).then_some(()));
    }

    /// The broker ids in the SyncStateSet.
    pub fn set(&self) -> BTreeSet<i64> {
        self.info().in_sync_replicas.iter().map(|one| one.broker_id).collect()
    }

    /// Waits until the SyncStateSet consists of exactly these broker ids.
    pub fn in_sync(&self, ids: &[i64]) {
        let wanted: BTreeSet<i64> = ids.iter().copied().collect();
        until(&format!("SyncStateSet {wanted:?}"), || (self.set() == wanted).then_some(()));
    }

    /// Waits until the elected broker reports that it is the master, and returns a client connected to it.
    pub fn client_of_master(&self) -> Client {
        until("a master that serves", || {
            let mut client = Client::try_connect(self.master_address()?)?;
            let status = client.ask(907, 0, &[], b"");
            let answer = std::iter::from_fn(|| client.receive()).find(|answer| answer.opaque == status)?;
            let text = String::from_utf8_lossy(&answer.body).into_owned();
            text.contains("\"master\":true").then_some(client)
        })
    }

    /// Waits until the elected broker has taken over; it refuses lookups until then. Before that, the SyncStateSet is
    /// the inherited one, and may have members that the master is about to remove.
    pub fn await_take_over(&self) {
        let fields = [("topic", "any"), ("offset", "0")];
        until("the master's take-over", || {
            (self.client_of_master().call(VIEW_MESSAGE_BY_ID, &fields, b"").code != SYSTEM_BUSY).then_some(())
        });
    }

    /// A broker's epochs as `(epoch, start offset, end offset)`, according to `GET_BROKER_EPOCH_CACHE`.
    pub fn epochs(&self, index: usize) -> Vec<(i32, i64, i64)> {
        let cache = self.epoch_cache(index).expect("it serves");
        cache.epoch_list.iter().map(|one| (one.epoch, one.start_offset, one.end_offset)).collect()
    }

    fn epoch_cache(&self, index: usize) -> Option<EpochCache> {
        let mut client = Client::try_connect(self.brokers[index].addr)?;
        let asked = client.ask(1007, 0, &[], b"");
        let answer = std::iter::from_fn(|| client.receive()).find(|answer| answer.opaque == asked)?;
        assert_eq!(answer.code, 0, "{:?}", answer.remark);
        Some(fastjson::from_slice(&answer.body).expect("epochs"))
    }

    /// The maximum offset of a broker's commit log.
    fn written(&self, index: usize) -> u64 {
        until("a broker that serves", || self.epoch_cache(index)).max_offset as u64
    }

    /// Waits until the log of `slave` is as long as that of `master` is now.
    pub fn await_copy(&self, slave: usize, master: usize) {
        let end = self.written(master);
        until("the slave's copy of the log", || (self.written(slave) >= end).then_some(()));
    }

    /// Waits until all commit logs end at the same offset, and asserts that they are byte-identical. No client may send
    /// meanwhile.
    pub fn same_logs(&self) {
        let (master, _) = self.master();
        let is_everywhere = |end: &u64| (0..self.brokers.len()).all(|index| self.written(index) == *end);
        let end = until("the same end of the log", || Some(self.written(master)).filter(is_everywhere));
        for start in (0..end).step_by(SEGMENT_BYTES as usize) {
            let name = format!("commitlog/{start:020}");
            let read = |index: usize| std::fs::read(self.brokers[index].store().join(&name)).expect(&name);
            let (bytes, first) = ((end - start).min(SEGMENT_BYTES) as usize, read(0));
            for index in 1..self.brokers.len() {
                assert!(first[..bytes] == read(index)[..bytes], "{name} of broker {index} differs");
            }
        }
    }

    /// Simulates the loss of unsynced data in a power failure: zeroes a stopped broker's last segment from offset
    /// `from`.
    pub fn erase_log_tail(&self, index: usize, from: u64) {
        let name = format!("commitlog/{:020}", from - from % SEGMENT_BYTES);
        let path = self.brokers[index].store().join(name);
        let mut bytes = std::fs::read(&path).expect("the last segment");
        let lost = &mut bytes[(from % SEGMENT_BYTES) as usize..];
        assert!(lost.iter().any(|byte| *byte != 0), "nothing to lose behind {from}");
        lost.fill(0);
        std::fs::write(&path, bytes).expect("the last segment, changed");
    }

    pub fn no_panic(&self) {
        for (index, broker) in self.brokers.iter().enumerate() {
            let log = broker.log();
            assert!(!log.contains("panic") && !log.contains("queue offset gap"), "broker {index}: {log}");
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(dir) = self.dir.take().filter(|_| !std::thread::panicking()) {
            self.brokers.iter_mut().for_each(|broker| broker.kill());
            let _ = std::fs::remove_dir_all(dir); // the next run removes any leftovers
        }
    }
}
