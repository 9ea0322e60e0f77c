//! Tracks topics whose creation or deletion is in progress, and carries out a deletion ([`purge`]).
//!
//! A topic must be on stable storage before any of its messages is acknowledged, and requests on one connection must
//! stay in order while they wait for that. The files of a deleted topic must be removed before the topic is recreated,
//! or the new topic would keep stale offsets.
//!
//! A deletion first hides the topic from clients, then is recorded, and removes the queues last. So after a kill, either
//! the queues are whole or recovery knows that they are deleted.
use crate::control::confirm;
use crate::control::log_queue::StateEvent;
use crate::control::{Change, Control, deletions_file, generations, obsolete_offsets};
use hashbrown::{HashMap, HashSet};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;
use uringmq_base::memory::Charge;
use uringmq_base::wake::Progress;
use uringmq_broker_rules::metadata::generations::{Generation, Generations};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::mesh::Forward;
use uringmq_broker_shard::writer::checkpoint::write_checkpoint;
use uringmq_broker_shard::writer::sync_log;
use uringmq_proto::names;
use uringmq_proto::types::{PhyOffset, TopicId};

/// How long the queues of a deleted topic wait for the slaves to confirm the deletion. If a failover undoes it later,
/// they are rebuilt from the log.
const CONFIRM_WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct PendingCreations {
    waiting: RefCell<HashMap<String, Vec<Forward>>>,
    charges: RefCell<HashMap<String, Vec<Charge>>>,
}

impl PendingCreations {
    /// Marks `topic` as being created, and queues the request that triggered the creation.
    pub(crate) fn begin(&self, topic: &str, request: Forward) {
        self.waiting.borrow_mut().entry(topic.to_owned()).or_default().push(request);
    }

    pub(crate) fn has(&self, topic: &str) -> bool {
        self.waiting.borrow().contains_key(topic)
    }

    /// Queues `request` behind the others that wait for `topic`. Returns it as `Err` if the topic is not being created.
    pub(crate) fn join(&self, topic: &str, request: Forward) -> Result<(), Forward> {
        match self.waiting.borrow_mut().get_mut(topic) {
            Some(waiting) => waiting.push(request),
            None => return Err(request),
        }
        Ok(())
    }

    /// Keeps a waiting request charged to the memory budget until the topic is created.
    pub(crate) fn charge(&self, topic: &str, charge: Charge) {
        self.charges.borrow_mut().entry_ref(topic).or_default().push(charge);
    }

    /// Ends the creation of `topic` and returns the waiting requests in arrival order.
    pub(crate) fn end(&self, topic: &str) -> Vec<Forward> {
        self.charges.borrow_mut().remove(topic);
        self.waiting.borrow_mut().remove(topic).unwrap_or_default()
    }
}

/// Tracks topic deletions whose files have not yet been removed on every shard.
#[derive(Default)]
pub(crate) struct Deletions {
    begun: Cell<u64>,
    ended: Progress,
    /// The topic or group that one of the deletions is about. The others may concern any topic.
    subject: RefCell<Option<Box<str>>>,
}

/// A guard that marks a deletion as in progress. Hold it until the files are removed.
pub(crate) struct Deleting {
    deletions: Rc<Deletions>,
    has_subject: bool,
}

impl Deletions {
    /// Begins a deletion at once, beside any others. Creations of topics wait until the guard is dropped.
    pub(crate) fn begin(self: &Rc<Self>) -> Deleting {
        self.begun.set(self.begun.get() + 1);
        Deleting { deletions: self.clone(), has_subject: false }
    }

    /// Waits for the other deletions, and begins one that may concern any topic.
    pub(crate) async fn begin_after_others(self: &Rc<Self>) -> Deleting {
        self.await_none().await;
        self.begin()
    }

    /// As [`Deletions::begin_after_others`], for the deletion of one topic or group.
    pub(crate) async fn begin_alone(self: &Rc<Self>, subject: &str) -> Deleting {
        self.await_none().await;
        self.subject.replace(Some(subject.into()));
        let mut deleting = self.begin();
        deleting.has_subject = true;
        deleting
    }

    /// Like [`Deletions::await_none`], for a retry or dead-letter topic. Its name contains those of its group and of the
    /// original topic, so it need not wait while many others are deleted.
    pub(crate) async fn await_related(&self, derived: &str) {
        let must_wait = || {
            let running = self.begun.get() - self.ended.at();
            let is_unrelated = self.subject.borrow().as_deref().is_some_and(|subject| !derived.contains(subject));
            // Only one deletion at a time has a subject.
            if is_unrelated { running > 1 } else { running > 0 }
        };
        while must_wait() {
            self.ended.changed().await;
        }
    }

    pub(crate) fn pending(&self) -> bool {
        self.ended.at() < self.begun.get()
    }

