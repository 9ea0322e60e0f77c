//! Requests that the broker relays to clients: running information, consuming one message directly, consumer status,
//! and the legacy offset reset, which notifies every client. Runs on the control shard, which tracks the clients.
use crate::handlers::Services;
use crate::handlers::request::Request;
use crate::handlers::reset_notice::reset_body;
use crate::handlers::{query, reset_notice};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::time_search::time_target;
use uringmq_proto::body::offset::ConsumerStatusBody;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::{OwnedCommand, Response, Value};
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::{GetConsumerStatus, ResetConsumerOffset};
use uringmq_proto::headers::client::{ConsumeMessageDirectly, GetConsumerRunningInfo};
use uringmq_proto::types::ConnId;
use uringmq_proto::types::QueueKey;
use uringmq_proto::{fastjson, message};
use uringmq_remoting::connection::CallError;
use uringmq_security::acl::Actions;

const RELAY_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// 3.1.8-SNAPSHOT: the first client that supports `GET_CONSUMER_RUNNING_INFO` and `CONSUME_MESSAGE_DIRECTLY`.
const RELAY_FROM_VERSION: i32 = 62;
/// 3.0.7-SNAPSHOT: the first client that supports `RESET_CONSUMER_CLIENT_OFFSET` and `GET_CONSUMER_STATUS_FROM_CLIENT`.
const RESET_FROM_VERSION: i32 = 28;

/// A consumer group member to which a request can be relayed.
#[derive(Clone, Debug)]
struct Member {
    client_id: Arc<str>,
    conn: ConnId,
    version: i32,
}

fn members(services: &Services, group: &str) -> Vec<Member> {
    let clients = services.control.local().clients.borrow();
    let members = clients.group(group).into_iter().flat_map(|group| group.members());
    members.map(|c| Member { client_id: c.client_id.clone(), conn: c.conn, version: c.version }).collect()
}

/// Returns the newest connection of `client_id`, or of any group member if no id is given.
fn find_member(services: &Services, group: &str, client_id: Option<&str>) -> Result<Member, BrokerError> {
    let wanted = |member: &Member| client_id.is_none_or(|id| *member.client_id == *id);
    let found = members(services, group).into_iter().filter(wanted).max_by_key(|member| member.conn.serial);
    let id = client_id.unwrap_or("");
    let member = found
        .ok_or_else(|| BrokerError::refused(code::SYSTEM_ERROR, format!("The Consumer <{group}> <{id}> not online")))?;
    if member.version < RELAY_FROM_VERSION {
        let remark = format!(
            "The Consumer <{id}> Version <{}> too low to finish, please upgrade it to V3_1_8_SNAPSHOT",
            member.version
        );
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    }
    Ok(member)
}

/// Copies header fields so that they no longer borrow from the request.
fn owned(ext: Vec<(&'static str, Value<'_>)>) -> Vec<(&'static str, Value<'static>)> {
    let own = |value| match value {
        Value::Str(text) => Value::Str(text.into_owned().into()),
        Value::I64(n) => Value::I64(n),
        Value::U64(n) => Value::U64(n),
        Value::Bool(b) => Value::Bool(b),
    };
    ext.into_iter().map(|(key, value)| (key, own(value))).collect()
}

/// Converts a peer's response into the response to the original requester, unchanged.
pub(crate) fn passed_on(answer: OwnedCommand) -> Response {
    let ext = answer.ext.into_iter().map(|(key, value)| (key.into(), Value::from(value))).collect();
    Response { code: answer.code, remark: answer.remark.map(Into::into), ext, body: answer.body }
}

