//! Requests that manage ACL 2.0 users and policies (`AUTH_*`) and ACL 1.0 accounts. Runs on the control shard.
pub(crate) mod relay;

use crate::access::upkeep::with_keeper;
use crate::handlers::Services;
use crate::handlers::replicated;
use crate::handlers::request::Request;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::on_call::{INITIAL_USER, INNER_USER};
use uringmq_proto::codes::response;
use uringmq_proto::command::{OwnedCommand, Response};

/// Handles `AUTH_GET_USER`, `AUTH_LIST_USER`, `AUTH_GET_ACL` and `AUTH_LIST_ACL`.
pub(crate) async fn read(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    Ok(execute_locally(services, req).await)
}

/// Executes any `AUTH_*` request, a query or a change, on this broker's own table.
async fn execute_locally(services: &Services, req: &Request<'_>) -> Response {
    let cmd = OwnedCommand::from(req.cmd);
    let may_repeat = relay::may_repeat(services);
    let by_super = req.sender().is_super(services.access);
    let cluster = services.shard.config().cluster_name.clone();
    let response =
        with_keeper(services.access, move |keeper| keeper.manage(Some(&cluster), &cmd, by_super, may_repeat)).await;
    if req.cmd.ext.get(INNER_USER).is_some() { with_configured_users(&services.shard, response) } else { response }
}

fn with_configured_users(shard: &Shard, mut response: Response) -> Response {
    let config = shard.config();
    if let Some(inner) = config.transport.credentials() {
        response = response.with(INNER_USER, inner.name().to_owned());
    }
    if let Ok(Some(initial)) = config.security.administrator() {
        response = response.with(INITIAL_USER, initial.name().to_owned());
    }
    response
}

/// Handles the `AUTH_*` requests that create, update or delete users and ACLs. A slave passes them to its master,
/// and gets the result by replication.
pub(crate) async fn change(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    if services.shard.is_slave()
        && let Some(response) = relay::to_master(services, req).await?
    {
        // A slave without authentication copies no users, but needs them when authentication is turned on.
        if response.code == response::SUCCESS && !services.shard.config().security.authentication {
            execute_locally(services, req).await;
        }
        return Ok(response);
    }
    let response = execute_locally(services, req).await;
    if response.code == response::SUCCESS {
        services.control.local().log_queue.request_users_notice();
    }
    replicated::settle(services, response).await
}

/// Handles `UPDATE_AND_CREATE_ACL_CONFIG`, `DELETE_ACL_CONFIG` and `UPDATE_GLOBAL_WHITE_ADDRS_CONFIG`.
pub(crate) async fn change_accounts(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let cmd = OwnedCommand::from(req.cmd);
    Ok(with_keeper(services.access, move |keeper| keeper.manage_plain(&cmd)).await)
}

/// Handles `GET_BROKER_CLUSTER_ACL_INFO`.
pub(crate) async fn account_versions(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let cmd = OwnedCommand::from(req.cmd);
    let config = services.shard.config();
    let response = with_keeper(services.access, move |keeper| keeper.manage_plain(&cmd)).await;
    Ok(response
        .with("brokerName", config.broker_name.clone())
        .with("brokerAddr", services.shard.address())
        .with("clusterName", config.cluster_name.clone()))
}
