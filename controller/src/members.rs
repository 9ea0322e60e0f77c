//! Adds, replaces and removes controllers while the group serves. The leader runs one change at a time:
//!
//! 1. A new controller becomes a learner, which receives the log but does not vote.
//! 2. The leader waits until the learner has the log and the heartbeats of all live brokers. A later leader without
//!    those heartbeats would take the masters for dead.
//! 3. The leader replaces the voters through a joint membership. If it fails in between, [`finish_changes`] completes
//!    the change.
use crate::call::Call;
use crate::lead::OUTLOOK_REQUEST;
use crate::node::NodeError;
use crate::peers::Peers;
use crate::raft::network::{PeerClient, STATUS, ToPeer};
use crate::{Controller, ControllerError, handlers};
use openraft::{BasicNode, ChangeMembers};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};
use uringmq_proto::body::controller::ControllerMember;
use uringmq_proto::codes::response;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::{CONTROLLERS_MAX, ChangeControllerMembers};
use uringmq_proto::headers::{Header, NoHeader};

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const WAIT_SECONDS: RangeInclusive<i64> = 1..=600;
/// The most brokers listed in one error message.
const NAMED_MAX: usize = 5;

/// A controller's response to the leader's `STATUS` request.
#[derive(Serialize, Deserialize)]
pub(crate) struct Status {
    /// Whether the controller's own Raft log lists it as a voter.
    votes: bool,
    /// The brokers whose heartbeats it receives, by name and id.
    pub brokers: BTreeSet<(String, i64)>,
    /// Always true. A leader of release 0.1.2 changes no members without it.
    #[serde(skip_deserializing)]
    follows_members: bool,
}

#[derive(Debug, Error)]
enum Refused {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("{0}")]
    Field(String),
    #[error("another change of the controllers is in progress")]
    Busy,
    #[error(
        "this controller has no address for peers: restart it with controllerDLegerGroup, controllerDLegerSelfId=n0 and \
         controllerDLegerPeers=n0-HOST:PORT"
    )]
    Alone,
    #[error("these controllers belong to nodes: use uringmq admin addNode, replaceNode or removeNode")]
    OfNode,
    #[error("n{0} is not a member")]
    Unknown(u64),
    #[error("n{0} was removed, and an id is never used twice: give the controller a new id")]
    Retired(u64),
    #[error("n{number} is a member already, at {address}")]
    Taken { number: u64, address: String },
    #[error("the group has {CONTROLLERS_MAX} controllers, which is the limit")]
    Full,
    #[error("n{0} is the last controller")]
    Last(u64),
    #[error("the change would leave no majority: {responding} of {voters} controllers respond; missing: {missing}")]
    NoMajority { responding: usize, voters: usize, missing: String },
    #[error(
        "n{0} has the files of another group: start it with an empty directory and the members in controllerDLegerPeers"
    )]
    Foreign(u64),
    #[error("n{number} was not added: after {seconds} s, {why}")]
    NotReady { number: u64, seconds: u64, why: String },
}

/// A validated request to add, remove or replace a controller.
struct Change {
    add: Option<(u64, String)>,
    remove: Option<u64>,
    wait: Duration,
    force: bool,
}

impl Change {
    fn read(header: &ChangeControllerMembers<'_>) -> Result<Change, Refused> {
        let add = header.add.map(read_peer).transpose()?;
        let not_an_id =
            |id: &str| Refused::Field(format!("header field remove is '{id:.40}'; expected an id such as n0"));
        let remove = header.remove.map(|id| Peers::number(id).ok_or_else(|| not_an_id(id))).transpose()?;
        if add.as_ref().map(|(number, _)| *number) == remove {
            return Err(Refused::Field(
                "header fields add and remove must name one controller, or two different ones".into(),
            ));
        }
        if !WAIT_SECONDS.contains(&header.wait_seconds) {
            let given = header.wait_seconds;
            let min = WAIT_SECONDS.start();
            let max = WAIT_SECONDS.end();
            return Err(Refused::Field(format!("header field waitSeconds is {given}; expected {min} to {max}")));
        }
        Ok(Change { add, remove, wait: Duration::from_secs(header.wait_seconds as u64), force: header.force })
    }
}

fn read_peer(text: &str) -> Result<(u64, String), Refused> {
    let text = handlers::bounded("add", text).map_err(|error| Refused::Field(error.to_string()))?;
    let peers = Peers::read(&text).map_err(|why| Refused::Field(format!("header field add {why}")))?;
    match Vec::from_iter(peers.iter())[..] {
        [(number, address)] => Ok((number, address.to_owned())),
        _ => Err(Refused::Field("header field add must name one controller, as n3-host:port".into())),
    }
}

