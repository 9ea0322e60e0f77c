//! Requests that create, update, delete and read subscription groups, or forbid a group to read a topic. Runs on the
//! control shard.
use crate::access::judge;
use crate::control;
use crate::handlers::Services;
use crate::handlers::client::{body, json_answer};
use crate::handlers::request::{Answer, Request};
use crate::handlers::{lifecycle, replicated};
use std::sync::Arc;
use tracing::info;
use uringmq_broker_rules::metadata::groups::GroupError;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::group::{DeleteGroupList, GroupForbiddenBody, SubscriptionGroupConfig, SubscriptionGroupList};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::{DeleteSubscriptionGroup, GroupForbidden, GroupOnly};
use uringmq_proto::{fastjson, names};

fn refused(e: GroupError) -> BrokerError {
    BrokerError::refused(e.code(), e.to_string())
}

/// Handles `UPDATE_AND_CREATE_SUBSCRIPTIONGROUP`. Responds once the change is on stable storage.
pub(crate) async fn create_group(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let config: SubscriptionGroupConfig = body(req)?;
    create_all(services, req, vec![config]).await
}

/// Handles `UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST`. One invalid group fails the whole request.
pub(crate) async fn create_groups(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let list: SubscriptionGroupList = body(req)?;
    create_all(services, req, list.group_config_list).await
}

async fn create_all(
    services: &Services,
    req: &Request<'_>,
    wanted: Vec<SubscriptionGroupConfig>,
) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    if !req.sender().is_super(services.access) {
        wanted.iter().try_for_each(|config| judge::check_new_group(services.access, &config.group_name))?;
    }
    check_all(services, &wanted)?;
    let mut changed: Vec<Arc<str>> = Vec::new();
    for config in wanted {
        let name = config.group_name.as_str().into();
        if control.groups.put(config).map_err(refused)? {
            changed.push(name);
        }
    }
    if !changed.is_empty() {
        info!(groups = ?changed, by = %req.origin.peer, "groups created or updated");
        let ticket = control.groups_changed(&changed);
        control.groups_saved(ticket).await?;
        shard.barrier().await;
    } else {
        control.changes_saved().await?;
    }
    Ok(Response::ok())
}

fn check_all(services: &Services, wanted: &[SubscriptionGroupConfig]) -> Result<(), BrokerError> {
    let groups = services.control.local().groups.borrow();
    for config in wanted {
        let checked = groups.check(config.clone()).map_err(refused)?;
        ranges::check_group(config)?;
        ranges::check_group_size(&checked, groups.get(&config.group_name))?;
    }
    let new = wanted.iter().filter(|config| groups.get(&config.group_name).is_none()).count();
    Ok(ranges::check_group_count(&services.shard.config(), groups.count(), new)?)
}

/// Handles `DELETE_SUBSCRIPTIONGROUP`. Succeeds even if the group does not exist.
pub(crate) async fn delete_group(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = DeleteSubscriptionGroup::decode(req.cmd)?;
    delete_one(services, req, h.group_name, h.clean_offset).await?;
    Ok(Response::ok())
}

/// Handles `DELETE_SUBSCRIPTION_GROUP_LIST`. If one name is blank, nothing is deleted.
pub(crate) async fn delete_groups(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let list: DeleteGroupList = body(req)?;
    lifecycle::check_list("group name", &list.group_name_list)?;
    for name in &list.group_name_list {
        lifecycle::pause_in_list(&services.shard).await?;
        delete_one(services, req, name, list.clean_offset).await?;
    }
    Ok(Response::ok())
}

async fn delete_one(services: &Services, req: &Request<'_>, name: &str, with_offsets: bool) -> Result<(), BrokerError> {
    let existed = lifecycle::delete_group(services, name, with_offsets).await;
    if existed.map_err(|e| control::confirm::unsaved(&services.shard, e))? {
        info!(group = name, by = %req.origin.peer, "group deleted");
    }
    Ok(())
}

/// Handles `GET_SUBSCRIPTIONGROUP_CONFIG`. Creates the group if auto-creation allows it.
pub(crate) fn group_config(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = GroupOnly::decode(req.cmd)?;
    match control::try_ensure_group(services.control.local(), h.group)? {
        Some(config) => Ok(json_answer(&SubscriptionGroupConfig { created_ms: None, ..config })),
        None => Err(BrokerError::refused(code::SUBSCRIPTION_GROUP_NOT_EXIST, "No group in this broker")),
    }
}

/// Handles `UPDATE_AND_GET_GROUP_FORBIDDEN`. Without the `readable` field, it only returns the current setting.
pub(crate) async fn group_forbidden(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = GroupForbidden::decode(req.cmd)?;
    let control = services.control.local();
    if let Some(readable) = h.readable {
        replicated::refuse_on_slave(shard)?;
        control.groups.borrow().check_name(h.group).map_err(|e| refused(e.into()))?;
        let is_light = shard.config().light_queues() && names::is_light_queue(h.topic);
        if shard.topic(h.topic).is_none() && !readable && !is_light {
            names::check_topic(h.topic).map_err(|e| refused(e.into()))?;
        }
        if !readable && control.groups.borrow().may_read(h.group, h.topic) {
            ranges::check_forbidden_count(control.groups.borrow().forbidden_count(h.group))?;
        }
        let changed = control.groups.set_readable(h.group, h.topic, readable);
        if changed {
            let ticket = control.groups_changed(&[h.group.into()]);
            control.groups_saved(ticket).await?;
            shard.barrier().await;
        } else {
            control.changes_saved().await?;
        }
    }
    let readable = control.groups.borrow().may_read(h.group, h.topic);
    let answer = GroupForbiddenBody { group: h.group.to_owned(), readable, topic: h.topic.to_owned() };
    let response = Response::ok().body(fastjson::to_vec(&answer));
    if h.readable.is_some() { replicated::settle(services, response).await } else { Ok(response) }
}
