//! Reading a whole queue of a service, record by record: what a master does at its start, and a slave when it begins to act for one.
use crate::delay;
use crate::escape;
use crate::handlers::offset::{bounds, stopping};
use crate::shard::Shard;
use std::rc::Rc;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;
use uringmq_store::consume_queue::Entry;

impl Shard {
    /// Where a service's group stands on a queue, brought into the queue's bounds; its first offset when nothing is stored.
    pub async fn stored_progress(self: &Rc<Self>, key: QueueKey, group: &'static str) -> Result<u64, StoreError> {
        let asked = self.run_on(self.owner(key), move |owner| async move {
            let (min, max) = bounds(&owner, key);
            let stored = owner.offsets.get(key, group).and_then(|offset| u64::try_from(offset).ok());
            stored.map_or(min, |offset| offset.clamp(min, max))
        });
        asked.await.ok_or_else(stopping)
    }

    /// Hands every readable record of a queue from an offset on to `each`, with its offset and entry; gives the queue's end. On shard 0.
    ///
    /// # Errors
    /// A read fails, the broker stops, or a slave has no duties any more.
    pub async fn each_record(
        self: &Rc<Self>,
        key: QueueKey,
        mut at: u64,
        mut each: impl FnMut(u64, &Entry, &Record<'_>),
    ) -> Result<u64, StoreError> {
        while !self.doors.is_closed() && escape::on_duty(self) {
            let fetched = self.run_on(self.owner(key), move |owner| delay::fetch(owner, key, at)).await;
            let fetched = fetched.ok_or_else(stopping)??;
            if at < fetched.min {
                at = fetched.min;
            } else if fetched.entries.is_empty() {
                return Ok(at);
            }
            for entry in &fetched.entries {
                if !entry.is_hole()
                    && let Some(bytes) = self.stored_record(entry.phy, entry.bytes).await?
                    && let Ok(Found::Record(record)) = record::parse(&bytes, false)
                {
                    each(at, entry, &record);
                }
                at += 1;
            }
            glommio::yield_if_needed().await;
        }
        Err(stopping())
    }
}