/// Handles a peer's `STATUS` request.
pub(crate) fn status(server: &Controller, call: &Call<'_>) -> Result<Response, ControllerError> {
    ToPeer::decode(call.cmd)?.check(&server.node.group, server.node.number)?;
    if call.cmd.body == OUTLOOK_REQUEST {
        return Ok(Response::ok().body(server.outlook()));
    }
    Ok(Response::ok().body(serde_json::to_vec(&own_status(server)).expect("serializable as JSON")))
}

pub(crate) fn own_status(server: &Controller) -> Status {
    let votes = server.node.members().voters.contains(&server.node.number);
    Status { votes, brokers: server.live().all_alive(server.now_ms()), follows_members: true }
}

pub(crate) fn ask_status(
    server: &Controller,
    number: u64,
    address: &str,
) -> impl Future<Output = Result<Status, String>> + use<> {
    let mut client =
        PeerClient::new(number, address.to_owned(), server.node.group.clone(), server.config().transport.clone());
    async move {
        let answer = tokio::time::timeout(STATUS_TIMEOUT, client.call(STATUS, &())).await;
        answer.map_err(|_| "no response".to_owned())?.map_err(|error| error.to_string())
    }
}

/// The other members that do not respond, each with the reason.
async fn unresponsive(server: &Controller, members: &Peers) -> BTreeMap<u64, String> {
    let mut asked = JoinSet::new();
    for (number, address) in members.iter().filter(|(number, _)| *number != server.node.number) {
        let status = ask_status(server, number, address);
        let name = format!("n{number} at {address}");
        asked.spawn(async move { status.await.err().map(|why| (number, format!("{name} ({why})"))) });
    }
    asked.join_all().await.into_iter().flatten().collect()
}

pub(crate) async fn list(server: &Controller, _: NoHeader, _: &Call<'_>) -> Result<Response, ControllerError> {
    server.node.up_to_date().await?;
    let members = server.node.members();
    let unresponsive = unresponsive(server, &members.all).await;
    let rows = members.all.iter().map(|(number, address)| ControllerMember {
        id: format!("n{number}"),
        address: address.to_owned(),
        leader: number == server.node.number,
        votes: members.voters.contains(&number),
        responds: !unresponsive.contains_key(&number),
        entries_behind: server.node.entries_behind(number),
    });
    Ok(Response::ok().body(fastjson::to_vec(&Vec::from_iter(rows))))
}

/// Handles `CONTROLLER_CHANGE_MEMBERS`. A change that is already in effect succeeds, so a caller may repeat a request
/// whose response was lost.
pub(crate) async fn change(
    server: &Controller,
    header: ChangeControllerMembers<'_>,
    call: &Call<'_>,
) -> Result<Response, ControllerError> {
    match async { apply(server, &Change::read(&header)?).await }.await {
        Ok(()) => {
            info!(added = header.add, removed = header.remove, "controllers changed by {}", call.peer);
            Ok(Response::ok())
        }
        Err(Refused::Node(error)) => Err(error.into()),
        Err(refused) => Ok(Response::err(response::CONTROLLER_INVALID_REQUEST, refused.to_string())),
    }
}

async fn apply(server: &Controller, change: &Change) -> Result<(), Refused> {
    if server.config().is_of_node {
        return Err(Refused::OfNode);
    }
    let node = &server.node;
    let _guard = server.changing.try_lock().map_err(|_| Refused::Busy)?;
    node.up_to_date().await?;
    node.leave_joint().await?;
    let target = target(server, change)?;
    let members = node.members();
    if target != members.voters {
        match change.add.as_ref().filter(|(number, _)| !members.voters.contains(number)) {
            Some((number, address)) => admit(server, change, (*number, address), &target).await?,
            None => check_majority(server, &target).await?,
        }
        node.set_voters(target).await?;
    }
    if let Some(learner) = change.remove.filter(|number| node.members().all.address(*number).is_some()) {
        node.change_members(ChangeMembers::RemoveNodes([learner].into())).await?;
    }
    Ok(())
}

