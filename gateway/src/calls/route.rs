//! Handles `QueryRoute` and `QueryAssignment`. Every broker is advertised under the endpoints in the client's request,
//! because this gateway proxies all brokers. The client therefore needs no other address, even behind NAT or a load
//! balancer.
//!
//! An *assignment* is a queue for which a push consumer keeps one receive open. `clients/client/prefetch.rs` explains
//! the *extra* ones.
use super::{Call, Reply, new_topic, telemetry};
use crate::api::{
    Address, AddressScheme, Assignment, Broker, Code, Endpoints, MessageQueue, MessageType, Permission,
    QueryAssignmentRequest, QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse, Resource, Status,
};
use crate::base::check;
use crate::base::fault::{Outcome, refuse};
use crate::base::namespace;
use crate::base::peer::CALLS_MAX;
use crate::clients::client::prefetch::MAIN_ID;
use crate::clients::quirks::Quirks;
use crate::cluster::route::{ANY_BROKER, BrokerGroup, MASTER_ID, Route};
use prost::Message;
use uringmq_security::acl::Actions;

/// Limits the encoded size of a request's endpoints, because the response repeats them for every queue.
const ENDPOINTS_BYTES_MAX: usize = 2048;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The maximum number of assignments across all of a client's topics. A push consumer keeps one `ReceiveMessage` call
/// open per assignment, so this leaves half of the connection's calls for acknowledgements and heartbeats.
const ASSIGNMENTS_MAX: usize = CALLS_MAX / 2;
/// The maximum number of assignments per topic and broker. The open receives of all group members count against the
/// broker's `popPollingSize`.
const ASSIGNMENTS_OF_BROKER_MAX: usize = 64;
/// The assignments that a concurrent push consumer's topics and brokers share, once it gets extra ones.
const CONCURRENT_ASSIGNMENTS: usize = 8;
/// The message types that all client versions know. Older clients fail on a route that lists an unknown type.
const KNOWN_TO_ALL: [MessageType; 4] =
    [MessageType::Normal, MessageType::Fifo, MessageType::Delay, MessageType::Transaction];

fn endpoints_of(call: &Call, given: Option<Endpoints>) -> Outcome<Endpoints> {
    let local = call.caller.peer.local;
    match given.filter(|given| !given.addresses.is_empty()) {
        Some(given) if given.encoded_len() > ENDPOINTS_BYTES_MAX => {
            refuse(Code::IllegalAccessPoint, format!("endpoints has more than {ENDPOINTS_BYTES_MAX} bytes"))
        }
        Some(given) => Ok(given),
        None => {
            let (scheme, host) = match call.cluster.settings.host_name() {
                Some(name) => (AddressScheme::DomainName, name.to_owned()),
                None if local.is_ipv4() => (AddressScheme::Ipv4, local.ip().to_string()),
                None => (AddressScheme::Ipv6, local.ip().to_string()),
            };
            Ok(Endpoints { scheme: scheme.into(), addresses: vec![Address { host, port: local.port().into() }] })
        }
    }
}

/// Removes this gateway's address from `endpoints` if the local broker cannot reach its master and other addresses
/// remain. Otherwise the client would keep using this gateway for as long as it responds.
fn withdraw_if_cut_off(call: &Call, route: &Route, endpoints: &mut Endpoints) {
    let (settings, local) = (&call.cluster.settings, call.caller.peer.local);
    let is_own_host = |host: &str| {
        host.trim_matches(['[', ']']).parse() == Ok(local.ip())
            || settings.host_name().is_some_and(|name| name.eq_ignore_ascii_case(host))
    };
    let is_other = |address: &Address| address.port != i32::from(local.port()) || !is_own_host(&address.host);
    if settings.broker.is_cut_off()
        && route.masters().any(|(group, _)| group.name == settings.broker_name)
        && endpoints.addresses.iter().any(is_other)
    {
        endpoints.addresses.retain(is_other);
    }
}

/// Appends `count` queues like `first`, with ids that count up.
fn extend(all: &mut Vec<MessageQueue>, first: MessageQueue, count: usize) -> Outcome<()> {
    if (all.len() + count) * first.encoded_len() > RESPONSE_BYTES_MAX {
        return refuse(Code::PayloadTooLarge, format!("the topic's queues take more than {RESPONSE_BYTES_MAX} bytes"));
    }
    all.extend((0..count as i32).map(|nth| MessageQueue { id: first.id + nth, ..first.clone() }));
    Ok(())
}

fn queue_of(topic: &Option<Resource>, group: &BrokerGroup, broker_id: i64, endpoints: &Endpoints) -> MessageQueue {
    let broker = Broker { name: group.name.clone(), id: broker_id as i32, endpoints: Some(endpoints.clone()) };
    MessageQueue { topic: topic.clone().map(namespace::as_given), broker: Some(broker), ..MessageQueue::default() }
}

