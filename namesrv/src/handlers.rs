//! Request handlers. Each one takes a decoded header and returns the response.
use crate::kv::{ENTRY_BYTES_MAX, ORDER_TOPIC_CONFIG};
use crate::route_table::{HasAddresses, Registration, UnitTopics, keep_zone};
use crate::{Answer, Namesrv, NamesrvError, Request};
use tracing::{debug, info};
use uringmq_config::settings::listed::{Settings, UpdateError};
use uringmq_config::settings::update::{self, Update};
use uringmq_proto::body;
use uringmq_proto::body::register::{Coverage, Part, RegisterBrokerBody};
use uringmq_proto::body::route::{BrokerMemberGroupBody, TopicRouteData};
use uringmq_proto::body::stats::{KvTable, TopicList};
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::headers::NoHeader;
use uringmq_proto::headers::route::*;
use uringmq_proto::record::body_crc;

type Handled = Result<Answer, NamesrvError>;

/// The first broker version (3.0.11) that registers with a full `RegisterBrokerBody`. Older brokers send only the topic
/// table.
const FULL_BODY_VERSION: i32 = 37;

fn now(response: Response) -> Handled {
    Ok(Answer::Now(response))
}

fn json<T: serde::Serialize>(value: &T) -> Handled {
    now(Response::ok().body(fastjson::to_vec(value)))
}

/// Returns `text`, or an error that names the header field if `text` is blank.
fn require_non_blank<'a>(field: &'static str, text: &'a str) -> Result<&'a str, NamesrvError> {
    if text.trim().is_empty() { Err(NamesrvError::Blank(field)) } else { Ok(text) }
}

/// Whether the request came to `namesrvOutsidePort`, which serves the clients behind NAT.
fn is_from_outside(server: &Namesrv, req: &Request<'_>) -> bool {
    let port = server.config.borrow().outside_port;
    port != 0 && req.conn.local().port() == port
}

/// Gives `body` the brokers' addresses for the port that the request came to.
fn for_port<T: HasAddresses>(server: &Namesrv, req: &Request<'_>, mut body: T) -> T {
    if is_from_outside(server, req) {
        body.use_outside(&server.table.borrow());
    }
    body
}

// Handlers for the key-value table.

pub(crate) fn put_kv(server: &Namesrv, header: PutKvConfig<'_>, req: &Request<'_>) -> Handled {
    if header.namespace.is_empty() || header.key.is_empty() {
        return Err(NamesrvError::KvNull);
    }
    let bytes = header.namespace.len() + header.key.len() + header.value.len();
    let grows = server.kv.borrow().get(header.namespace, header.key).is_none_or(|old| old.len() < header.value.len());
    if bytes > ENTRY_BYTES_MAX && grows {
        return Err(NamesrvError::KvTooLarge(bytes));
    }
    server.kv.borrow_mut().put(header.namespace, header.key, header.value);
    info!(namespace = header.namespace, key = header.key, "key-value entry set");
    server.save_kv(req);
    Ok(Answer::Later)
}

pub(crate) fn get_kv(server: &Namesrv, header: KvKey<'_>, _: &Request<'_>) -> Handled {
    match server.kv.borrow().get(header.namespace, header.key) {
        Some(value) => now(Response::ok().with("value", value.to_owned())),
        None => Err(NamesrvError::NoKv(format!("Namespace: {} Key: {}", header.namespace, header.key))),
    }
}

pub(crate) fn delete_kv(server: &Namesrv, header: KvKey<'_>, req: &Request<'_>) -> Handled {
    // The request may repeat one whose save failed.
    if !server.kv.borrow_mut().delete(header.namespace, header.key) && !server.is_kv_unsaved.get() {
        return now(Response::ok());
    }
    info!(namespace = header.namespace, key = header.key, "key-value entry deleted");
    server.save_kv(req);
    Ok(Answer::Later)
}

pub(crate) fn list_kv(server: &Namesrv, header: KvNamespace<'_>, _: &Request<'_>) -> Handled {
    match server.kv.borrow().list(header.namespace) {
        Some(table) => json(&KvTable { table: table.clone() }),
        None => Err(NamesrvError::NoKv(format!("Namespace: {}", header.namespace))),
    }
}

/// The response body has the format of the key-value file.
pub(crate) fn all_kv(server: &Namesrv, _: NoHeader, _: &Request<'_>) -> Handled {
    now(Response::ok().body(server.kv.borrow().encode()))
}

// Handlers for broker registration and liveness.

