//! Starts controllers, and sends them the requests of simulated brokers. Those brokers belong to the cluster `c`.
use super::{Node, binary, test_dir, tool};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, free_port, until};
use uringmq_proto::body::controller::{BrokerReplicasInfo, ReplicasInfo};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{CONTROLLER_NOT_LEADER, SUCCESS};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;

/// Starts a group of controllers, each in a subdirectory of `dir`.
pub(crate) fn start_all(dir: &Path, count: usize, settings: &str) -> Vec<Node> {
    let ports = Vec::from_iter((0..count).map(|_| free_port()));
    (0..count).map(|n| Node::controller(dir.join(format!("n{n}")), n, &ports, settings).started()).collect()
}

/// Waits until all controllers in `addrs` report the same leader, which must be one of them. Returns its index.
pub(crate) fn await_leader(addrs: &[SocketAddr]) -> usize {
    until(&format!("one leader among the controllers {addrs:?}"), || {
        let named: Vec<Option<SocketAddr>> = addrs
            .iter()
            .map(|addr| {
                let metadata = Client::try_connect(*addr)?.call(request::CONTROLLER_GET_METADATA_INFO, &[], b"");
                let leader = metadata.get("controllerLeaderAddress")?.parse().expect("an address");
                let leads = metadata.get("isLeader") == Some("true");
                assert_eq!(leads, leader == *addr, "{metadata:?}");
                Some(leader)
            })
            .collect();
        let leader = named[0].and_then(|leader| addrs.iter().position(|addr| *addr == leader));
        let all_agree = named.iter().all(|one| *one == named[0]);
        leader.filter(|_| all_agree)
    })
}

/// Sends a request to the leader that `client` is connected to, and follows `CONTROLLER_NOT_LEADER` as a broker does.
/// A leader responds with that code whenever its followers miss one Raft heartbeat. A lone controller must not.
fn call_leader(client: &mut Client, code: i32, fields: &[(&str, &str)], body: &[u8]) -> OwnedCommand {
    let response = client.call(code, fields, body);
    if response.code != CONTROLLER_NOT_LEADER {
        return response;
    }
    until("a response of the leader", || {
        let metadata = client.ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"");
        assert!(metadata.get("peers").is_some_and(|peers| peers.matches(';').count() > 1), "{response:?}");
        let leader = metadata.get("controllerLeaderAddress")?.parse().expect("an address");
        let response = Client::try_connect(leader)?.call(code, fields, body);
        (response.code != CONTROLLER_NOT_LEADER).then_some(response)
    })
}

/// A [`call_leader`] that must succeed.
pub(crate) fn ok_at_leader(client: &mut Client, code: i32, fields: &[(&str, &str)], body: &[u8]) -> OwnedCommand {
    let response = call_leader(client, code, fields, body);
    assert_eq!(response.code, SUCCESS, "code {code} {fields:?}: {:?}", response.remark);
    response
}

/// Runs `uringmq admin` with `line` split at spaces. Returns its JSON output, or its standard error if it fails.
pub(crate) fn admin(line: &str) -> Result<serde_json::Value, String> {
    let printed = tool::run(&format!("admin {line} --json")).into_result()?;
    Ok(serde_json::from_str(&printed).expect("JSON"))
}

/// Sends one `BROKER_HEARTBEAT` on `client`'s connection. The broker then counts as alive for `timeout_ms`.
pub(crate) fn beat(client: &mut Client, group: &str, id: i64, timeout_ms: u64, max_offset: u64) {
    let (id, time, offset) = (id.to_string(), timeout_ms.to_string(), max_offset.to_string());
    let fields = [
        ("clusterName", "c"),
        ("brokerName", group),
        ("brokerAddr", "127.0.0.1:1"),
        ("brokerId", id.as_str()),
        ("epoch", "0"),
        ("maxOffset", &offset),
        ("heartbeatTimeoutMills", &time),
    ];
    client.ok(request::BROKER_HEARTBEAT, &fields, b"");
}

/// Claims a broker id in `group`, which the controllers create if it is new.
pub(crate) fn apply_id(client: &mut Client, group: &str, id: i64, address: &str) {
    let (id, code) = (id.to_string(), format!("{address};1"));
    let fields =
        [("clusterName", "c"), ("brokerName", group), ("appliedBrokerId", id.as_str()), ("registerCheckCode", &code)];
    ok_at_leader(client, request::CONTROLLER_APPLY_BROKER_ID, &fields, b"");
}

/// Asks for an election as the broker `id` would, and returns the response code.
pub(crate) fn elect(client: &mut Client, group: &str, id: i64) -> i32 {
    let id = id.to_string();
    let fields = [("clusterName", "c"), ("brokerName", group), ("brokerId", id.as_str()), ("designateElect", "false")];
    call_leader(client, request::CONTROLLER_ELECT_MASTER, &fields, b"").code
}

/// Proposes a SyncStateSet as `master`, and returns the response code. `epochs` are the master epoch and the
/// SyncStateSet epoch that this master knows.
pub(crate) fn alter(client: &mut Client, group: &str, master: i64, epochs: (i32, i32), set: &[i64]) -> i32 {
    let (master, epoch) = (master.to_string(), epochs.0.to_string());
    let body = format!("{{\"syncStateSet\":{set:?},\"syncStateSetEpoch\":{}}}", epochs.1);
    let fields = [("brokerName", group), ("masterBrokerId", master.as_str()), ("masterEpoch", &epoch)];
    call_leader(client, request::CONTROLLER_ALTER_SYNC_STATE_SET, &fields, body.as_bytes()).code
}

