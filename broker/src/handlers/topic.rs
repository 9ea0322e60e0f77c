//! Requests that create, update, delete and query topics. Runs on the control shard.
use crate::control;
use crate::handlers::Services;
use crate::handlers::client::{body, json_answer};
use crate::handlers::request::{Answer, Request};
use crate::handlers::{lifecycle, resize};
use std::sync::Arc;
use tracing::{info, warn};
use uringmq_broker_rules::metadata::topics::{TopicError, config_of_header, queues_of};
use uringmq_broker_rules::metadata::{attributes, ranges};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::stats::TopicList;
use uringmq_proto::body::topic::{CreateTopicList, TopicConfig, TopicConfigAndMapping};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::topic::{CreateTopic, GetTopicConfig, TopicOnly};
use uringmq_proto::names;
use uringmq_security::acl::Actions;

pub(super) fn refused(e: TopicError) -> BrokerError {
    BrokerError::refused(e.code(), e.to_string())
}

/// Handles `UPDATE_AND_CREATE_TOPIC`. Responds once the change is on stable storage and registered with the reachable
/// NameServers.
pub(crate) async fn create_topic(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = CreateTopic::decode(req.cmd)?;
    let config = config_of_header(&h).map_err(refused)?;
    create_all(services, req, vec![config]).await
}

/// Handles `UPDATE_AND_CREATE_TOPIC_LIST`. One invalid topic fails the whole request.
pub(crate) async fn create_topics(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let list: CreateTopicList = body(req)?;
    create_all(services, req, list.topic_config_list).await
}

pub(super) async fn create_all(
    services: &Services,
    req: &Request<'_>,
    wanted: Vec<TopicConfig>,
) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    check_all(services, req, &wanted)?;
    resize::prepare(services, &wanted).await?;
    control.deletions.await_none().await;
    // Other requests may have changed the table meanwhile.
    check_all(services, req, &wanted)?;
    let mut changed: Vec<Arc<str>> = Vec::new();
    for config in wanted {
        let topic = control.topics.put(config).map_err(refused)?;
        changed.extend(topic.map(|topic| topic.name.clone()));
    }
    if !changed.is_empty() {
        info!(topics = ?changed, by = %req.origin.peer, "topics created or updated");
        control.settle(control.topics_changed(&changed)).await?;
        shard.barrier().await;
    } else {
        control.changes_saved().await?;
    }
    let warning =
        changed.iter().find_map(|name| attributes::aliases_warning(&control.topics.borrow().get(name)?.config));
    Ok(Response { remark: warning.inspect(|text| warn!("{text}")).map(Into::into), ..Response::ok() })
}

fn check_all(services: &Services, req: &Request<'_>, wanted: &[TopicConfig]) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    let policy = control::tables::topics::policy(&shard.config());
    let can_forward = shard.config().controller_mode && shard.config().forward_to_master;
    let topics = control.topics.borrow();
    for config in wanted {
        ranges::check_topic(config)?;
        let checked = topics.check(config.clone(), policy).map_err(refused)?;
        // A light queue has messages before it has settings.
        let unlisted = || shard.topics.borrow().stored(&config.topic_name).cloned();
        let existing = topics.get(&config.topic_name).cloned().or_else(unlisted);
        ranges::check_topic_size(&checked, existing.as_ref().map(|topic| &topic.config))?;
        let tier_hours = if shard.tier().is_some() { shard.config().tier_hours } else { 0 };
        if let Some(now) = existing
            && (attributes::tightens_limit(&now.config, &checked)
                || attributes::shortens_reserve(&now.config, &checked, tier_hours))
        {
            check_may_drop(services, req, &config.topic_name)?;
        }
        let is_static = req.cmd.code == request::UPDATE_AND_CREATE_STATIC_TOPIC
            || control.mappings.borrow().get(&config.topic_name).is_some();
        if config.topic_name == names::AUDIT_TOPIC {
            req.sender().check(services.access, |judge| judge.super_user())?;
            if is_static {
                return Err(refused(TopicError::System(config.topic_name.clone())));
            }
        }
        attributes::check_aliases(&checked, is_static, can_forward).map_err(|error| refused(error.into()))?;
        if topics.get(&config.topic_name).is_none() {
            ranges::check_new_topic(&shard.config(), &config.topic_name)?;
        }
    }
    let queues = wanted.iter().map(|config| (config.topic_name.as_str(), queues_of(config)));
    Ok(ranges::check_topic_count(&shard.config(), &topics, queues)?)
}

