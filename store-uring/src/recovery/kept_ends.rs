//! Preserves a consume queue's end offset while recovery replaces its damaged files. If all of the queue's records have
//! expired, the offset exists only in those files, so a crash between deleting them and syncing the new file would
//! reset the queue to 0.
//!
//! `config/keptQueueEnds.json` holds these offsets by topic and queue, and exists only during that step of recovery.
use super::Recovery;
use crate::io::Io;
use crate::recovery::queue_scan::QueueFound;
use crate::state::json_table;
use crate::state::queue_ends::Ends;
use crate::{StoreError, file_failed};
use std::path::PathBuf;
use uringmq_proto::store_files;

impl<I: Io> Recovery<'_, I> {
    fn kept_ends_path(&self) -> PathBuf {
        store_files::KEPT_QUEUE_ENDS.path(&self.config.root)
    }

    /// Loads the end offsets saved by an interrupted recovery, and applies them to queues that have no entry pointing
    /// to a record.
    pub(super) async fn load_kept_ends(&mut self) -> Result<(), StoreError> {
        let Some(text) = json_table::read(&self.io, &self.kept_ends_path()).await? else { return Ok(()) };
        self.has_kept_ends = true;
        for (topic, queues) in serde_json::from_slice::<Ends>(&text).unwrap_or_default() {
            for (queue, end) in queues {
                let known = self.index_of(&topic, queue);
                let form = self.form_of(&topic, false);
                let missing = || QueueFound { form, topic: topic.clone(), queue, ..QueueFound::default() };
                let i = known.unwrap_or_else(|| self.add_queue(missing()));
                let q = &mut self.queues[i];
                if q.last_phy.is_none() {
                    q.found.expired_to = q.found.expired_to.max(end);
                }
            }
        }
        Ok(())
    }

    /// Saves the end offsets of queues whose records have all expired. Must run before their files are replaced. A full
    /// disk does not fail startup.
    pub(super) async fn save_kept_ends(&mut self) -> Result<(), StoreError> {
        let mut ends = Ends::new();
        for q in self.queues.iter().filter(|q| q.is_fully_expired()) {
            ends.entry(q.found.topic.clone()).or_default().insert(q.found.queue, q.found.expired_to);
        }
        if ends.is_empty() {
            return Ok(());
        }
        let text = serde_json::to_vec(&ends).expect("strings and numbers");
        match json_table::save_without_backup(&self.io, &self.kept_ends_path(), &text).await {
            Err(e) if e.is_no_space() => Ok(()),
            saved => saved.map(|()| self.has_kept_ends = true),
        }
    }

    /// Deletes the saved end offsets once the new queue files are written. Syncs the file system first, because an
    /// earlier recovery may have written those files and been killed before syncing them.
    pub(super) async fn remove_kept_ends(&self) -> Result<(), StoreError> {
        if !self.has_kept_ends {
            return Ok(());
        }
        let root = &self.config.root;
        self.io.sync_all(root).await.map_err(|e| file_failed("sync", root, e))?;
        let path = self.kept_ends_path();
        let dir = self.config.root.join("config");
        self.io.remove(&path).await.map_err(|e| file_failed("remove", &path, e))?;
        self.io.sync_dir(&dir).await.map_err(|e| file_failed("sync", &dir, e))
    }
}
