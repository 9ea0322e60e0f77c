//! Makes a read see every message that was acknowledged before it began.
//!
//! The writer announces a batch to all shards before it acknowledges the batch. But a request from a socket can
//! overtake the announcement in the shard's inbox, and a shard that missed announcements has to read the log first. So
//! a read waits until its shard has dispatched all announced batches. On a shard that is up to date, the check costs
//! one comparison.
use crate::Shard;
use std::rc::Rc;
use uringmq_broker_rules::placement::ShardId;
use uringmq_runtime::spawn_local;

impl Shard {
    /// The log offset that the shard has to dispatch before a read; `None` if it is up to date.
    fn awaited_offset(&self) -> Option<u64> {
        let announced = self.mesh.announced();
        let is_behind = || self.dispatch.visible.at() < announced;
        if is_behind() {
            self.take_quiet_hints();
        }
        is_behind().then_some(announced)
    }

    pub fn is_caught_up(&self) -> bool {
        self.awaited_offset().is_none()
    }

    /// Waits until this shard's queues and index hold every message that has been acknowledged.
    pub async fn caught_up(&self) {
        if let Some(offset) = self.awaited_offset() {
            // Wake the shard's timer, which reads the log if the writer's announcement was dropped.
            self.timer_wake.set();
            self.dispatch.visible.reached(offset).await;
        }
    }

    /// Runs `read` after [`Shard::caught_up`]. `bytes` is the size of the data that the closure captures, which
    /// counts against the memory ceiling during the wait.
    pub fn defer_read(self: &Rc<Self>, bytes: usize, read: impl FnOnce() + 'static) {
        let shard = self.clone();
        let charge = self.memory.task(bytes);
        spawn_local(async move {
            shard.caught_up().await;
            drop(charge);
            read();
        })
        .detach();
    }

    /// Waits until shard `other` has dispatched every acknowledged message, and this shard has handled all inter-shard
    /// messages that `other` sent up to then.
    pub async fn barrier_with(self: &Rc<Self>, other: ShardId) {
        let (me, (done, heard)) = (self.id, flume::bounded(1));
        let reply = move |other: Rc<Shard>| async move {
            other.caught_up().await;
            other.post(me, move |_| _ = done.try_send(()));
        };
        self.run_on(other, reply).await;
        let _ = heard.recv_async().await; // fails only during shutdown
    }

    /// As [`Shard::barrier_with`], for every shard.
    pub async fn hear_from_all(self: &Rc<Self>) {
        for other in 0..self.shards {
            self.barrier_with(other).await;
        }
    }
}