/// A limit or a shorter retention can empty a topic, so it needs the right of a purge.
fn check_may_drop(services: &Services, req: &Request<'_>, topic: &str) -> Result<(), BrokerError> {
    req.sender().check(services.access, |judge| judge.topic(topic, Actions::DELETE)).map_err(|denial| {
        let remark =
            format!("{denial} A lower max.age, max.bytes or reserve.time can remove messages, and so needs Delete.");
        BrokerError::refused(response::NO_PERMISSION, remark)
    })
}

/// The settings that a topic would have after the `changes` of its attributes, such as `+a=b,-c`.
pub(super) fn with_attributes(
    services: &Services,
    now: &TopicConfig,
    changes: &str,
) -> Result<TopicConfig, BrokerError> {
    let wanted =
        config_of_header(&CreateTopic { attributes: Some(changes), ..CreateTopic::of(now) }).map_err(refused)?;
    let policy = control::tables::topics::policy(&services.shard.config());
    services.control.local().topics.borrow().check(wanted, policy).map_err(refused)
}

/// Handles `DELETE_TOPIC_IN_BROKER`. Succeeds even if the topic does not exist. Responds once the table is saved and no
/// shard has the topic's queues, held pulls or offsets, so that a recreated topic starts at offset 0.
pub(crate) async fn delete_topic(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = TopicOnly::decode(req.cmd)?;
    check_delete(services, h.topic)?;
    delete_one(services, req, h.topic).await?;
    Ok(Response::ok())
}

/// Handles `DELETE_TOPIC_IN_BROKER_LIST`. If one name is invalid, nothing is deleted.
pub(crate) async fn delete_topics(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let list: TopicList = body(req)?;
    lifecycle::check_list("topic", &list.topic_list)?;
    list.topic_list.iter().try_for_each(|name| check_delete(services, name))?;
    for name in &list.topic_list {
        lifecycle::pause_in_list(&services.shard).await?;
        delete_one(services, req, name).await?;
    }
    Ok(Response::ok())
}

fn check_delete(services: &Services, name: &str) -> Result<(), BrokerError> {
    services
        .control
        .local()
        .topics
        .borrow()
        .check_delete(name, control::tables::topics::policy(&services.shard.config()))
        .map_err(refused)
}

async fn delete_one(services: &Services, req: &Request<'_>, name: &str) -> Result<(), BrokerError> {
    let gone =
        lifecycle::delete_topic(services, name).await.map_err(|e| control::confirm::unsaved(&services.shard, e))?;
    if !gone.is_empty() {
        info!(topics = ?gone, by = %req.origin.peer, "topics deleted");
    }
    Ok(())
}

/// Handles `GET_TOPIC_CONFIG`.
pub(crate) fn topic_config(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = GetTopicConfig::decode(req.cmd)?;
    let config = match services.shard.topic(h.topic) {
        Some(topic) => topic.config.clone(),
        // Light queues are created on first use, so report any light queue name as existing.
        None if services.shard.config().light_queues() && names::is_light_queue(h.topic) => {
            TopicConfig::new(h.topic, 1)
        }
        None => return Err(BrokerError::NoTopic(h.topic.to_owned())),
    };
    let mapping_detail = if h.lo { services.control.local().mappings.borrow().get(h.topic).cloned() } else { None };
    Ok(json_answer(&TopicConfigAndMapping { mapping_detail, config }))
}

/// Handles `GET_SYSTEM_TOPIC_LIST_FROM_BROKER`.
pub(crate) fn system_topics(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    let topic_list = services.control.local().topics.borrow().system_names();
    Ok(json_answer(&TopicList { topic_list, ..TopicList::default() }))
}
