//! Notifies brokers that their group has a new master (`NOTIFY_BROKER_ROLE_CHANGED`). Each notification is one-way and
//! uses its own connection. A broker that misses it still learns of the change, because brokers poll with
//! `CONTROLLER_GET_REPLICA_INFO` every few seconds.
use crate::state::Group;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tracing::warn;
use uringmq_net::tokio::connect_peer;
use uringmq_proto::body::controller::SyncStateSet;
use uringmq_proto::codes::request;
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::NotifyBrokerRoleChanged;
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;

const NOTIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// Encodes the `NOTIFY_BROKER_ROLE_CHANGED` request that announces `group`'s master.
pub(crate) fn notice(transport: &Transport, group: &Group) -> Vec<u8> {
    let header = NotifyBrokerRoleChanged {
        master_address: group.master_address(),
        master_epoch: Some(group.master_epoch),
        sync_state_set_epoch: Some(group.sync_state_set_epoch),
        master_broker_id: group.master,
    };
    let set =
        SyncStateSet { sync_state_set: group.sync_state_set.clone(), sync_state_set_epoch: group.sync_state_set_epoch };
    let mut frame = Vec::new();
    transport.write_request(
        &mut frame,
        (request::NOTIFY_BROKER_ROLE_CHANGED, 1, true),
        &header.ext(),
        &fastjson::to_vec(&set),
    );
    frame
}

/// Sends `frame` to the broker at `address`.
pub(crate) async fn send(transport: Arc<Transport>, address: String, frame: Vec<u8>) {
    let sent = async {
        let mut stream = connect_peer(&address, transport.client_tls(Purpose::Remoting)).await?;
        stream.write_all(&frame).await?;
        stream.shutdown().await
    };
    let late = |_| Err(io::Error::from(io::ErrorKind::TimedOut));
    if let Err(error) = tokio::time::timeout(NOTIFY_TIMEOUT, sent).await.unwrap_or_else(late) {
        warn!("failed to notify the broker at {address} of its new master: {error}");
    }
}
