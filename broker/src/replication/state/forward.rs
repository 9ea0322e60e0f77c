//! Forwards the consumer offsets committed at this slave to its master, before the master's offsets overwrite them.
//! Runs on shard 0.
//!
//! A starting master also fetches such offsets itself ([`crate::replication::acting::pre_online`]). Forwarding covers
//! the remaining cases: clients still use an old topic route after the master has started; the master was only
//! partitioned, or could not reach this slave; or the master is an Apache broker.
//!
//! A queue's owner tracks each offset that was committed at this slave, and does not let a copy from the master
//! overwrite it: the commit is *protected*. To *settle* it is to end that tracking. Each poll of the master's offsets
//! (`polling/mod.rs`) calls [`commit_at_master`], then copies those offsets, and then calls [`settle`].
use crate::control::slave_commits::{self, Commit};
use crate::replication::peers::calls::{self, SyncError};
use futures_util::future::join_all;
use std::rc::Rc;
use std::sync::Arc;
use tracing::debug;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::codes::request;
use uringmq_remoting::connection::Conn;

/// The field in a `GET_ALL_CONSUMER_OFFSET` response by which a UringMQ master reports that it has recently reset
/// offsets.
pub(crate) const HAS_RESETS: &str = "hasResets";
/// The most offset commits in flight at once.
const AT_ONCE: usize = 32;

/// Offset commits that need no more forwarding, each with the master's current offset.
pub(super) type Settled = Vec<(Commit, i64)>;

/// Forwards the consumer offsets committed at this slave to the master, whose offsets are in `table`.
///
/// Returns the commits that the master accepted. They are newer than `table`, so they stay protected from being
/// overwritten until the caller passes them to [`settle`]. A commit for which this slave's user lacks rights keeps that
/// protection, and is sent again. All other commits lose it here. After an error all stay protected, and the next poll
/// tries again.
///
/// `has_resets` says that an offset in `table` may come from a reset, which a commit from before it must not undo.
pub(super) async fn commit_at_master(
    shard: &Rc<Shard>,
    conn: &Conn,
    table: &ConsumerOffsetTable,
    has_resets: bool,
) -> Result<Settled, SyncError> {
    let mut newer = Vec::new();
    let mut older = Settled::new();
    let mut taken = Settled::new();
    for (index, commit) in slave_commits::gather(shard).await.into_iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        let at_master = offset_in(table, &commit).unwrap_or(-1);
        // With `skipPreOnline`, the operator has chosen that the master takes nothing from its slaves.
        // Skip static topics too: the request would address a logical queue, but these offsets are of physical queues.
        let may_send = !shard.config.borrow().skip_pre_online && !shard.mappings.borrow().contains_key(&*commit.topic);
        let list = if may_send && commit.replaces(at_master, has_resets) { &mut newer } else { &mut older };
        list.push((commit, at_master));
    }
    while !newer.is_empty() {
        let batch = newer.split_off(newer.len().saturating_sub(AT_ONCE));
        let outcomes = join_all(batch.iter().map(|(commit, _)| send(conn, commit))).await;
        for ((commit, at_master), outcome) in batch.into_iter().zip(outcomes) {
            let (list, at_master) = match outcome {
                Ok(true) => (&mut taken, commit.offset),
                Ok(false) => (&mut older, at_master),
                Err(error) if error.is_denial() => continue,
                Err(error) => return Err(error),
            };
            list.push((commit, at_master));
        }
    }
    if !taken.is_empty() {
        debug!(offsets = taken.len(), "forwarded consumer offsets to the master");
    }
    settle(shard, older).await;
    Ok(taken)
}

fn offset_in(table: &ConsumerOffsetTable, commit: &Commit) -> Option<i64> {
    let name = format!("{}@{}", commit.topic, commit.group);
    let plain = table.offset_table.get(&name).and_then(|queues| queues.get(&(commit.queue as i32)));
    plain.or_else(|| table.lmq_offset_table.get(&name)).copied()
}

/// Sends one offset commit, and returns whether the master accepted it. The master refuses, for example, an unknown
/// group or topic. A refusal for lack of rights, or by a busy master, is an error instead, because it may pass.
async fn send(conn: &Conn, commit: &Commit) -> Result<bool, SyncError> {
    let ext = [
        ("consumerGroup", (&*commit.group).into()),
        ("topic", (&*commit.topic).into()),
        ("queueId", i64::from(commit.queue).into()),
        ("commitOffset", commit.offset.into()),
    ];
    match calls::call(conn, request::UPDATE_CONSUMER_OFFSET, &ext).await {
        Err(error) if error.is_answer() => {
            debug!(topic = %commit.topic, group = %commit.group, %error, "the master refused a consumer offset");
            Ok(false)
        }
        outcome => outcome.map(|_| true),
    }
}

/// Marks these offset commits, made at this slave, as needing no more forwarding. Offsets copied from the master may
/// then overwrite them.
pub(super) async fn settle(shard: &Rc<Shard>, settled: Settled) {
    if settled.is_empty() {
        return;
    }
    let settled = Arc::new(settled);
    let shared = settled.clone();
    let on_owner = move |owner: Rc<Shard>| {
        let settled = shared.clone();
        async move {
            for (index, (commit, at_master)) in settled.iter().enumerate() {
                yield_periodically(index, OFFSET_ROWS).await;
                let Some(key) = commit.key_on(&owner) else { continue };
                owner.offsets.settle_own_commit(key, &commit.group, commit.offset, *at_master);
            }
        }
    };
    shard.run_on_all(on_owner).await;
    // Freeing a long list would stall the shard.
    run_off_shard(settled.len(), move || drop(settled)).await;
}