pub(crate) fn register_broker(server: &Namesrv, header: RegisterBroker<'_>, req: &Request<'_>) -> Handled {
    // Such a broker would take its own outside address for another replica.
    if is_from_outside(server, req) {
        let remark = "this is namesrvOutsidePort; a broker's namesrvAddr must name the NameServer's listenPort";
        return now(Response::err(response::NO_PERMISSION, remark));
    }
    if header.body_crc32 != 0 && body_crc(req.cmd.body) != header.body_crc32 as u32 {
        return Err(NamesrvError::Crc);
    }
    let body = registration_body(&header, req)?;
    let registration = Registration {
        cluster: require_non_blank("clusterName", header.cluster_name)?,
        name: require_non_blank("brokerName", header.broker_name)?,
        addr: require_non_blank("brokerAddr", header.broker_addr)?,
        id: header.broker_id,
        ha_addr: header.ha_server_addr,
        zone: header.zone_name,
        timeout_ms: header.heartbeat_timeout_ms,
        acting_master: header.enable_acting_master,
        body: &body,
        conn: req.conn.id(),
    };
    let part = req.cmd.ext.get(Part::FIELD).map(Part::of);
    let coverage = req.cmd.ext.get(Coverage::FIELD).map(Coverage::of);
    let is_repeated = req.cmd.ext.get(REPEATED).is_some();
    server.known.borrow_mut().restore(&mut server.table.borrow_mut(), header.broker_addr, is_repeated);
    let registered =
        server.table.borrow_mut().register_covering(&registration, part, coverage.as_ref(), server.now_ms());
    let forwarding = req.cmd.ext.get(FORWARDING);
    server.table.borrow_mut().set_forwarding(header.cluster_name, header.broker_addr, forwarding);
    let outside = req.cmd.ext.get(OUTSIDE_ADDRESS).filter(|address| !address.is_empty());
    let conflict = server.table.borrow_mut().set_outside(header.cluster_name, header.broker_addr, outside);
    debug!(broker = header.broker_name, id = header.broker_id, addr = header.broker_addr, "broker registered");
    server.save_brokers();
    server.send_notices(registered.notice);
    // A broker that is new suggests that the whole cluster is starting, so no others are awaited.
    if !is_repeated {
        server.warm_up.end(server);
    }
    // Each of UringMQ's own fields is answered only if the broker has sent its counterpart.
    let mut response = Response::ok();
    if coverage.is_some() {
        let is_wanted = server.table.borrow().wants_whole_table(header.cluster_name, header.broker_addr);
        response = response.with(WANTS_WHOLE_TABLE, is_wanted);
    }
    if forwarding.is_some() {
        let forwards = |addr| server.table.borrow().forwarding(header.cluster_name, addr).is_some();
        let master_takes_forwarded = registered.master.as_ref().is_none_or(|(addr, _)| forwards(addr.as_str()));
        response = response.with(FORWARDING, master_takes_forwarded);
    }
    if outside.is_some() {
        response = response.with(OUTSIDE_CONFLICT, conflict.unwrap_or_default());
    }
    if let Some((master, ha)) = registered.master {
        response = response.with("masterAddr", master).with("haServerAddr", ha);
    }
    if server.config.borrow().return_order_config
        && let Some(table) = server.kv.borrow().list(ORDER_TOPIC_CONFIG)
    {
        response.body = fastjson::to_vec(&KvTable { table: table.clone() });
    }
    now(response)
}

/// Decodes the body of `REGISTER_BROKER`. A missing body means an empty topic table with data version 0.
fn registration_body(header: &RegisterBroker<'_>, req: &Request<'_>) -> Result<RegisterBrokerBody, NamesrvError> {
    let (bytes, version) = (req.cmd.body, req.cmd.version);
    if bytes.is_empty() {
        return Ok(RegisterBrokerBody::default());
    }
    if version < FULL_BODY_VERSION {
        let topics = body::parse_request(bytes)?;
        return Ok(RegisterBrokerBody { topic_config_serialize_wrapper: topics, ..RegisterBrokerBody::default() });
    }
    Ok(if header.compressed {
        RegisterBrokerBody::decode_compressed(bytes, version)?
    } else {
        RegisterBrokerBody::decode_plain(bytes)?
    })
}

pub(crate) fn unregister_broker(server: &Namesrv, header: UnregisterBroker<'_>, req: &Request<'_>) -> Handled {
    let UnregisterBroker { broker_name, broker_addr, cluster_name, broker_id } = header;
    let gone = server.table.borrow_mut().unregister(cluster_name, broker_addr, broker_name, broker_id, req.conn.id());
    info!(broker = broker_name, id = broker_id, addr = broker_addr, "broker unregistered");
    server.send_notices(gone);
    now(Response::ok())
}

