//! Probes this broker's NameServers and controllers for `doctor`, whose own host or user may not be admitted to them.
//! Each probe opens a connection of its own, because a kept one can outlive its server unnoticed.
use crate::control::registration::discovery;
use crate::replication::election::Election;
use crate::replication::peers::calls::{SyncError, call_within, connect_unchecked};
use futures_util::future::{join, join_all};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_rules::config::HostPort;
use uringmq_config::properties;
use uringmq_proto::body::controller::BrokerReplicasInfo;
use uringmq_proto::body::on_call::{ALL_OF_CLUSTER, ProbedServer, ProbedServers};
use uringmq_proto::body::route::ClusterInfo;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::CONTROLLERS_MAX;
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::{Conn, Conns};

const TIMEOUT: Duration = Duration::from_secs(3);
/// The settings from which `doctor` judges who may use a server.
const ACCESS_KEYS: [&str; 3] = ["authenticationEnabled", "bindAddress", "nodeAddresses"];
const LEADER: &str = "controllerLeaderAddress";

struct Prober<'a> {
    election: &'a Election,
    conns: Rc<Conns>,
}

struct Probed {
    server: ProbedServer,
    response: Option<OwnedCommand>,
}

impl Probed {
    fn field(&self, name: &str) -> Option<&str> {
        self.response.as_ref()?.get(name).filter(|text| !text.is_empty())
    }

    fn leads(&self) -> bool {
        self.field("isLeader") == Some("true")
    }

    /// The addresses in a controller's list of `ID:HOST:PORT`.
    fn peers(&self) -> Vec<String> {
        let peers = self.field("peers").unwrap_or_default().split(';').take(CONTROLLERS_MAX + 1);
        peers.filter_map(|peer| Some(peer.split_once(':')?.1.parse::<HostPort>().ok()?.to_string())).collect()
    }
}

/// Runs on shard 0.
pub(crate) async fn servers(election: &Election) -> ProbedServers {
    let prober = Prober { election, conns: Rc::default() };
    let listed = discovery::name_servers(election.control.local()).0;
    let name_servers = join_all(listed.iter().map(|at| prober.name_server(at.to_string())));
    let (name_servers, controllers) = join(name_servers, prober.controllers()).await;
    let mut found = ProbedServers::default();
    if let Some(leader) = controllers.iter().find(|controller| controller.leads())
        && let Some(groups) = prober.groups(&leader.server.address).await
    {
        found.leader = Some(leader.server.address.clone());
        found.groups = groups.replicas_info_table;
    }
    found.are_nodes = !election.shard.config().node_keys.is_empty();
    found.name_servers = name_servers;
    found.controllers = controllers.into_iter().map(|controller| controller.server).collect();
    prober.conns.close_all("the probe has ended");
    found
}

impl Prober<'_> {
    async fn connect(&self, address: &str) -> Result<Rc<Conn>, SyncError> {
        connect_unchecked(&self.election.shard, &self.conns, address, Rc::new(NoService)).await
    }

    async fn probe(&self, address: String, code: i32, config_code: i32) -> Probed {
        let mut server = ProbedServer::default();
        let asked = async {
            let conn = self.connect(&address).await?;
            let response = call_within(&conn, code, &[], TIMEOUT).await?;
            server.access = access(&conn, config_code).await;
            Ok::<_, SyncError>(response)
        };
        let outcome = asked.await;
        server.address = address;
        server.problem = outcome.as_ref().err().map(SyncError::to_string);
        Probed { server, response: outcome.ok() }
    }

    async fn name_server(&self, address: String) -> ProbedServer {
        let Probed { mut server, response } =
            self.probe(address, request::GET_BROKER_CLUSTER_INFO, request::GET_NAMESRV_CONFIG).await;
        let info: ClusterInfo = response.and_then(|it| fastjson::from_slice(&it.body).ok()).unwrap_or_default();
        let group = info.broker_addr_table.get(&self.election.shard.config().broker_name);
        server.replicas = group.map_or(0, |group| group.broker_addrs.len());
        server
    }

    async fn controller(&self, address: String) -> Probed {
        let mut probed =
            self.probe(address, request::CONTROLLER_GET_METADATA_INFO, request::GET_CONTROLLER_CONFIG).await;
        if probed.field(LEADER).is_none() {
            probed.server.problem.get_or_insert_with(|| "it knows no leader".to_owned());
        }
        probed
    }

    /// Probes the members that the controllers list, since `controllerAddr` may lack some and name removed ones.
    async fn controllers(&self) -> Vec<Probed> {
        let Some(replicas) = self.election.replicas.as_ref() else { return Vec::new() };
        let known = replicas.controllers.load_full();
        let mut probed = join_all(known.iter().map(|at| self.controller(at.to_string()))).await;
        let informed = probed.iter().filter(|it| it.field(LEADER).is_some()).max_by_key(|it| it.leads());
        let mut members = informed.map(Probed::peers).unwrap_or_default();
        // A lone controller may list an address that only its own host reaches.
        if members.len() == 1 && probed.iter().any(Probed::leads) {
            probed.retain(Probed::leads);
        } else if !members.is_empty() {
            probed.retain(|it| members.contains(&it.server.address));
            members.retain(|member| probed.iter().all(|it| it.server.address != *member));
            probed.extend(join_all(members.into_iter().map(|member| self.controller(member))).await);
        }
        probed
    }

    async fn groups(&self, leader: &str) -> Option<BrokerReplicasInfo> {
        let config = self.election.shard.config();
        let ext = [(ALL_OF_CLUSTER, config.cluster_name.as_str().into())];
        let names = fastjson::to_vec(&[&config.broker_name]);
        let conn = self.connect(leader).await.ok()?;
        let listed = conn.call(request::CONTROLLER_GET_SYNC_STATE_DATA, &ext, &names, TIMEOUT).await.ok()?;
        if listed.code != response::SUCCESS {
            return None;
        }
        fastjson::from_slice(&listed.body).ok()
    }
}

async fn access(conn: &Conn, config_code: i32) -> Option<BTreeMap<String, String>> {
    let config = call_within(conn, config_code, &[], TIMEOUT).await.ok()?;
    let pairs = properties::parse(&String::from_utf8_lossy(&config.body)).ok()?.into_iter();
    Some(pairs.filter(|pair| ACCESS_KEYS.contains(&pair.key.as_str())).map(|pair| (pair.key, pair.value)).collect())
}