async fn relay(
    shard: &Rc<Shard>,
    (group, member): (&str, Member),
    code: i32,
    ext: Vec<(&'static str, Value<'_>)>,
    body: Vec<u8>,
) -> Result<Response, BrokerError> {
    match shard.call_client(member.conn, code, owned(ext), body, RELAY_TIMEOUT).await {
        Ok(answer) => Ok(passed_on(answer)),
        Err(e @ CallError::Timeout { .. }) => {
            let remark = format!("consumer <{group}> <{}> Timeout: {e}", member.client_id);
            Err(BrokerError::refused(code::CONSUME_MSG_TIMEOUT, remark))
        }
        Err(e) => {
            let remark = format!("invoke consumer <{group}> <{}> Exception: {e}", member.client_id);
            Err(BrokerError::refused(code::SYSTEM_ERROR, remark))
        }
    }
}

/// Relays `GET_CONSUMER_RUNNING_INFO` to the named client.
pub(crate) async fn consumer_running_info(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = GetConsumerRunningInfo::decode(req.cmd)?;
    let member = find_member(services, h.consumer_group, Some(h.client_id))?;
    relay(&services.shard, (h.consumer_group, member), request::GET_CONSUMER_RUNNING_INFO, h.ext(), Vec::new()).await
}

/// Relays `CONSUME_MESSAGE_DIRECTLY` to a client, with the stored message that `msgId` (an offset id) identifies.
pub(crate) async fn consume_directly(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let mut h = ConsumeMessageDirectly::decode(req.cmd)?;
    let member = find_member(services, h.consumer_group, h.client_id)?;
    let mut body = Vec::new();
    if let Some(id) = h.msg_id {
        let offset = message::parse_offset_id(id).and_then(|(_, offset)| i64::try_from(offset).ok());
        let found = match offset {
            Some(offset) => query::look_up(services, &req.sender(), offset).await?,
            None => None,
        };
        let missing = || BrokerError::refused(code::SYSTEM_ERROR, format!("can not find message by the id, {id}"));
        body = found.ok_or_else(missing)?;
        req.sender().check(services.access, |judge| judge.record(Some(h.consumer_group), &body, Actions::SUB))?;
    }
    let broker = shard.config().broker_name.clone();
    let groups = shard.groups.borrow().clone();
    h.broker_name = Some(&broker);
    h.topic_sys_flag = h.topic.and_then(|name| shard.topic(name)).map(|topic| topic.config.topic_sys_flag);
    h.group_sys_flag = groups.get(h.consumer_group).map(|group| group.config.group_sys_flag);
    relay(shard, (h.consumer_group, member), request::CONSUME_MESSAGE_DIRECTLY, h.ext(), body).await
}

/// Handles `INVOKE_BROKER_TO_GET_CONSUMER_STATUS`: collects the offsets on a topic from all group members, or from the
/// named member.
pub(crate) async fn consumer_status(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = GetConsumerStatus::decode(req.cmd)?;
    let members = members(services, h.group);
    if members.is_empty() {
        let remark = format!("No Any Consumer online in the consumer group: [{}]", h.group);
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    }
    let mut body = ConsumerStatusBody::default();
    for member in members.into_iter().filter(|m| h.client_addr.is_none_or(|id| *m.client_id == *id)) {
        if member.version < RESET_FROM_VERSION {
            return Err(too_old(&member));
        }
        let ext = owned(vec![("topic", Value::from(h.topic)), ("group", Value::from(h.group))]);
        let code = request::GET_CONSUMER_STATUS_FROM_CLIENT;
        let answer = services.shard.call_client(member.conn, code, ext, Vec::new(), STATUS_TIMEOUT).await;
        // A client that does not respond is omitted, as in the Apache broker.
        let answer = answer.ok().filter(|answer| answer.code == code::SUCCESS && !answer.body.is_empty());
        if let Some(said) = answer.and_then(|a| uringmq_proto::body::parse_request::<ConsumerStatusBody>(&a.body).ok())
        {
            body.consumer_table.insert(member.client_id.to_string(), said.message_queue_table);
        }
    }
    Ok(Response::ok().body(fastjson::to_vec(&body)))
}