/// The state of a broker group, according to `CONTROLLER_GET_SYNC_STATE_DATA`.
pub(crate) fn state(client: &mut Client, group: &str) -> ReplicasInfo {
    let answer =
        ok_at_leader(client, request::CONTROLLER_GET_SYNC_STATE_DATA, &[], format!("[\"{group}\"]").as_bytes());
    let mut info: BrokerReplicasInfo = fastjson::from_slice(&answer.body).expect("a table");
    info.replicas_info_table.remove(group).unwrap_or_else(|| panic!("no group {group}"))
}

/// Returns a group's master id, master epoch, SyncStateSet and SyncStateSet epoch.
pub(crate) fn view(client: &mut Client, group: &str) -> (Option<i64>, i32, Vec<i64>, i32) {
    let info = state(client, group);
    let set = info.in_sync_replicas.iter().map(|one| one.broker_id).collect();
    (info.master_broker_id, info.master_epoch, set, info.sync_state_set_epoch)
}

/// Whether exactly one broker id has been assigned in `group`.
pub(crate) fn has_one_id(client: &mut Client, group: &str) -> bool {
    let fields = [("clusterName", "c"), ("brokerName", group)];
    ok_at_leader(client, request::CONTROLLER_GET_NEXT_BROKER_ID, &fields, b"").get("nextBrokerId") == Some("2")
}

/// The controllers of group `c` that were ever started, by number.
pub(crate) struct Controllers {
    pub dir: PathBuf,
    pub nodes: BTreeMap<u64, Node>,
    pub addrs: BTreeMap<u64, SocketAddr>,
    /// Additional settings for every controller.
    pub more: String,
    /// The executable for controllers that are started later.
    pub binary: PathBuf,
}

impl Controllers {
    /// Creates an empty group without starting a controller.
    pub(crate) fn new(name: &str, more: &str) -> Self {
        Controllers {
            dir: test_dir(name),
            nodes: BTreeMap::new(),
            addrs: BTreeMap::new(),
            more: more.to_owned(),
            binary: binary().into(),
        }
    }

    pub(crate) fn three(name: &str, more: &str) -> Self {
        let mut all = Controllers::new(name, more);
        (0..3).for_each(|n| all.start(n, &[0, 1, 2]));
        all.leader(&[0, 1, 2]);
        all
    }

    /// The `controllerDLegerPeers` entry of controller `n`, such as `n0-host:port`. Allocates its port on first use.
    pub(crate) fn peer(&mut self, n: u64) -> String {
        format!("n{n}-{}", self.addrs.entry(n).or_insert_with(|| ([127, 0, 0, 1], free_port()).into()))
    }

    /// Starts controller `n` on its existing files, with `peers` as its `controllerDLegerPeers`.
    pub(crate) fn start(&mut self, n: u64, peers: &[u64]) {
        let peers = Vec::from_iter(peers.iter().map(|peer| self.peer(*peer))).join(";");
        let conf = format!(
            "bindAddress={}\ncontrollerDLegerGroup=c\ncontrollerDLegerPeers={peers}\ncontrollerDLegerSelfId=n{n}\n\
             controllerStorePath=store\n{}\n",
            self.addrs[&n].ip(),
            self.more
        );
        self.nodes.remove(&n);
        let mut node = Node::new("controller", self.dir.join(format!("n{n}")), conf, self.addrs[&n].port());
        node.binary.clone_from(&self.binary);
        node.start();
        self.nodes.insert(n, node);
    }

    pub(crate) fn kill(&mut self, n: u64) {
        self.nodes.get_mut(&n).expect("it was started").kill();
    }

    /// Waits until the controllers `among` agree that one of them is the leader, and returns its number.
    pub(crate) fn leader(&self, among: &[u64]) -> u64 {
        among[await_leader(&Vec::from_iter(among.iter().map(|n| self.addrs[n])))]
    }

    /// Runs a subcommand against controller `n`.
    pub(crate) fn admin(&self, n: u64, line: &str) -> Result<serde_json::Value, String> {
        admin(&format!("{line} -a {} --timeout 60", self.addrs[&n]))
    }

    /// Starts controller `new` and adds it to the group, in place of `old` if given. `peers[0]` must be a current
    /// member.
    pub(crate) fn join(&mut self, new: u64, peers: &[u64], old: Option<u64>) {
        self.start(new, &[peers, &[new]].concat());
        let verb = old.map_or("addController".to_owned(), |old| format!("replaceController -i n{old}"));
        let line = format!("{verb} -p {}", self.peer(new));
        self.admin(peers[0], &line).unwrap();
    }

    /// Lists the members, as reported by the leader that controller `n` knows. Asserts that all are voters.
    pub(crate) fn members(&self, n: u64) -> Vec<u64> {
        let listed = self.admin(n, "getControllerMembers").unwrap();
        let rows = listed.as_array().unwrap();
        assert!(rows.iter().all(|row| row["votes"] == true), "{listed}");
        rows.iter().map(|row| row["id"].as_str().unwrap()[1..].parse().unwrap()).collect()
    }

    #[track_caller]
    pub(crate) fn refuses(&self, n: u64, line: &str, why: &str) {
        let said = self.admin(n, line).expect_err(line);
        assert!(said.contains(why), "{line}: {said}");
    }

    pub(crate) fn client_of_leader(&self, among: &[u64]) -> Client {
        Client::connect(self.addrs[&self.leader(among)])
    }

    /// Whether the leader of the controllers `among` has assigned exactly one broker id in `group`.
    pub(crate) fn knows(&self, among: &[u64], group: &str) -> bool {
        has_one_id(&mut self.client_of_leader(among), group)
    }
}
