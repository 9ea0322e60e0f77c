//! The order in which the gateway stops, so that no message is hidden or taken from its consumer:
//!
//! 1. End the receives, so that no further message is popped.
//! 2. Close the connections, each once its client has the messages that were sent on it.
//! 3. Extend the invisible time of the messages that push consumers hold, to cover the downtime.
//! 4. Save those messages for the next start, and let the broker stop.
use super::Gateway;
use crate::clients::client::renewal;
use crate::clients::holders_file;
use futures_util::future::join_all;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// How long clients have to confirm that their last messages have arrived.
const CONFIRMATION_MAX: Duration = Duration::from_secs(1);
/// How long push consumers keep their messages after the gateway's process has exited.
const DOWNTIME_MAX: Duration = Duration::from_secs(300);
const PROLONGING_MAX: Duration = Duration::from_secs(3);
/// The time in which clients are told to reconnect, and their last calls finish.
const NOTICE: Duration = Duration::from_millis(30);

pub(super) async fn stop(gateway: &Gateway) {
    let broker = &gateway.cluster.settings.broker;
    gateway.cluster.is_stopping.store(true, Ordering::SeqCst);
    let clients = gateway.clients.all();
    join_all(clients.iter().map(|client| client.receives.end())).await;
    gateway.is_closing.send_replace(true);
    // On timeout, the unconfirmed messages return after their invisible time.
    let _ = timeout(CONFIRMATION_MAX, gateway.is_closing.closed()).await;
    let prolonged = join_all(clients.iter().map(|client| renewal::prolong(client, DOWNTIME_MAX)));
    if timeout(PROLONGING_MAX, prolonged).await.is_err() {
        warn!("failed to renew all messages of push consumers before stopping; some may be redelivered");
    }
    sleep(NOTICE).await;
    gateway.cluster.flush_traces().await;
    if let Some(path) = broker.holders_path()
        && let Err(error) = holders_file::save(&gateway.clients, &path)
    {
        warn!(%error, ?path, "failed to save the messages that push consumers hold; some may be redelivered");
    }
    broker.on_gateway_stopped();
}