    /// Waits until no deletion is in progress. A topic created before the next await cannot find a deleted topic's
    /// files.
    pub(crate) async fn await_none(&self) {
        while self.pending() {
            self.ended.reached(self.begun.get()).await;
        }
    }
}

/// Whether `topic` may be hidden by a deletion that has yet to remove its queues. It must not be created meanwhile.
pub(crate) fn is_purging(control: &Control, topic: &str) -> bool {
    let is_hidden = control.shard.topic(topic).is_none() && control.shard.topics.borrow().stored(topic).is_some();
    is_hidden && control.deletions.pending()
}

pub(crate) fn ids_of<'a>(shard: &Shard, topics: impl Iterator<Item = &'a str>) -> Arc<HashSet<TopicId>> {
    Arc::new(topics.filter_map(|name| Some(shard.topics.borrow().stored(name)?.id)).collect())
}

/// Completes the deletion of the topics in `gone`. The removal of their configurations must already be published. On
/// return, no shard has their queues, held pulls or offsets, and the changes are on stable storage.
///
/// `deleted_at` returns the commit log offset below which a topic's messages count as deleted; later messages belong to
/// a recreated topic. Slaves supply this offset. `None` means the current end of the log.
///
/// # Errors
/// Fails if the topic table cannot be saved.
pub(crate) async fn finish_deletion(
    control: &Control,
    deleting: Deleting,
    gone: &[Arc<str>],
    change: Option<Change>,
    deleted_at: impl Fn(&str) -> Option<PhyOffset>,
) -> Result<(), BrokerError> {
    purge(control, &deleting, gone, change, deleted_at, |_| {}).await
}

/// As [`finish_deletion`], but the caller keeps the `Deleting` guard so that it can do further cleanup. `also`
/// is part of the change that ends the generations, so no kill or failover separates the two.
pub(crate) async fn purge(
    control: &Control,
    _: &Deleting,
    gone: &[Arc<str>],
    change: Option<Change>,
    deleted_at: impl Fn(&str) -> Option<PhyOffset>,
    also: impl FnOnce(&mut Generations) + Send + 'static,
) -> Result<(), BrokerError> {
    let shard = &control.shard;
    let ids = ids_of(shard, gone.iter().map(|name| &**name));
    shard.barrier().await;
    let settled = match change {
        Some(change) => control.settle(change).await,
        None => Ok(()),
    };
    // The topics' last offsets must precede their deletion in the state log.
    control.log_queue.flush().await;
    let now = generations::next(shard);
    generations::clear_floors(control, gone).await;
    end_generations(control, gone, now, &deleted_at, also).await;
    log_deletion(control, gone, now.phy).await;
    remove_offsets(shard, ids.clone()).await;
    if shard.logs_state() {
        shard.timeout(CONFIRM_WAIT_MAX, confirm::confirm(&control.remote)).await; // the request's own wait reports a failure
    }
    // A slave with a state log applies the deletion again after a kill.
    let is_replayed = shard.is_slave() && shard.has_state_log.get();
    if !is_replayed {
        let saved = obsolete_offsets::save_deletion(control, gone).await;
        if let Err(error) = sync_log(shard).await.and(saved) {
            warn!(%error, "failed to save consumer offsets or to sync the log; a crash may undo part of a deletion");
        }
    }
    // A send that was admitted before the deletion can be stored after it.
    let end = if shard.is_slave() { now.phy } else { dispatched_to(shard, ids).await.max(now.phy) };
    record_deletions(control, gone, |topic| deleted_at(topic).map_or(end, |phy| phy.0)).await;
    remove_queues(control, gone).await;
    if shard.is_slave() {
        return settled;
    }
    if let Err(error) = write_checkpoint(shard).await {
        warn!(%error, "failed to write the checkpoint after a deletion");
    }
    // A light queue cannot be hidden, so it took messages until its removal. Lite topics take them through their
    // parent.
    let lights = gone.iter().filter(|name| names::is_light_queue(name) && names::lite_parts(name).is_none());
    record_deletions(control, &Vec::from_iter(lights.cloned()), |_| shard.marks.durable().0).await;
    // Wait until every shard has dispatched the deleted topics' records. Dispatch looks up queues by topic name, so a
    // lagging shard would add those records to a recreated topic.
    shard.run_on_all_at_once(|s| async move { s.caught_up().await }).await;
    settled
}

async fn remove_offsets(shard: &Rc<Shard>, topics: Arc<HashSet<TopicId>>) {
    let remove = move |owner: Rc<Shard>| {
        owner.offsets.remove_topics(&topics);
        async {}
    };
    shard.run_on_all_at_once(remove).await;
}