/// Checks the change against the current members, and returns the resulting voters.
fn target(server: &Controller, change: &Change) -> Result<BTreeSet<u64>, Refused> {
    let members = server.node.members();
    let retired = server.node.applied().retired.clone();
    let mut target = members.voters.clone();
    if let Some((number, address)) = &change.add {
        if server.node.peers.is_empty() {
            return Err(Refused::Alone);
        }
        if retired.contains(number) {
            return Err(Refused::Retired(*number));
        }
        // A replacement may take over the address of the controller that it replaces.
        let mut staying = members.all.iter().filter(|(other, _)| Some(*other) != change.remove);
        // A member with both the same id and the same address shows a repeated request, and is no conflict.
        if let Some((number, address)) = staying.find(|(other, at)| (other == number) != (at == address)) {
            return Err(Refused::Taken { number, address: address.to_owned() });
        }
        let others = members.all.iter().filter(|(other, _)| other != number && Some(*other) != change.remove);
        if others.count() >= CONTROLLERS_MAX {
            return Err(Refused::Full);
        }
        target.insert(*number);
    }
    if let Some(number) = change.remove {
        if members.all.address(number).is_none() && !retired.contains(&number) {
            return Err(Refused::Unknown(number));
        }
        target.remove(&number);
        if target.is_empty() {
            return Err(Refused::Last(number));
        }
    }
    Ok(target)
}

async fn check_majority(server: &Controller, target: &BTreeSet<u64>) -> Result<(), Refused> {
    let mut missing = unresponsive(server, &server.node.members().all).await;
    missing.retain(|number, _| target.contains(number));
    let responding = target.len() - missing.len();
    let voters = target.len();
    if responding > voters / 2 {
        Ok(())
    } else {
        Err(Refused::NoMajority { responding, voters, missing: Vec::from_iter(missing.into_values()).join(", ") })
    }
}

/// Adds the new controller as a learner, and waits until it is ready to vote. Removes it again if it is refused.
async fn admit(
    server: &Controller,
    change: &Change,
    (number, address): (u64, &str),
    target: &BTreeSet<u64>,
) -> Result<(), Refused> {
    let node = &server.node;
    let until = Instant::now() + change.wait;
    let late = |why| Refused::NotReady { number, seconds: change.wait.as_secs(), why };
    let status = || async {
        ask_status(server, number, address).await.map_err(|why| format!("it does not respond at {address} ({why})"))
    };
    if retry(until, status).await.map_err(late)?.votes {
        return Err(Refused::Foreign(number));
    }
    // Also write the configured addresses to the Raft log, for controllers whose configuration does not list all
    // members.
    let all = node.members().all;
    let nodes = all.iter().chain([(number, address)]).map(|(number, address)| (number, BasicNode::new(address)));
    node.change_members(ChangeMembers::SetNodes(nodes.collect())).await?;
    let ready = || async {
        let heard = status().await?.brokers;
        match node.entries_behind(number) {
            0 if change.force => Ok(()),
            0 => check_heartbeats(&heard, &own_status(server).brokers),
            entries => Err(format!("it lacks {entries} entries of the log")),
        }
    };
    let admitted = match retry(until, ready).await {
        Ok(()) => check_majority(server, target).await,
        Err(why) => Err(late(why)),
    };
    if admitted.is_err() {
        node.change_members(ChangeMembers::RemoveNodes([number].into())).await?;
    }
    admitted
}

fn check_heartbeats(heard: &BTreeSet<(String, i64)>, alive: &BTreeSet<(String, i64)>) -> Result<(), String> {
    let unheard = Vec::from_iter(alive.difference(heard));
    let named = Vec::from_iter(unheard.iter().take(NAMED_MAX).map(|(name, id)| format!("{name} id {id}")));
    match unheard.len() {
        0 => Ok(()),
        count => Err(format!(
            "it gets no heartbeats from {count} of the live brokers ({}); Apache brokers need its address in controllerAddr",
            named.join(", ")
        )),
    }
}

/// Repeats `attempt` until it succeeds or the deadline `until` passes. Returns the last result.
async fn retry<T, F: Future<Output = Result<T, String>>>(until: Instant, attempt: impl Fn() -> F) -> Result<T, String> {
    loop {
        match attempt().await {
            Err(why) if Instant::now() < until => debug!("waiting for a new controller: {why}"),
            outcome => return outcome,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs forever, and on the leader completes any membership change that was interrupted. Until a change is complete,
/// every decision needs a majority of both the old and the new voters.
pub(crate) async fn finish_changes(server: Arc<Controller>) {
    let mut ticks = server.clock.ticks(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        if server.node.leader() == Some(server.node.number)
            && server.node.members().is_joint
            && let Ok(_guard) = server.changing.try_lock()
            && let Err(error) = server.node.leave_joint().await
        {
            warn!("failed to complete the change of the controllers; retrying: {error}");
        }
    }
}
