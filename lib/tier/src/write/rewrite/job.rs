//! A *job* replaces packs of the tier, for an erasure, a repair or a late upload; `rewrite.rs` starts it as a task of
//! its own. What needs object ids, a commit or the memory of an upload round is sent to the writer's task, which runs
//! it between two rounds.
use crate::error::{Result, TierError};
use crate::format::pack::PackRef;
use crate::format::row::QueueId;
use crate::host::{Host, OffsetOf};
use crate::manifest::rewriting::First;
use crate::manifest::state::State;
use crate::replica::Replica;
use crate::write::writer::{Command, Writer};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OnceCell, oneshot};

pub(super) struct Job {
    /// The bucket, and this broker's copy of the manifest. The writer goes on committing while the job runs.
    pub replica: Arc<Replica>,
    pub host: Arc<dyn Host>,
    /// The manifest when the job began.
    pub start_state: Arc<State>,
    first_owed: OnceCell<OffsetOf>,
    commands: flume::Sender<Command>,
}

/// What a job changes. The added packs are in the bucket.
#[derive(Default)]
pub(super) struct Edit {
    pub removed: Vec<PackRef>,
    pub added: Vec<PackRef>,
    /// The queues that will begin earlier, each with its new first record.
    pub firsts: BTreeMap<QueueId, First>,
    /// The first commit log offset of a span whose key tables have to be merged again.
    pub lost_keys: Option<u64>,
    /// The first commit log offset of a span whose summary is lost. `added` has all its packs.
    pub lost_summary: Option<u64>,
}

impl Edit {
    /// Adds the edit of a later round.
    pub(crate) fn append(&mut self, later: Edit) {
        self.removed.extend(later.removed);
        self.added.extend(later.added);
        for (id, first) in later.firsts {
            self.firsts.entry(id).or_insert(first);
        }
    }
}

impl Job {
    pub(crate) fn of(writer: &Writer) -> (Self, flume::Receiver<Command>) {
        let (commands, received) = flume::bounded(1);
        let job = Job {
            replica: writer.replica.clone(),
            host: writer.host.clone(),
            start_state: writer.state(),
            first_owed: OnceCell::new(),
            commands,
        };
        (job, received)
    }

    /// As [`Host::first_owed`], but a job surveys at most once.
    pub(crate) async fn first_owed(&self) -> Result<OffsetOf> {
        self.first_owed.get_or_try_init(|| self.host.first_owed()).await.cloned()
    }

    /// The offset of each queue from which the copies of opted-out topics must stay. Without such a topic, that needs
    /// no survey: an opt-out that becomes final during this job gets a job of its own.
    pub(crate) async fn first_kept_copy(&self) -> Result<OffsetOf> {
        if self.start_state.rewrites.opted_out.is_empty() {
            return Ok(Arc::new(|_, _| 0));
        }
        self.first_owed().await
    }

    /// Runs `command` in the writer's task, and waits for its result. A command that commits must also store a failure
    /// in `Jobs::failed_commit`: the commit may have taken effect, so the writer has to read the manifest again.
    pub(crate) async fn on_writer<T: Send + 'static>(
        &self,
        command: impl for<'w> FnOnce(&'w mut Writer) -> BoxFuture<'w, Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (answer, answered) = oneshot::channel();
        let command: Command = Box::new(|writer| {
            // The command may need the memory of a round, so free the buffers that the writer keeps for the next one.
            writer.memory = None;
            // The answer has no receiver if the job was cancelled.
            command(writer).map(|outcome| _ = answer.send(outcome)).boxed()
        });
        self.commands.send_async(command).await.map_err(|_| TierError::Stopping)?;
        answered.await.map_err(|_| TierError::Stopping)?
    }

    /// Closes the open span if it begins before the commit log offset `end`, because only closed spans are rewritten.
    pub(crate) async fn close_span_before(&self, end: u64) -> Result<()> {
        self.on_writer(move |writer| {
            Box::pin(async move {
                let is_due = writer.state().open.first().is_some_and(|pack| pack.log_range().start < end);
                writer.close_span_if(is_due).await.inspect_err(|error| writer.jobs.failed_commit = Some(error.clone()))
            })
        })
        .await
    }
}