/// A commit log offset that lies after the start of every message of `topics`.
async fn dispatched_to(shard: &Rc<Shard>, topics: Arc<HashSet<TopicId>>) -> u64 {
    let of_owner = move |owner: Rc<Shard>| {
        let topics = topics.clone();
        async move {
            owner.caught_up().await;
            let queues = owner.queues.all().into_iter().filter(|queue| topics.contains(&queue.key.topic));
            queues.map(|queue| queue.known_to().0).max()
        }
    };
    shard.run_on_all_at_once(of_owner).await.into_iter().flatten().max().unwrap_or(0)
}

/// Frees the ids of the `topics` that have no configuration, and waits until their queue files are removed.
async fn remove_queues(control: &Control, topics: &[Arc<str>]) {
    control.topics.remove_unlisted(topics);
    control.shard.await_queue_removal().await;
}

async fn log_deletion(control: &Control, topics: &[Arc<str>], begins: u64) {
    control.log_queue.push(StateEvent::TopicsDeleted(topics.to_vec(), begins));
    // Log each topic's current state after the deletion, because the broker may already have recreated a topic of its
    // own.
    for name in topics {
        control.topics.log_again(name);
    }
    control.log_queue.flush().await;
}

async fn end_generations(
    control: &Control,
    topics: &[Arc<str>],
    now: Generation,
    deleted_at: impl Fn(&str) -> Option<PhyOffset>,
    also: impl FnOnce(&mut Generations) + Send + 'static,
) {
    // A slave knows the commit log offset of a deletion but not its time, so it records the time as 0.
    let next = |topic: &str| deleted_at(topic).map_or(now, |phy| Generation { phy: phy.0, ms: 0 });
    let tracked = topics.iter().filter(|topic| generations::is_tracked(topic));
    let ended: Vec<_> = tracked.map(|topic| (topic.clone(), next(topic))).collect();
    if ended.is_empty() {
        return;
    }
    let end = move |table: &mut Generations| {
        for (topic, next) in ended {
            table.end_topic(topic, next);
        }
        also(table);
    };
    generations::change(control, end).await;
}

/// A failure is only logged, because a full disk must not prevent a deletion.
pub(crate) async fn record_deletions(control: &Control, topics: &[Arc<str>], deleted_at: impl Fn(&str) -> u64) {
    if let Err(error) = deletions_file::record(control, topics.iter().map(|topic| &**topic), deleted_at).await {
        warn!(%error, "failed to record topic deletions; until a retry succeeds, a crash may bring their queues back");
    }
}

impl Drop for Deleting {
    fn drop(&mut self) {
        if self.has_subject {
            self.deletions.subject.take();
        }
        self.deletions.ended.increment();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};
    use uringmq_broker_shard::clients::Origin;
    use uringmq_proto::types::ConnId;

    fn request(opaque: i32) -> Forward {
        let origin = Origin {
            conn: ConnId { shard: 0, serial: 1 },
            opaque,
            oneway: false,
            peer: "10.0.0.5:4321".parse().unwrap(),
            version: 513,
            language: 0,
            fast: false,
        };
        Forward { frame: vec![], origin }
    }

    #[test]
    fn requests_wait_in_order_until_the_topic_is_there() {
        let creations = PendingCreations::default();
        assert!(creations.join("t", request(1)).is_err(), "nobody makes it");
        creations.begin("t", request(1));
        assert!(creations.join("t", request(2)).is_ok() && creations.join("u", request(3)).is_err());
        let opaques: Vec<i32> = creations.end("t").iter().map(|waiting| waiting.origin.opaque).collect();
        assert_eq!(opaques, [1, 2]);
        assert!(creations.join("t", request(4)).is_err());
    }

    #[test]
    fn a_retry_topic_waits_only_for_deletions_that_may_concern_it() {
        block_on(async {
            let deletions = Rc::new(Deletions::default());
            let waits = async |topic| poll_once(deletions.await_related(topic)).await.is_none();
            let of_orders = deletions.begin_alone("orders").await;
            assert!(waits("%RETRY%billing_orders").await && !waits("%RETRY%billing_refunds").await);
            let of_any = deletions.begin();
            assert!(waits("%RETRY%billing_refunds").await);
            drop(of_orders);
            assert!(waits("%RETRY%billing_refunds").await);
            drop(of_any);
            assert!(!waits("%RETRY%billing_orders").await);
        });
    }

    #[test]
    fn new_topics_wait_for_every_deletion() {
        block_on(async {
            let deletions = Rc::new(Deletions::default());
            deletions.await_none().await;
            let (first, second) = (deletions.begin(), deletions.begin());
            let mut over = std::pin::pin!(deletions.await_none());
            assert!(poll_once(&mut over).await.is_none());
            drop(second);
            assert!(poll_once(&mut over).await.is_none() && deletions.pending());
            let third = deletions.begin();
            drop(first);
            assert!(poll_once(&mut over).await.is_none(), "another began meanwhile");
            drop(third);
            assert!(poll_once(&mut over).await.is_some() && !deletions.pending());
        });
    }
}