fn too_old(member: &Member) -> BrokerError {
    let remark = format!("the client does not support this feature. version={}", member.version);
    BrokerError::refused(code::SYSTEM_ERROR, remark)
}

/// Returns a queue's target offset for a client-side reset. Unless `force` is set, it never exceeds the committed
/// offset.
fn legacy_target(by_time: u64, committed: i64, force: bool) -> u64 {
    if force { by_time } else { by_time.min(committed.max(0) as u64) }
}

/// Resets offsets when `useServerSideResetOffset` is off, by sending `RESET_CONSUMER_CLIENT_OFFSET` to every group
/// member.
pub(crate) async fn reset_by_clients(
    services: &Services,
    topic: &Arc<Topic>,
    h: &ResetConsumerOffset<'_>,
    language: u8,
) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let mut offsets = BTreeMap::new();
    for queue in 0..topic.config.write_queue_nums.max(0) as u32 {
        let key = QueueKey { topic: topic.id, queue };
        let group = h.group.to_owned();
        let timestamp_ms = h.timestamp_ms;
        let asked = shard.run_on(shard.owner(key), move |owner| async move {
            let by_time = time_target(&owner, key, timestamp_ms).await?;
            Ok((by_time, owner.offsets.get(key, &group)))
        });
        let (by_time, committed) = asked.await.unwrap_or_else(|| Err(stopping()))?;
        let committed = committed.ok_or_else(|| {
            BrokerError::refused(code::SYSTEM_ERROR, format!("The consumer group <{}> not exist", h.group))
        })?;
        offsets.insert(queue, legacy_target(by_time, committed, h.is_force));
    }
    let members = members(services, h.group);
    if members.is_empty() {
        let remark = format!(
            "Consumer not online, so can not reset offset, Group: [{}] Topic: [{}] Timestamp: [{}]",
            h.group, h.topic, h.timestamp_ms
        );
        return Err(BrokerError::refused(code::CONSUMER_NOT_ONLINE, remark));
    }
    if let Some(member) = members.iter().find(|member| member.version < RESET_FROM_VERSION) {
        return Err(too_old(member));
    }
    let answer = reset_body(shard, topic, &offsets);
    let notice = reset_notice::body_for(language, shard, topic, &offsets);
    let header = ResetConsumerOffset { queue_id: -1, offset: -1, ..*h };
    for member in &members {
        shard.push_oneway(member.conn, request::RESET_CONSUMER_CLIENT_OFFSET, owned(header.ext()), notice.clone());
    }
    info!(topic = h.topic, group = h.group, members = members.len(), "notified clients to reset their offsets");
    Ok(Response::ok().body(answer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_side_reset_moves_forward_only_with_force() {
        assert_eq!((legacy_target(5, 9, false), legacy_target(50, 9, false)), (5, 9));
        assert_eq!(legacy_target(50, 9, true), 50);
        assert_eq!(legacy_target(50, -1, false), 0);
    }

    #[test]
    fn a_clients_response_is_relayed_unchanged() {
        let answer = OwnedCommand {
            code: 1,
            remark: Some("why".to_owned()),
            ext: vec![("a".to_owned(), "b".to_owned())],
            body: b"{}".to_vec(),
            opaque: 77,
            ..OwnedCommand::default()
        };
        let response = passed_on(answer);
        assert_eq!((response.code, response.remark.as_deref(), response.body.as_slice()), (1, Some("why"), &b"{}"[..]));
        assert_eq!(response.ext, [("a".into(), Value::from("b".to_owned()))]);
    }

    #[test]
    fn relayed_fields_are_those_of_the_request() {
        let h = GetConsumerRunningInfo { consumer_group: "g", client_id: "c", jstack_enable: true };
        let fields = owned(h.ext());
        assert_eq!(
            fields,
            [("consumerGroup", Value::from("g")), ("clientId", Value::from("c")), ("jstackEnable", Value::Bool(true)),]
        );
    }
}
