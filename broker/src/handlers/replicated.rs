//! Wraps the handlers that change replicated state, such as topics and groups. The response waits for replication, so
//! that a successful change survives a failover as a message with `SEND_OK` does.
use crate::control::confirm;
use crate::handlers::Services;
use crate::replication::state::state_log;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;

/// Refuses a change on a slave in controller mode, where a client with a stale route may mistake the slave for the
/// master.
pub(super) fn refuse_on_slave(shard: &Shard) -> Result<(), BrokerError> {
    if shard.has_state_log.get() && shard.is_slave() && shard.config.borrow().controller_mode {
        let remark = "this broker is a slave, and only its master can make this change";
        return Err(BrokerError::refused(code::SLAVE_NOT_AVAILABLE, remark));
    }
    Ok(())
}

/// Runs the handler of an administrative change on shard 0, and waits until the change is replicated.
pub(crate) async fn change(
    services: &Services,
    handler: impl Future<Output = Result<Response, BrokerError>>,
) -> Result<Response, BrokerError> {
    refuse_on_slave(&services.shard)?;
    settle(services, handler.await?).await
}

/// Waits until a successful change is replicated, then returns `response`. On a slave, adds `replicated=false` instead
/// of waiting.
pub(super) async fn settle(services: &Services, response: Response) -> Result<Response, BrokerError> {
    if response.code != code::SUCCESS {
        return Ok(response);
    }
    if services.shard.is_slave() {
        services.state_log.record_local_change();
        return Ok(response.with("replicated", false));
    }
    services.control.local().log_queue.request_record();
    let confirmed = confirm::confirm(&services.control).await;
    state_log::make_durable(services.state_log).await;
    confirmed.map(|()| response)
}