pub(crate) async fn query_route(call: &Call, request: QueryRouteRequest) -> Outcome<Reply> {
    let topic = check::topic(&request.topic)?;
    call.caller.may_use(topic, Actions::PUB | Actions::SUB)?;
    let mut endpoints = endpoints_of(call, request.endpoints)?;
    call.cluster.invalidate_route(topic);
    let route = call.cluster.route_or_planned(topic).await?;
    withdraw_if_cut_off(call, &route, &mut endpoints);
    let takes_all = route.kind.is_none() || !call.cluster.settings.checks_message_type;
    let others = KNOWN_TO_ALL.into_iter().filter(|kind| takes_all && Some(*kind) != route.kind);
    let types = Vec::from_iter(others.chain(route.kind).chain(new_topic::further_types(call, &route)).map(i32::from));
    // If no group has a master, slaves are listed as masters. A client would keep a route without one long after the
    // election. This way it goes on calling, and the gateway makes each call wait for the new master.
    let awaits_election = route.masters().next().is_none();
    let mut message_queues = Vec::new();
    for group in &route.groups {
        let (read, write) = (group.read_queues, group.write_queues);
        // The first `both` queues can be read and written. The rest, up to `any`, permit only one of the two.
        let both = read.min(write);
        let any = read.max(write);
        let one_way = if read > write { Permission::Read } else { Permission::Write };
        // The lowest broker id is the master's, if there is one. Clients use only queues with that id, so they turn to
        // other groups while this one is listed with a slave's.
        let Some(lowest_id) = group.addresses.keys().next() else { continue };
        let broker_id = if awaits_election { MASTER_ID } else { *lowest_id };
        // A group with neither readable nor writable queues is listed with one queue that permits nothing.
        let placeholders = if any == 0 { 1 } else { 0 };
        for (permission, first_id, count) in
            [(Permission::ReadWrite, 0, both), (one_way, both, any - both), (Permission::None, 0, placeholders)]
        {
            let first = MessageQueue {
                id: first_id as i32,
                permission: permission.into(),
                accept_message_types: types.clone(),
                ..queue_of(&request.topic, group, broker_id, &endpoints)
            };
            extend(&mut message_queues, first, count)?;
        }
    }
    Ok(Reply::of(Status::ok(), |status| QueryRouteResponse { status, message_queues }))
}

/// The members of a group share all queues. A pop reads from any queue of its broker, regardless of the queue that the
/// client names.
pub(crate) async fn query_assignment(call: &Call, request: QueryAssignmentRequest) -> Outcome<Reply> {
    let topic = check::topic(&request.topic)?;
    let group = check::group(&request.group)?;
    call.caller.may_consume(group, topic)?;
    let mut endpoints = endpoints_of(call, request.endpoints)?;
    let route = call.cluster.route(topic).await?;
    withdraw_if_cut_off(call, &route, &mut endpoints);
    let first = route.readable(ANY_BROKER).inspect_err(|_| call.cluster.invalidate_route(topic))?;
    let client = call.client()?;
    // Push consumers repeat this call every 5 s, so it also keeps their retry policy current.
    let group = if client.commands.begin_policy_check(group) {
        let current = call.cluster.refreshed_group(first.address, group).await?;
        telemetry::update_policy(&client, &current);
        current
    } else {
        call.cluster.group(first.address, group).await?
    };
    // The limits hold for the whole client, so each pair of a topic and a broker group gets an equal part.
    let topics = client.role().map_or(1, |role| role.subscriptions.len().max(1));
    let sources = topics * route.groups.len();
    let may_get_extras = Quirks::of(client.language).divides_cache && group.lite_parent.is_none();
    let gets_extras = may_get_extras && client.prefetch.record_query();
    let extras = if gets_extras { (CONCURRENT_ASSIGNMENTS / sources).saturating_sub(1) } else { 0 };
    let share = (ASSIGNMENTS_MAX / sources).clamp(1, ASSIGNMENTS_OF_BROKER_MAX);
    let mut queues = Vec::new();
    for (brokers, _) in route.masters().filter(|(brokers, _)| brokers.read_queues > 0) {
        // A client processes each assignment's ordered messages sequentially, so ordered groups get several assignments
        // for parallelism.
        let (first_id, count) = if group.is_ordered(route.is_ordered) && group.lite_parent.is_none() {
            (0, brokers.read_queues.min(share))
        } else {
            // The extra assignments have the ids below `MAIN_ID`.
            (MAIN_ID - extras as i32, extras + 1)
        };
        let any = queue_of(&request.topic, brokers, MASTER_ID, &endpoints);
        extend(&mut queues, MessageQueue { id: first_id, permission: Permission::Read.into(), ..any }, count)?;
    }
    let assignments = queues.into_iter().map(|queue| Assignment { message_queue: Some(queue) }).collect();
    Ok(Reply::of(Status::ok(), |status| QueryAssignmentResponse { status, assignments }))
}