pub(crate) fn query_data_version(server: &Namesrv, header: QueryDataVersion<'_>, req: &Request<'_>) -> Handled {
    let version: DataVersion = body::parse_request(req.cmd.body)?;
    let mut table = server.table.borrow_mut();
    let answer = table.query_data_version(header.cluster_name, header.broker_addr, version, server.now_ms());
    let body = answer.stored.map(|stored| fastjson::to_vec(&stored)).unwrap_or_default();
    now(Response::ok().with("changed", answer.changed).body(body))
}

pub(crate) fn broker_heartbeat(server: &Namesrv, header: BrokerHeartbeat<'_>, _: &Request<'_>) -> Handled {
    server.table.borrow_mut().heartbeat(header.cluster_name, header.broker_addr, server.now_ms());
    now(Response::ok())
}

// Handlers for topics and routes.

pub(crate) fn register_topic(server: &Namesrv, header: RegisterTopic<'_>, req: &Request<'_>) -> Handled {
    let route: TopicRouteData = body::parse_request(req.cmd.body)?;
    server.table.borrow_mut().register_topic(require_non_blank("topic", header.topic)?, &route);
    now(Response::ok())
}

pub(crate) fn delete_topic(server: &Namesrv, header: DeleteTopicInNamesrv<'_>, req: &Request<'_>) -> Handled {
    server.table.borrow_mut().delete_topic(header.topic, header.cluster_name);
    info!(topic = header.topic, cluster = header.cluster_name, "topic deleted");
    // Producers would follow the list of its queues in a new topic of this name.
    let is_gone = server.table.borrow().route(header.topic).is_none();
    if is_gone && server.kv.borrow().get(ORDER_TOPIC_CONFIG, header.topic).is_some() {
        return delete_kv(server, KvKey { namespace: ORDER_TOPIC_CONFIG, key: header.topic }, req);
    }
    now(Response::ok())
}

pub(crate) fn route(server: &Namesrv, header: GetRouteInfo<'_>, req: &Request<'_>) -> Handled {
    let config = server.config.borrow();
    if server.waits_for_brokers() {
        return Err(NamesrvError::NotReady);
    }
    // Only gateways ask for absent queues, and they need no aliases.
    let wants_absent_queues = req.cmd.ext.get(ABSENT_QUEUES).is_some();
    let found = server.table.borrow().route(header.topic);
    let mut route = match found {
        Some(route) => route,
        // A gateway must not take a topic whose brokers are all down for a missing one, and create it elsewhere.
        None if wants_absent_queues && !server.table.borrow().absent_queues(header.topic).is_empty() => {
            TopicRouteData::default()
        }
        None => return Err(NamesrvError::NoRoute(header.topic.to_owned())),
    };
    if config.order_message {
        let kv = server.kv.borrow();
        // An empty order configuration would break static topics, so treat it as absent.
        let order = kv.get(ORDER_TOPIC_CONFIG, header.topic).filter(|order| !order.is_empty());
        route.order_topic_conf = order.map(str::to_owned);
    }
    let is_zone_mode = header.zone_mode.is_some_and(|on| on.eq_ignore_ascii_case("true"));
    if is_zone_mode && let Some(zone) = header.zone_name {
        keep_zone(&mut route, zone);
    }
    if !wants_absent_queues && req.cmd.ext.get(NO_ALIASES).is_none() {
        server.table.borrow().add_aliases(header.topic, &mut route);
    }
    let route = for_port(server, req, route);
    let response = Response::ok().body(route.encode(req.cmd.version, header.accept_standard_json_only));
    if !wants_absent_queues {
        return now(response);
    }
    let absent = fastjson::to_vec(&server.table.borrow().absent_queues(header.topic));
    now(response.with(ABSENT_QUEUES, String::from_utf8_lossy(&absent).into_owned()).with(UPTIME_MS, server.now_ms()))
}

pub(crate) fn cluster_info(server: &Namesrv, _: NoHeader, req: &Request<'_>) -> Handled {
    json(&for_port(server, req, server.table.borrow().cluster_info()))
}

pub(crate) fn member_group(server: &Namesrv, header: GetBrokerMemberGroup<'_>, req: &Request<'_>) -> Handled {
    let group = server.table.borrow().member_group(header.cluster_name, header.broker_name);
    json(&BrokerMemberGroupBody { broker_member_group: for_port(server, req, group) })
}

pub(crate) fn missing_brokers(server: &Namesrv, header: GetMissingBrokers<'_>, req: &Request<'_>) -> Handled {
    server.forget_removed_nodes();
    json(&for_port(server, req, server.table.borrow().missing_brokers(header.topic)))
}

