//! Chooses the peer from which a running replica fetches a segment. `watch.rs` calls it for each segment that the log
//! lacks. The peers whose logs cover the segment are tried in turn, until one has supplied it.
use super::Files;
use super::fetch::{FetchError, Fetcher};
use super::peers::Poll;
use hashbrown::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_store::StoreError;

/// How long a peer whose copy of a segment was unusable is not asked for it.
const RETRY: Duration = Duration::from_secs(60);

/// The result of an attempt to fetch. The failures are ordered by how much hope is left, and the greatest outcome of
/// several attempts is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Fetched,
    NobodyHasIt,
    OnlyApacheHasIt,
    NoRoom,
    /// A peer that may have the segment does not respond, or something else must finish first.
    Later,
}

#[derive(Default)]
pub(super) struct SourceChoice {
    /// When a copy was found damaged or different, by the peer's address and the segment's start.
    unusable: HashMap<(String, u64), Instant>,
}

impl SourceChoice {
    /// Fetches the segment that begins at `start`. Fails only if this replica's own disk does.
    pub(crate) async fn fetch(
        &mut self,
        shard: &Rc<Shard>,
        files: &Files,
        poll: &Poll,
        start: u64,
    ) -> Result<Outcome, StoreError> {
        let fetcher = Fetcher { files, limits: shard.config().retention_policy().space_limits(), is_log_open: true };
        let end = (start + files.segment_bytes()).min(poll.own_end);
        let mut outcome = if poll.awaited > 0 { Outcome::Later } else { Outcome::NobodyHasIt };
        self.unusable.retain(|_, since| since.elapsed() < RETRY);
        for peer in poll.peers.iter().filter(|peer| peer.status.min <= start && end <= peer.status.end) {
            let key = (peer.replica.address.clone(), start);
            if !peer.serves_segments {
                outcome = outcome.max(Outcome::OnlyApacheHasIt);
                continue;
            }
            if self.unusable.contains_key(&key) {
                continue;
            }
            match fetcher.copy(&peer.replica, start..end).await {
                Ok(()) => {
                    shard.run_on_all(|each| async move { each.reader.clear() }).await;
                    info!(start, from = peer.replica.address, "fetched a commit log segment");
                    return Ok(Outcome::Fetched);
                }
                Err(FetchError::Store(error)) => return Err(error),
                Err(FetchError::Peer(error)) => {
                    debug!(start, from = peer.replica.address, %error, "failed to fetch a commit log segment; retrying");
                    outcome = Outcome::Later;
                }
                Err(FetchError::Unusable(error)) => {
                    warn!(start, from = peer.replica.address, %error, "failed to fetch a commit log segment");
                    self.unusable.insert(key, Instant::now());
                }
            }
        }
        Ok(outcome)
    }
}
