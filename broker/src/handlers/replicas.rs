//! Requests about the broker's replica group, from controllers, NameServers, slaves and operators.
use crate::control::{generations, slave_commits};
use crate::delivery::escape;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::replication::acting::hand_over;
use crate::replication::peers::{master_clock, replica};
use crate::replication::repair::log_reads::LogRead;
use crate::replication::state::{forward, state_log};
use std::sync::atomic::Ordering;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_proto::body::controller::{EpochCache, EpochEntry};
use uringmq_proto::body::large::{self, COMPRESSED};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::fastjson;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::ForwardForClient;
use uringmq_proto::headers::admin::{ExchangeHaInfo, ReadCommitLog};

/// The memory reserved for a response that lists a slave's own offset commits. Their number is not known in advance.
const COMMITS_BYTES: usize = 1 << 20;

pub(crate) fn check_controller_mode(services: &Services) -> Result<(), BrokerError> {
    services
        .replicas
        .as_ref()
        .map(drop)
        .ok_or(BrokerError::refused(code::SYSTEM_ERROR, "this request only for controllerMode"))
}

/// Fails if the `nodeAddresses` setting does not allow the sender's IP address.
pub(crate) fn check_node(shard: &Shard, req: &Request<'_>) -> Result<(), BrokerError> {
    let checked = shard.config().transport.check_address(req.origin.peer.ip());
    checked.map_err(|error| BrokerError::refused(code::NO_PERMISSION, error.to_string()))
}

/// Handles `ACT_FOR_ADDRESS`, which replaces the peer address of this connection. A console sends it so that ACL
/// policies are checked against the address of the console's user, instead of the console's own.
pub(crate) fn act_for_address(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let address = ForwardForClient::decode(req.cmd)?.client_address.parse();
    let address = address.map_err(|_| BrokerError::refused(code::INVALID_PARAMETER, "clientAddress is not IP:PORT"))?;
    check_node(&services.shard, req)?;
    if let Some(conn) = services.shard.conns.get(req.origin.conn) {
        conn.set_peer(address);
    }
    Ok(Response::ok().into())
}

/// Handles `GET_ALL_CONSUMER_OFFSET` on shard 0. UringMQ's replicas add fields that select one of three responses:
///
/// - With `generations::FIELD`, the table of generations instead of offsets.
/// - With `hand_over::FIELD`, which a starting master sends, only the offsets that were committed on this slave.
/// - Otherwise, or if this broker does not record such commits, all offsets.
pub(crate) async fn all_consumer_offsets(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    if req.cmd.ext.get(generations::FIELD).is_some() {
        return all_generations(services, req).await;
    }
    if req.cmd.ext.get(hand_over::FIELD).is_none() || !slave_commits::are_recorded(shard) {
        let response = super::listing::all_consumer_offsets(services, req).await?;
        // Only UringMQ's slaves and tools send `COMPRESSED`, so other callers get no extra fields.
        if req.cmd.ext.get(COMPRESSED).is_none() {
            return Ok(response);
        }
        let response = master_clock::add_to(shard, response);
        let response = response.with(generations::FIELD, shard.generations.borrow().version());
        return Ok(if control.resets.is_empty() { response } else { response.with(forward::HAS_RESETS, true) });
    }
    let _reserved = shard.reserve_response(req.origin, COMMITS_BYTES).await?;
    let _turn = control.listing_lock.take().await;
    let commits = slave_commits::gather(shard).await;
    let body = run_off_shard(commits.len(), move || large::compress(&slave_commits::encode(&commits))).await;
    Ok(Response::ok().with(hand_over::FIELD, true).with(COMPRESSED, true).body(body))
}

async fn all_generations(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    const ENTRY_BYTES: usize = 100;
    let count = shard.generations.borrow().count();
    let _reserved = shard.reserve_response(req.origin, count * ENTRY_BYTES).await?;
    let _turn = services.control.local().listing_lock.take().await;
    let text = generations::encode(shard).await;
    Ok(Response::ok().with(COMPRESSED, true).body(run_off_shard(count, move || large::compress(&text)).await))
}

