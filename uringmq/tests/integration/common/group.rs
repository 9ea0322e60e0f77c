//! A broker group under one controller, with each broker in its own process.
//!
//! A broker has an *index* in [`Group::brokers`], from 0, and an *id* at the controller, from 1. Brokers start in
//! order, so the first is the first master, and the id is normally the index plus 1. [`Group::in_sync`] takes ids, and
//! [`Group::elect`] an index.
use super::controllers::{await_leader, ok_at_leader};
use super::{Node, test_dir};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use uringmq_kit::{Client, free_port, until, wait_for};
use uringmq_proto::body::controller::{BrokerReplicasInfo, EpochCache, ReplicasInfo};
use uringmq_proto::codes::request::{
    CONTROLLER_ELECT_MASTER, CONTROLLER_GET_SYNC_STATE_DATA, GET_BROKER_EPOCH_CACHE, GET_BROKER_HA_STATUS,
    VIEW_MESSAGE_BY_ID,
};
use uringmq_proto::codes::response::{SUCCESS, SYSTEM_BUSY};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;

/// The `brokerName` of all brokers.
pub(crate) const NAME: &str = "group";
/// The segment size of [`Node::broker`].
pub(crate) const SEGMENT_BYTES: u64 = 1 << 20;

/// The positions in [`Group::servers`].
pub(crate) const CONTROLLER: usize = 0;
pub(crate) const NAME_SERVER: usize = 1;

pub(crate) struct Group {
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
    pub(crate) fn start(name: &str, count: usize, more: &str) -> Self {
        Group::start_with(name, count, more, "")
    }

    /// Like `start`, but also waits until all brokers are in the SyncStateSet.
    pub(crate) fn synced(name: &str, count: usize, more: &str) -> Self {
        let group = Group::start(name, count, more);
        group.in_sync(&Vec::from_iter(1..=count as i64));
        group
    }

    /// Like `start`; `of_all` holds settings for every server, including the controller and the NameServer.
    pub(crate) fn start_with(name: &str, count: usize, more: &str, of_all: &str) -> Self {
        let dir = test_dir(name);
        let of_controller = format!("scanNotActiveBrokerInterval=500\nscanInactiveMasterInterval=500\n{of_all}");
        let servers = vec![
            Node::controller(dir.join("controller"), 0, &[free_port()], &of_controller).started(),
            Node::on_free_port("namesrv", dir.join("namesrv"), of_all).started(),
        ];
        let mut group = Group {
            controller: servers[CONTROLLER].addr,
            namesrv: servers[NAME_SERVER].addr,
            brokers: Vec::new(),
            servers,
            more: format!("{more}\n{of_all}"),
            dir: Some(dir),
        };
        (0..count).for_each(|_| group.add());
        group
    }

