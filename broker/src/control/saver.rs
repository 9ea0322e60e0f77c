//! Saves a table as soon as it changes. One save runs at a time, and changes made during it go into the next one.
use crate::control::Control;
use crate::control::table_file::TableFile;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use uringmq_base::wake::{Event, Progress};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::codes::response as code;
use uringmq_runtime::timeout;
use uringmq_store::StoreError;

/// The interval at which a failed save is retried, and at which a table file is checked for outside modification.
pub(super) const RETRY: Duration = Duration::from_secs(5);

/// Saves a [`TableFile`] as soon as its table changes, for requests that wait for the save.
pub(crate) struct Saver {
    file: &'static str,
    pub(super) table: TableFile,
    wanted: Cell<u64>,
    /// The latest ticket whose save has finished, successfully or not.
    done: Progress,
    /// The error of the last save, if it failed.
    failed: RefCell<Option<String>>,
    wakeup: Event,
}

impl Saver {
    pub(crate) fn new(file: &'static str) -> Self {
        Saver {
            file,
            table: TableFile::default(),
            wanted: Cell::new(0),
            done: Progress::default(),
            failed: RefCell::default(),
            wakeup: Event::default(),
        }
    }

    /// Marks the table as changed and requests a save. Returns a ticket for [`Saver::saved`].
    pub(crate) fn want(&self) -> u64 {
        self.wanted.set(self.wanted.get() + 1);
        self.table.mark_changed();
        self.wakeup.set();
        self.wanted.get()
    }

    /// Waits until the change with `ticket` is on stable storage.
    ///
    /// # Errors
    /// Fails if the save failed. The change stays in memory, and the save is retried.
    pub(crate) async fn saved(&self, ticket: u64) -> Result<(), BrokerError> {
        self.done.reached(ticket).await;
        match &*self.failed.borrow() {
            None => Ok(()),
            Some(why) => {
                let remark = format!("{} cannot be saved: {why}", self.file);
                Err(BrokerError::refused(code::SYSTEM_ERROR, remark))
            }
        }
    }

    /// Like [`Self::saved`], for all changes so far. Repeats a failed save at once.
    pub(super) async fn all_saved(&self) -> Result<(), BrokerError> {
        let has_failed = self.failed.borrow().is_some();
        self.saved(if has_failed { self.want() } else { self.ticket() }).await
    }

    /// Returns the ticket of the latest change, without requesting a save.
    pub(super) fn ticket(&self) -> u64 {
        self.wanted.get()
    }

    /// Waits until a save is requested. Returns immediately if a request is pending.
    pub(super) async fn due(&self) {
        if self.wanted.get() <= self.done.at() {
            self.wakeup.wait().await;
        }
    }

    pub(super) fn finish(&self, ticket: u64, outcome: Result<(), StoreError>) {
        *self.failed.borrow_mut() = outcome.err().map(|e| e.to_string());
        self.done.raise(ticket);
    }

    /// Requests a save, and waits for it.
    pub(super) async fn save(&self) -> Result<(), BrokerError> {
        self.saved(self.want()).await
    }

    /// Does the requested saves until the executor ends. `text` encodes the table.
    pub(super) async fn run(&self, control: &Remote<Control>, text: impl Fn() -> Vec<u8>) {
        self.table.note(&control.shard, self.file).await;
        loop {
            timeout(RETRY, self.due()).await;
            let ticket = self.ticket();
            let outcome = self.table.save(control, self.file, async { Ok(text()) }).await;
            control.shard.report(Task::Save(self.file), &outcome);
            self.finish(ticket, outcome.map(drop));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    fn refused() -> StoreError {
        StoreError::Refused { path: "topics.json".into(), what: "no space".into() }
    }

    #[test]
    fn a_change_is_saved_when_its_own_ticket_is_done() {
        block_on(async {
            let saver = Saver::new("topics.json");
            let first = saver.want();
            let second = saver.want();
            saver.due().await;
            saver.finish(first, Ok(()));
            assert!(poll_once(saver.saved(first)).await.is_some_and(|r| r.is_ok()));
            assert!(poll_once(saver.saved(second)).await.is_none(), "it came while the first was being saved");
            saver.due().await;
            saver.finish(second, Err(refused()));
            let error = saver.saved(second).await.unwrap_err().to_string();
            assert!(error.starts_with("topics.json cannot be saved: ") && error.ends_with("no space"), "{error}");
        });
    }

    #[test]
    fn save_is_due_only_after_a_change() {
        block_on(async {
            let saver = Saver::new("topics.json");
            assert!(poll_once(saver.due()).await.is_none());
            let ticket = saver.want();
            assert!(poll_once(saver.due()).await.is_some());
            saver.finish(ticket, Ok(()));
            saver.wakeup.wait().await; // consume the notification left by `want`
            assert!(poll_once(saver.due()).await.is_none());
        });
    }
}