/// Handles `GET_BROKER_EPOCH_CACHE`: lists the commit log range of each master epoch.
pub(crate) async fn epochs(services: &Services, _: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    check_controller_mode(services)?;
    let epochs = services.replication.run(|replication| async move {
        let switch = replication.switch.as_ref();
        switch.map(|switch| switch.epochs.get().clone()).unwrap_or_default()
    });
    let epochs = epochs.await.ok_or_else(stopping)?;
    let end = shard.marks.written.load(Ordering::Acquire);
    let config = shard.config();
    let cache = EpochCache {
        broker_id: config.broker_id,
        broker_name: config.broker_name.clone(),
        cluster_name: config.cluster_name.clone(),
        epoch_list: listed(&epochs, end),
        max_offset: end as i64,
    };
    Ok(Response::ok().body(fastjson::to_vec(&cache)))
}

/// Converts the epochs to offset ranges. The last range ends at `end`, the end of the commit log.
fn listed(epochs: &Epochs, end: u64) -> Vec<EpochEntry> {
    let entries = epochs.entries();
    let end_of = |index: usize| entries.get(index + 1).map_or(end, |next| next.start);
    let entry = |(index, entry): (usize, &uringmq_proto::epochs::Epoch)| EpochEntry {
        end_offset: end_of(index) as i64,
        epoch: entry.epoch,
        start_offset: entry.start as i64,
    };
    entries.iter().enumerate().map(entry).collect()
}

/// Handles `NOTIFY_BROKER_ROLE_CHANGED`. Anyone can send it, so its contents are ignored and the broker queries the
/// controller. Has no effect outside controller mode.
pub(crate) fn role_changed(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    if let Some(replicas) = services.replicas.as_ref() {
        replicas.look();
    }
    Ok(Response::ok().into())
}

/// Handles `NOTIFY_MIN_BROKER_ID_CHANGE` on shard 0. The slave immediately queries all NameServers to decide whether to
/// act as master.
pub(crate) fn smallest_id_changed(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    services.escape.news.set();
    Ok(Response::ok().into())
}

/// Handles `EXCHANGE_BROKER_HA_INFO` on shard 0. A master returns its replication address. A slave that may act as
/// master records the addresses in the request, because a restarted Apache master does not register with the
/// NameServers until its slaves have reconnected.
pub(crate) fn exchange_ha_info(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    if shard.is_slave() {
        let header = ExchangeHaInfo::decode(req.cmd)?;
        if escape::may_act(shard) {
            services.control.local().registration.record_master(header.master_ha_address, header.master_address);
        }
        return Ok(Response::ok().into());
    }
    let config = shard.config();
    let flushed = shard.marks.durable.load(Ordering::Acquire) as i64;
    let response = Response::ok().with("masterHaAddress", config.ha_addr()).with("masterFlushOffset", flushed);
    Ok(response.with("masterAddress", shard.address()).into())
}

/// Handles `FOLLOW_STATE_LOG` (UringMQ only) on shard 0. A slave sends it to start replicating metadata and offsets
/// through the master's state log.
pub(crate) async fn follow_state_log(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    state_log::join::serve(services.state_log, req.cmd).await
}

/// Handles `READ_COMMIT_LOG` (UringMQ only) on shard 0. Replicas use it to compare and repair their logs.
pub(crate) async fn read_commit_log(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let header = ReadCommitLog::decode(req.cmd)?;
    check_node(shard, req)?;
    let read = LogRead::validate(shard, header, req.cmd)?;
    if let Some(response) = read.take_announcement(services.repair)? {
        return Ok(response);
    }
    read.repair_if_asked(services.repair).await;
    let _reserved = shard.reserve_response(req.origin, replica::CHUNK_BYTES).await?;
    read.respond(services.repair).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::epochs::Epoch;

    #[test]
    fn each_epoch_ends_where_the_next_begins_and_the_last_with_the_log() {
        let epochs = Epochs::new([Epoch { epoch: 1, start: 0 }, Epoch { epoch: 4, start: 70 }]).unwrap();
        let all: Vec<_> = listed(&epochs, 99).iter().map(|e| (e.epoch, e.start_offset, e.end_offset)).collect();
        assert_eq!(all, [(1, 0, 70), (4, 70, 99)]);
    }
}
