//! Replaces a rotated access key without a restart.
use crate::error::blocking;
use crate::host::Settings;
use crate::location::Access;
use crate::location::connect;
use crate::tier::Tier;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

const PAUSE: Duration = Duration::from_secs(1);

impl Tier {
    /// Whenever the server refuses a request, calls `read` for the access key and its secret, and uses them if they
    /// have changed. A mistake in them therefore does no harm while the old key works. `read` may block.
    pub fn renew_keys(&self, settings: &Settings, read: impl Fn() -> Option<[String; 2]> + Send + Sync + 'static) {
        self.spawn_key_renewal(settings, Arc::new(read));
    }

    fn spawn_key_renewal(&self, settings: &Settings, read: Arc<dyn Fn() -> Option<[String; 2]> + Send + Sync>) {
        let replica = self.replica.clone();
        let Settings { location, mut access, .. } = settings.clone();
        self.threads.spawn(async move {
            loop {
                replica.bucket().refusals.notified().await;
                let read = read.clone();
                let keys = blocking(move || read()).await.ok().flatten();
                let new = keys.map(|[access_key, secret_key]| Access { access_key, secret_key, ..access.clone() });
                if let Some(new) = new.filter(|new| *new != access) {
                    access = new.clone();
                    let location = location.clone();
                    let client = blocking(move || connect(&location, &new)).await.and_then(|client| client);
                    match client.map(|client| replica.bucket().reconnect(client)) {
                        Ok(()) => info!("the tier uses the changed objectStoreAccessKey and objectStoreSecretKey"),
                        Err(error) => warn!(%error, "cannot use the changed objectStoreAccessKey"),
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
    }
}