    /// A handle that owns no processes, for querying this group from another thread.
    pub(crate) fn observer(&self) -> Group {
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
    pub(crate) fn ask_at(&mut self, controller: SocketAddr) {
        self.controller = controller;
    }

    /// The settings of brokers that are added from now on.
    pub(crate) fn set_more(&mut self, more: &str) {
        more.clone_into(&mut self.more);
    }

    /// Starts one more broker.
    pub(crate) fn add(&mut self) {
        self.add_stopped().start();
    }

    pub(crate) fn add_stopped(&mut self) -> &mut Node {
        let dir = self.dir.as_ref().expect("no observer").join(format!("broker-{}", self.brokers.len()));
        let settings = format!(
            "enableControllerMode=true\ncontrollerAddr={}\nnamesrvAddr={}\nbrokerName={NAME}\n\
             syncBrokerMetadataPeriod=500\nbrokerHeartbeatInterval=300\nslaveReadEnable=true\nslaveTimeout=30000\n{}",
            self.controller, self.namesrv, self.more
        );
        self.brokers.push(Node::broker(dir, &settings));
        self.brokers.last_mut().expect("just added")
    }

    /// Starts the stopped controller, and waits until it leads.
    pub(crate) fn start_controller(&mut self) {
        self.servers[CONTROLLER].start();
        await_leader(&[self.controller]);
    }

    pub(crate) fn controller(&self) -> Client {
        Client::connect(self.controller)
    }

    fn info(&self) -> ReplicasInfo {
        let answer = ok_at_leader(
            &mut self.controller(),
            CONTROLLER_GET_SYNC_STATE_DATA,
            &[],
            format!("[\"{NAME}\"]").as_bytes(),
        );
        let mut all: BrokerReplicasInfo = fastjson::from_slice(&answer.body).expect("a table");
        all.replicas_info_table.remove(NAME).unwrap_or_default()
    }

    pub(crate) fn master_address(&self) -> Option<SocketAddr> {
        self.info().master_address.map(|address| address.parse().expect("an address"))
    }

    /// The master's index in `brokers` and its epoch, if the group has a master.
    pub(crate) fn try_master(&self) -> Option<(usize, i32)> {
        let info = self.info();
        let address: SocketAddr = info.master_address?.parse().expect("an address");
        let index = self.brokers.iter().position(|broker| broker.addr == address).expect("one of ours");
        Some((index, info.master_epoch))
    }

    pub(crate) fn master(&self) -> (usize, i32) {
        until("a master", || self.try_master())
    }

    /// Waits until a broker other than `brokers[old]` is elected. Returns its index and epoch.
    pub(crate) fn await_other_master(&self, old: usize) -> (usize, i32) {
        until("another master", || self.try_master().filter(|(new, _)| *new != old))
    }

    /// The broker id that the controller assigned to `brokers[index]`.
    pub(crate) fn id_of(&self, index: usize) -> i64 {
        let info = self.info();
        let address = self.brokers[index].addr.to_string();
        let all = info.in_sync_replicas.iter().chain(&info.not_in_sync_replicas);
        all.clone().find(|one| one.broker_address == address).map(|one| one.broker_id).expect("it is registered")
    }

    /// Waits until the controller has noticed that the broker with this id is down.
    pub(crate) fn await_dead(&self, id: i64) {
        wait_for(&format!("the death of broker {id}"), || self.is_alive(id) == Some(false));
    }

    /// Whether the controller counts the broker with this id as alive; `None` if it does not know the id.
    pub(crate) fn is_alive(&self, id: i64) -> Option<bool> {
        let info = self.info();
        let mut all = info.in_sync_replicas.into_iter().chain(info.not_in_sync_replicas);
        all.find(|one| one.broker_id == id).map(|one| one.alive)
    }

    /// Elects a broker as an operator would, as soon as the controller permits it.
    pub(crate) fn elect(&self, index: usize) {
        let id = self.id_of(index);
        wait_for("the election", || self.designate(id).code == SUCCESS);
    }

    /// Asks the controller once to elect the broker with this id.
    pub(crate) fn designate(&self, id: i64) -> OwnedCommand {
        let id = id.to_string();
        let fields =
            [("clusterName", "DefaultCluster"), ("brokerName", NAME), ("brokerId", &id), ("designateElect", "true")];
        self.controller().call(CONTROLLER_ELECT_MASTER, &fields, b"")
    }

    /// The broker ids in the SyncStateSet.
    pub(crate) fn set(&self) -> BTreeSet<i64> {
        self.info().in_sync_replicas.iter().map(|one| one.broker_id).collect()
    }

    /// Waits until the SyncStateSet consists of exactly these broker ids.
    pub(crate) fn in_sync(&self, ids: &[i64]) {
        let wanted: BTreeSet<i64> = ids.iter().copied().collect();
        wait_for(&format!("SyncStateSet {wanted:?}"), || self.set() == wanted);
    }

    /// Waits until the elected broker reports that it is the master, and returns a client connected to it.
    pub(crate) fn client_of_master(&self) -> Client {
        until("a master that serves", || {
            let mut client = Client::try_connect(self.master_address()?)?;
            let status = client.try_call(GET_BROKER_HA_STATUS, &[], b"")?;
            String::from_utf8_lossy(&status.body).contains("\"master\":true").then_some(client)
        })
    }

    /// Creates a topic at the master, and returns the client that did so.
    pub(crate) fn client_with_topic(&self, topic: &str, queues: i32) -> Client {
        let mut client = self.client_of_master();
        client.create_topic(topic, queues);
        client
    }

    /// Waits until the elected broker has taken over; it refuses lookups until then. Before that, the SyncStateSet is
    /// the inherited one, and may have members that the master is about to remove.
    pub(crate) fn await_take_over(&self) {
        let fields = [("topic", "any"), ("offset", "0")];
        wait_for("the master's take-over", || {
            self.client_of_master().call(VIEW_MESSAGE_BY_ID, &fields, b"").code != SYSTEM_BUSY
        });
    }

    /// A broker's epochs as `(epoch, start offset, end offset)`, according to `GET_BROKER_EPOCH_CACHE`.
    pub(crate) fn epochs(&self, index: usize) -> Vec<(i32, i64, i64)> {
        let cache = self.epoch_cache(index).expect("it serves");
        cache.epoch_list.iter().map(|one| (one.epoch, one.start_offset, one.end_offset)).collect()
    }

    fn epoch_cache(&self, index: usize) -> Option<EpochCache> {
        let answer = Client::try_connect(self.brokers[index].addr)?.try_call(GET_BROKER_EPOCH_CACHE, &[], b"")?;
        assert_eq!(answer.code, SUCCESS, "{:?}", answer.remark);
        Some(fastjson::from_slice(&answer.body).expect("epochs"))
    }

    /// The maximum offset of a broker's commit log.
    fn written(&self, index: usize) -> u64 {
        until("a broker that serves", || self.epoch_cache(index)).max_offset as u64
    }

    /// Waits until the log of `slave` is as long as that of `master` is now.
    pub(crate) fn await_copy(&self, slave: usize, master: usize) {
        let end = self.written(master);
        wait_for("the slave's copy of the log", || self.written(slave) >= end);
    }

    /// Waits until all commit logs end at the same offset, and asserts that they are byte-identical. No client may send
    /// meanwhile.
    pub(crate) fn same_logs(&self) {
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
    pub(crate) fn erase_log_tail(&self, index: usize, from: u64) {
        let name = format!("commitlog/{:020}", from - from % SEGMENT_BYTES);
        let path = self.brokers[index].store().join(name);
        let mut bytes = std::fs::read(&path).expect("the last segment");
        let lost = &mut bytes[(from % SEGMENT_BYTES) as usize..];
        assert!(lost.iter().any(|byte| *byte != 0), "nothing to lose behind {from}");
        lost.fill(0);
        std::fs::write(&path, bytes).expect("the last segment, changed");
    }

    pub(crate) fn no_panic(&self) {
        for (index, broker) in self.brokers.iter().enumerate() {
            let log = broker.log();
            assert!(!log.contains("panic") && !log.contains("queue offset gap"), "broker {index}: {log}");
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // A failed test keeps its directory for inspection.
        if !std::thread::panicking()
            && let Some(dir) = self.dir.take()
        {
            self.brokers.iter_mut().for_each(|broker| broker.kill());
            let _ = std::fs::remove_dir_all(dir); // the next run removes any leftovers
        }
    }
}
/// Makes every send wait for all members of the SyncStateSet.
pub(crate) const ALL_ACK: &str = "allAckInSyncStateSet=true";
/// Settings that keep a dead member in the SyncStateSet.
pub(crate) const NEVER_SHRINKS: &str = "checkSyncStateSetPeriod=600000\nshrinkSyncStateSetOnDisconnect=false";
