//! The replicas that controllers know, as table rows.
use serde::Serialize;
use std::collections::BTreeMap;
use uringmq_proto::body::controller::ReplicasInfo;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaRow {
    broker: String,
    id: i64,
    address: String,
    master: bool,
    in_sync: bool,
    alive: bool,
    master_epoch: i32,
}

pub fn replica_rows(groups: &BTreeMap<String, ReplicasInfo>) -> Vec<ReplicaRow> {
    let rows = groups.iter().flat_map(|(name, group)| {
        group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas).map(move |replica| ReplicaRow {
            broker: name.clone(),
            id: replica.broker_id,
            address: replica.broker_address.clone(),
            master: group.master_broker_id == Some(replica.broker_id),
            in_sync: group.in_sync_replicas.contains(replica),
            alive: replica.alive,
            master_epoch: group.master_epoch,
        })
    });
    rows.collect()
}
