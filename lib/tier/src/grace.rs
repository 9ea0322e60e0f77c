//! The broker's calls about the *grace period*, in which a topic's deletion or a lowered retention can be undone. After
//! it, such a *removal* is *final*. A shard may make these calls; `write/undo.rs` carries out those that change the
//! manifest.
//!
//! A deletion is identified by its commit log offset. It reaches the manifest with the next snapshot, after all earlier
//! messages.
use crate::error::{Result, TierError};
use crate::manifest::undo::Undeleted;
use crate::tier::Tier;
use crate::write::undo::removals;
use crate::write::writer::LastRun;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::body::tier::{TierRemoval, TierStatus};

/// The most removals that a status lists.
const LISTED_MAX: usize = 1000;
const UPLOAD_TIME: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// A deleted topic that is to be brought back.
pub struct Undeletion {
    pub topic: Arc<str>,
    /// The parts of the commit log in which it existed, in order.
    pub log: Vec<Range<u64>>,
    /// The commit log offset of the name's last deletion.
    pub last_deletion: u64,
}

impl Tier {
    pub fn add_removals(&self, status: &mut TierStatus, grace_hours: u32, now_ms: i64) {
        self.replica.with_state(|state| {
            status.removals = removals(state, grace_hours, now_ms).map(|(of, _)| of).take(LISTED_MAX).collect();
            status.is_purging = state.undo.is_purging;
        });
    }

    /// Whether the deletion at the commit log offset `at` is committed, and with it all of the topic's messages.
    fn has_deletion(&self, at: u64) -> bool {
        self.replica.with_state(|state| at <= state.undo.last_deletion)
    }

    /// Waits until the deletion at the commit log offset `at` is committed.
    pub fn commit_deletion(&self, at: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.has_deletion(at) {
                return Ok(());
            }
            let snapshot_now = self.on_writer(|writer| {
                writer.last_snapshot = LastRun::default();
                std::future::ready(writer.check_uploads_work()).boxed()
            });
            snapshot_now.await?;
            let replica = self.replica.clone();
            let committed = async move {
                while replica.state().undo.last_deletion < at {
                    tokio::time::sleep(POLL).await;
                }
            };
            let waited = self.threads.spawn(async move { tokio::time::timeout(UPLOAD_TIME, committed).await });
            let late = |_| TierError::Refused("the uploads have not reached the deletion yet; try again later".into());
            waited.await.map_err(|_| TierError::Stopping)?.map_err(late)
        })
    }

    /// Whether the topic's deletion at the commit log offset `at` can no longer be undone.
    pub fn is_final(&self, topic: &str, at: u64) -> bool {
        self.has_deletion(at)
            && self.replica.with_state(|state| state.undo.deletions_of(topic).iter().all(|of| of.at != Some(at)))
    }

    pub fn undeleted_topics(&self) -> Vec<Arc<str>> {
        self.replica.with_state(|state| state.undo.undeleted.keys().cloned().collect())
    }

    /// The commit log offset of the topic's deletion that the manifest has undone after the one at `last_deletion`.
    pub fn undone(&self, topic: &str, last_deletion: u64) -> Option<u64> {
        self.replica.with_state(|state| {
            state.undo.undeleted.get(topic).filter(|undeleted| undeleted.from == last_deletion)?.undone_deletion()
        })
    }

    /// The queue offsets that the tier has of each of the topic's queues.
    pub fn offsets_of(&self, topic: &str) -> Vec<(u32, Range<u64>)> {
        self.replica.with_state(|state| {
            let rows = state.topics.get(topic).into_iter().flat_map(|topic| &topic.rows);
            rows.map(|(queue, row)| (*queue, row.min..row.end)).collect()
        })
    }

    /// Reads the manifest, unless this broker has the commit `number`.
    pub fn read_up_to(&self, number: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let replica = self.replica.clone();
            if replica.with_state(|state| state.number >= number) {
                return Ok(());
            }
            self.threads.spawn(async move { replica.refresh().await }).await.unwrap_or(Ok(()))
        })
    }

    /// Makes the messages of deleted topics readable again, and returns the number of that commit. Can be repeated.
    pub fn undelete(&self, topics: Vec<Undeletion>) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            self.commit_deletion(topics.iter().map(|of| of.last_deletion).max().unwrap_or(0)).await?;
            let topics =
                topics.into_iter().map(|of| (of.topic, Undeleted { log: of.log, from: of.last_deletion })).collect();
            self.on_writer(move |writer| writer.undelete(topics).boxed()).await
        })
    }

    /// Returns the removals of one topic or of all. If `is_confirmed`, makes them final and begins to erase them.
    pub fn purge(&self, topic: Option<Arc<str>>, is_confirmed: bool) -> BoxFuture<'_, Result<Vec<TierRemoval>>> {
        self.on_writer(move |writer| writer.purge(topic, is_confirmed).boxed())
    }
}
