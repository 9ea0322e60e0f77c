//! Blocking requests to the NameServers and controllers of nodes.
use super::args::{CONTROLLER_PORT, NAMESRV_PORT, endpoint};
use super::card::Card;
use super::group::Group;
use super::waiting::{Setback, Step};
use std::time::Duration;
use std::{io, thread};
use uringmq_net::blocking::{self, Client, Timeouts};
use uringmq_net::client::{Framing, Request};
use uringmq_proto::body::controller::{BrokerReplicasInfo, ReplicasInfo};
use uringmq_proto::body::on_call::MissingBroker;
use uringmq_proto::body::route::ClusterInfo;
use uringmq_proto::codes::{request, response};
use uringmq_proto::{fastjson, properties};
use uringmq_security::Transport;

const TIMEOUTS: Timeouts =
    Timeouts { connect: Duration::from_secs(1), write: Duration::from_secs(3), read: Duration::from_secs(3) };

fn call(transport: &Transport, address: &str, code: i32, body: &[u8]) -> Result<Vec<u8>, String> {
    let explain = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::InvalidData => {
            format!("{address}: {error} (all nodes need the same --security)")
        }
        _ => format!("{address}: {error}"),
    };
    let stream = blocking::connect_peer(address, transport, TIMEOUTS).map_err(explain)?;
    let request = Request { code, ext: &[], body, signer: transport.credentials() };
    let answer = Client::new(stream, Framing::default()).call(request).map_err(|error| explain(error.into()))?;
    match answer.code {
        response::SUCCESS => Ok(answer.body),
        _ => Err(format!("{address}: {}", answer.remark.unwrap_or_default())),
    }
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

/// Gives the broker at `target` the values that the one at `source` has for `keys`.
pub(super) fn copy_settings(transport: &Transport, source: &str, target: &str, keys: &[&str]) -> Result<(), String> {
    let read = |address: &str| -> Result<Vec<(String, String)>, String> {
        let body = call(transport, address, request::GET_BROKER_CONFIG, b"")?;
        let pairs = properties::parse(&String::from_utf8_lossy(&body)).map_err(|error| error.to_string())?;
        Ok(pairs.into_iter().map(|pair| (pair.key, pair.value)).collect())
    };
    let present = read(target)?;
    let mut changes = read(source)?;
    changes.retain(|row| keys.contains(&row.0.as_str()) && !present.contains(row));
    if !changes.is_empty() {
        call(transport, target, request::UPDATE_BROKER_CONFIG, properties::write(&mut changes).as_bytes())?;
    }
    Ok(())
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
