//! Blocking requests to the NameServers and controllers of nodes.
use super::args::{CONTROLLER_PORT, NAMESRV_PORT, endpoint};
use super::card::Card;
use super::group::Group;
use super::waiting::{Setback, Step};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use std::{io, thread};
use uringmq_config::properties;
use uringmq_net::blocking::{self, Client, Timeouts};
use uringmq_net::client::{Framing, Request};
use uringmq_proto::body::controller::{BrokerReplicasInfo, ReplicasInfo};
use uringmq_proto::body::on_call::MissingBroker;
use uringmq_proto::body::route::ClusterInfo;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::fastjson;
use uringmq_proto::headers::route::PutKvConfig;
use uringmq_security::Transport;

const TIMEOUTS: Timeouts =
    Timeouts { connect: Duration::from_secs(1), write: Duration::from_secs(3), read: Duration::from_secs(3) };

pub(super) struct Connection<'a> {
    transport: &'a Transport,
    address: String,
    client: Client,
}

impl<'a> Connection<'a> {
    pub(crate) fn open(transport: &'a Transport, address: &str) -> Result<Self, String> {
        let stream = blocking::connect_peer(address, transport, TIMEOUTS).map_err(|error| explain(address, &error))?;
        Ok(Connection { transport, address: address.to_owned(), client: Client::new(stream, Framing::default()) })
    }

    /// Returns the response only if it is a success.
    pub(crate) fn call(&mut self, code: i32, ext: &[(&str, Value<'_>)], body: &[u8]) -> Result<OwnedCommand, String> {
        let request = Request { code, ext, body, signer: self.transport.credentials() };
        let answer = self.client.call(request).map_err(|error| explain(&self.address, &error.into()))?;
        match answer.code {
            response::SUCCESS => Ok(answer),
            response::NO_PERMISSION => Err(format!(
                "{}: {} (this node needs the present security.conf of its group, and a restart)",
                self.address,
                answer.remark.unwrap_or_default()
            )),
            _ => Err(format!("{}: {}", self.address, answer.remark.unwrap_or_default())),
        }
    }
}

fn explain(address: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::InvalidData => {
            format!("{address}: {error} (all nodes need the same --security)")
        }
        _ => format!("{address}: {error}"),
    }
}

fn call(transport: &Transport, address: &str, code: i32, body: &[u8]) -> Result<Vec<u8>, String> {
    Ok(Connection::open(transport, address)?.call(code, &[], body)?.body)
}

/// Exchanges cards with all `hosts` at once. The results are in their order.
pub(super) fn greet(transport: &Transport, own: &Card, hosts: &[String]) -> Vec<Result<Card, String>> {
    let body = serde_json::to_vec(own).expect("serializable as JSON");
    let greet_one = &|host: &str| {
        let answer = call(transport, &endpoint(host, NAMESRV_PORT), request::GREET_NODE, &body)?;
        serde_json::from_slice(&answer).map_err(|_| format!("{host} runs a NameServer, but not `uringmq node`"))
    };
    thread::scope(|scope| {
        let spawned = hosts.iter().map(|host| thread::Builder::new().spawn_scoped(scope, move || greet_one(host)));
        // Collecting starts all threads before the first is joined.
        let threads = Vec::from_iter(spawned).into_iter();
        threads.map(|it| it.map_err(|error| error.to_string())?.join().expect("a panic ends the process")).collect()
    })
}

/// The groups that the NameServer of `host` lists as registered or missing.
pub(super) fn known_groups(transport: &Transport, host: &str) -> Option<Vec<String>> {
    let get = |code| call(transport, &endpoint(host, NAMESRV_PORT), code, b"").ok();
    let registered: ClusterInfo = fastjson::from_slice(&get(request::GET_BROKER_CLUSTER_INFO)?).ok()?;
    let missing: Vec<MissingBroker> = fastjson::from_slice(&get(request::GET_MISSING_BROKERS)?).ok()?;
    Some(missing.into_iter().map(|broker| broker.name).chain(registered.broker_addr_table.keys().cloned()).collect())
}

/// The addresses that the NameServer of `host` has for the brokers of `group`, with the master's first.
pub(super) fn registered_brokers(transport: &Transport, host: &str, group: &str) -> Option<Vec<String>> {
    let body = call(transport, &endpoint(host, NAMESRV_PORT), request::GET_BROKER_CLUSTER_INFO, b"").ok()?;
    let registered: ClusterInfo = fastjson::from_slice(&body).ok()?;
    Some(registered.broker_addr_table.get(group)?.broker_addrs.values().cloned().collect())
}

/// The running values of the broker at `address`, and where each comes from, as `KEY.source`.
pub(super) fn broker_config(transport: &Transport, address: &str) -> Result<BTreeMap<String, String>, String> {
    let fields = [("withSources", true.into())];
    let body = Connection::open(transport, address)?.call(request::GET_BROKER_CONFIG, &fields, b"")?.body;
    let pairs = properties::parse(&String::from_utf8_lossy(&body)).map_err(|error| error.to_string())?;
    Ok(pairs.into_iter().map(|pair| (pair.key, pair.value)).collect())
}

/// Gives the broker at `target` the values that the one at `source` has for `keys`.
pub(super) fn copy_settings(transport: &Transport, source: &str, target: &str, keys: &[&str]) -> Result<(), String> {
    let present = broker_config(transport, target)?;
    let mut changes = Vec::from_iter(broker_config(transport, source)?);
    changes.retain(|(key, value)| keys.contains(&key.as_str()) && present.get(key) != Some(value));
    if !changes.is_empty() {
        call(transport, target, request::UPDATE_BROKER_CONFIG, properties::write(&mut changes).as_bytes())?;
    }
    Ok(())
}

/// Gives the NameServer of `target` the key-value entries of the one at `source`. Returns their number.
pub(super) fn copy_key_values(transport: &Transport, source: &str, target: &str) -> Result<usize, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct All {
        config_table: BTreeMap<String, BTreeMap<String, String>>,
    }
    let body = call(transport, &endpoint(source, NAMESRV_PORT), request::GET_ALL_KV_CONFIG, b"")?;
    let all: All = fastjson::from_slice(&body).map_err(|error| error.to_string())?;
    let count = all.config_table.values().map(BTreeMap::len).sum();
    if count > 0 {
        let mut target = Connection::open(transport, &endpoint(target, NAMESRV_PORT))?;
        for (namespace, table) in &all.config_table {
            for (key, value) in table {
                target.call(request::PUT_KV_CONFIG, &PutKvConfig { namespace, key, value }.ext(), b"")?;
            }
        }
    }
    Ok(count)
}

/// Returns the group's replicas according to the leader of its controllers.
pub(super) fn replicas(transport: &Transport, group: &Group) -> Step<ReplicasInfo> {
    let names = fastjson::to_vec(&[&group.name]);
    let mut failures = Vec::new();
    for host in &group.peers {
        let body = call(transport, &endpoint(host, CONTROLLER_PORT), request::CONTROLLER_GET_SYNC_STATE_DATA, &names);
        match body.and_then(|body| fastjson::from_slice::<BrokerReplicasInfo>(&body).map_err(|it| it.to_string())) {
            Ok(mut all) => return Ok(all.replicas_info_table.remove(&group.name).unwrap_or_default()),
            Err(why) => failures.push(why),
        }
    }
    Err(Setback::Wait(format!("the controllers have no leader: {}", failures.join("; "))))
}