pub(crate) fn forget_missing_brokers(server: &Namesrv, header: BrokerNameOnly<'_>, req: &Request<'_>) -> Handled {
    let count = server.table.borrow_mut().forget_missing(header.broker_name);
    server.save_brokers();
    info!(broker = header.broker_name, count, by = %req.conn.peer(), "missing brokers forgotten");
    now(Response::ok().with("count", count as u64))
}

/// The response has no body unless this NameServer is a part of a node.
pub(crate) fn greet_node(server: &Namesrv, _: NoHeader, req: &Request<'_>) -> Handled {
    let card = server.config.borrow().greeter.as_ref().map(|greeter| greeter.greet(req.cmd.body));
    now(Response::ok().body(card.unwrap_or_default()))
}

/// The response has no body unless this NameServer is a part of a node, nor on the outside port, which hides the inside
/// addresses.
pub(crate) fn probe_links(server: &Namesrv, _: NoHeader, req: &Request<'_>) -> Handled {
    let node = server.config.borrow().greeter.clone();
    match node {
        Some(node) if !is_from_outside(server, req) && !req.cmd.is_oneway() => {
            Ok(server.link_probes.request(node, req))
        }
        _ => now(Response::ok()),
    }
}

pub(crate) fn wipe_write_perm(server: &Namesrv, header: BrokerNameOnly<'_>, _: &Request<'_>) -> Handled {
    let count = server.table.borrow_mut().wipe_write_perm(header.broker_name);
    info!(broker = header.broker_name, topics = count, "write permission wiped");
    now(Response::ok().with("wipeTopicCount", count as u64))
}

pub(crate) fn add_write_perm(server: &Namesrv, header: BrokerNameOnly<'_>, _: &Request<'_>) -> Handled {
    let count = server.table.borrow_mut().add_write_perm(header.broker_name);
    info!(broker = header.broker_name, topics = count, "write permission added");
    now(Response::ok().with("addTopicCount", count as u64))
}

/// Responds with a topic list, or with an error if the configuration disables this kind of list.
fn list(enabled: bool, list: impl FnOnce() -> TopicList) -> Handled {
    if enabled { json(&list()) } else { Err(NamesrvError::Disabled) }
}

pub(crate) fn all_topics(server: &Namesrv, _: NoHeader, _: &Request<'_>) -> Handled {
    list(server.config.borrow().all_topic_list, || server.table.borrow().all_topics())
}

pub(crate) fn topics_of_cluster(server: &Namesrv, header: GetTopicsByCluster<'_>, _: &Request<'_>) -> Handled {
    list(server.config.borrow().topic_list, || server.table.borrow().topics_of_cluster(header.cluster))
}

pub(crate) fn system_topics(server: &Namesrv, _: NoHeader, req: &Request<'_>) -> Handled {
    json(&for_port(server, req, server.table.borrow().system_topics()))
}

pub(crate) fn unit_topics(server: &Namesrv, _: NoHeader, req: &Request<'_>) -> Handled {
    let which = match req.cmd.code {
        request::GET_UNIT_TOPIC_LIST => UnitTopics::Unit,
        request::GET_HAS_UNIT_SUB_TOPIC_LIST => UnitTopics::UnitSub,
        _ => UnitTopics::UnitSubNotUnit,
    };
    list(server.config.borrow().topic_list, || server.table.borrow().unit_topics(which))
}

// Handlers for the NameServer's configuration.

pub(crate) fn update_config(server: &Namesrv, _: NoHeader, req: &Request<'_>) -> Handled {
    if req.cmd.body.is_empty() {
        return Err(body::BodyError::Missing.into());
    }
    let text = std::str::from_utf8(req.cmd.body).map_err(|_| UpdateError::Syntax)?;
    let update = Update::of_request(&*server.config.borrow(), &server.pending.borrow(), text)?;
    if update.next.controller_inside && update.next.get("controllerDLegerPeers").is_none_or(|peers| peers.is_empty()) {
        let why = "needs controllerDLegerPeers in the configuration file".to_owned();
        return Err(
            UpdateError::Value { key: "enableControllerInNamesrv".to_owned(), value: "true".to_owned(), why }.into()
        );
    }
    let changes = update.changes();
    server.table.borrow_mut().set_rules(update.running.rules());
    uringmq_monitor::logs::follow(&server.config.borrow().monitor, &update.running.monitor);
    *server.config.borrow_mut() = update.running;
    *server.pending.borrow_mut() = update.pending;
    info!("configuration updated by {}", req.conn.peer());
    server.save_config(changes, req);
    Ok(Answer::Later)
}

pub(crate) fn get_config(server: &Namesrv, _: NoHeader, _: &Request<'_>) -> Handled {
    now(update::show(&*server.config.borrow(), &server.pending.borrow(), 1))
}
