//! Takes the role that the controller assigns, before the shards start.
use super::executor;
use crate::replication::election::controller::{Agent, BrokerEndpoint, HeartbeatOffsets, Replicas};
use crate::replication::election::epoch_file;
use crate::replication::election::replica_state::ReplicaState;
use crate::server::error::RoleError;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole};
use uringmq_broker_rules::findings::Findings;
use uringmq_broker_rules::replication::view::Role;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::headers::controller::UNVERIFIED_LOG;
use uringmq_store::recovery::open::Opened;

/// Waits for the controller to assign a role, and updates the configuration and the epoch file to match. Returns `None`
/// if shutdown is requested first.
pub(super) fn take_role(
    config: &mut BrokerConfig,
    opened: &Opened,
    port: u16,
    cpu: usize,
    stop: &StopHandle,
    findings: &Arc<Findings>,
) -> Result<Option<(Replicas, Epochs)>, RoleError> {
    let end = opened.end.0;
    let read = epoch_file::read(&config.store_root)?;
    let mut own = read.clone();
    own.cut(end);
    let report = Arc::new(HeartbeatOffsets::default());
    let mut replica_state = ReplicaState::read(&config.store_root, &read, end, opened.clean);
    report.set_log_of(replica_state, end, end);
    report.epoch.store(own.last().map_or(0, |last| last.epoch.into()), Ordering::Relaxed);
    let endpoint = BrokerEndpoint {
        cluster: config.cluster_name.clone(),
        broker: config.broker_name.clone(),
        address: config.store_host(port),
    };
    // Use the last epoch in the epoch file, even if the commit log has lost that epoch's records.
    let newest = read.last().map(|last| last.epoch);
    let Some((role, mut replicas)) = Agent::launch(config, endpoint, report.clone(), newest, stop, findings.clone())?
    else {
        return Ok(None);
    };
    // The agent marks the log as unverified if the controllers find that this store is a copy.
    replica_state.unverified |= report.confirm_offset.load(Ordering::Relaxed) == UNVERIFIED_LOG;
    replicas.replica_state = if role == Role::Slave { replica_state } else { replica_state.of_master() };
    let epochs = epoch_file::in_role(read.clone(), end, &role)?;
    if epochs != read {
        save_epochs(config, &epochs, cpu)?;
    }
    report.epoch.store(epochs.last().map_or(0, |last| last.epoch.into()), Ordering::Relaxed);
    (config.role, config.broker_id) = match role {
        Role::Master { .. } => (BrokerRole::SyncMaster, 0),
        Role::Slave => (BrokerRole::Slave, replicas.id),
    };
    Ok(Some((replicas, epochs)))
}

fn save_epochs(config: &BrokerConfig, epochs: &Epochs, cpu: usize) -> Result<(), RoleError> {
    let (root, epochs) = (config.store_root.clone(), epochs.clone());
    executor(config, "epochs")
        .cpu(Some(cpu))
        .spawn(move || async move {
            let saved = epoch_file::save(&Io::starting(), &root, &epochs).await;
            saved.map_err(RoleError::SaveEpochs)
        })
        .map_err(RoleError::SpawnExecutor)?
        .join()
        .map_err(RoleError::RunExecutor)?
}
