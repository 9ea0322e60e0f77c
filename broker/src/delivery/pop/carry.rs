//! Copies the messages that POP consumers still need out of an expiring commit log segment. An in-flight message is
//! wrapped in a record of the revive topic, so it stays invisible and its receipt handles stay valid. An unread retry
//! moves to the end of its retry topic. Checkpoints are copied by the timer service, or by the reader of their revive
//! queue.
//!
//! The *revive topic* is the system topic that holds the POP checkpoints and their acknowledgements. Only a message's
//! lease says where its wrapped copy is (`Lease::carried`), so the leases are saved before the segment is deleted.
use crate::delivery::carry::{Expiring, Mode, Tally, wait_until};
use crate::delivery::pop::relocate::{self, Move};
use crate::delivery::pop::{Pop, lease_file, log, next_leases, progress, retry, source};
use crate::delivery::{system_queue, timer};
use std::rc::Rc;
use tracing::warn;
use uringmq_broker_rules::pop::lease::{Carried, Lease};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::Gathered;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_proto::names;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

/// Once this many bytes of copies are pending, copying pauses until the writer has stored them.
const BYTES_ENOUGH: usize = 1 << 20;

/// Copies or counts, as `segment.mode` says, the records in the segment that pops still need. Call on shard 0.
pub(crate) async fn carry(pop: &Pop, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    for owner in 0..pop.shard.shards {
        let mut sum = *tally;
        let carried = pop.shards.run_on(owner, move |pop| async move {
            // Copy unread retries before in-flight messages. In the other order, a retry that is popped between the two
            // steps would be missed by both.
            let outcome = async {
                carry_queues(pop, segment, &mut sum).await?;
                carry_leases(pop, segment, &mut sum).await
            };
            (outcome.await, sum)
        });
        let (outcome, sum) = carried.await.ok_or_else(stopping)?;
        *tally = sum;
        outcome?;
    }
    match segment.mode {
        Mode::Copy => lease_file::save(pop).await,
        Mode::Check | Mode::Drop => Ok(()),
    }
}

/// Handles this shard's revive queues, and its queues of POP retry topics.
async fn carry_queues(pop: &'static Pop, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    let shard = &pop.shard;
    for (row, queue) in shard.queues.all().into_iter().enumerate() {
        yield_periodically(row, OFFSET_ROWS).await;
        if queue.topic.name.starts_with(names::REVIVE_LOG_PREFIX) && timer::is_in_use(shard) {
            tally.left += carry_check_points(pop, queue.key, segment).await?;
        }
        for group in retry::popping_groups(shard, &queue.topic.name) {
            while segment.mode == Mode::Copy && unread(shard, queue.key, group, segment).await? > 0 {
                match relocate::step(pop, (queue.key, &group.into()), Move::Forward(segment.end), tally).await {
                    Ok(true) if !shard.stopping.is_closed() => continue,
                    // Nothing could be moved, for example during a pop. What is left keeps the segment for now.
                    Ok(_) => {}
                    Err(BrokerError::Store(e)) => return Err(e),
                    Err(e) => warn!(error = %e, group, "failed to copy retries; keeping their expiring segment"),
                }
                break;
            }
            tally.left += unread(shard, queue.key, group, segment).await?;
        }
    }
    Ok(())
}

/// In copy mode, asks the reader of a revive queue to move its open checkpoints out of the segment, and waits. Returns
/// the number of records in the segment that the reader still needs.
async fn carry_check_points(pop: &Pop, key: QueueKey, segment: Expiring) -> Result<u64, StoreError> {
    let shard = &pop.shard;
    let carry_before = &pop.carry_before;
    loop {
        let from = progress::next(shard, key);
        let left = system_queue::count_expiring(shard, key, from, segment, |_| true).await?;
        if left == 0 || segment.mode != Mode::Copy {
            return Ok(left);
        }
        // The reader (`revive.rs`) polls this cell. It copies the open checkpoints before that log offset, which lets
        // its own offset advance. No record is before 0, so that value ends the request.
        carry_before.set(segment.end.0);
        let has_moved = wait_until(shard, || progress::next(shard, key) > from).await;
        carry_before.set(0);
        if !has_moved {
            return Ok(left);
        }
    }
}

/// Counts the queue's messages in the segment that the group has not read yet. Without an offset, that is all.
async fn unread(owner: &Rc<Shard>, key: QueueKey, group: &str, segment: Expiring) -> Result<u64, StoreError> {
    let from = owner.offsets.get(key, group).unwrap_or(0) as u64;
    system_queue::count_expiring(owner, key, from, segment, |_| true).await
}

/// Copies or counts the messages in the segment that have a lease on this shard.
async fn carry_leases(pop: &Pop, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    let shard = &pop.shard;
    let leases = &pop.leases;
    let mut pages = leases.pages();
    while let Some(page) = next_leases(&mut pages).await {
        let mut copies = Vec::new();
        for (key, lease) in page {
            if !needs_segment(shard, key, &lease, segment.end).await? {
                continue;
            }
            if segment.mode != Mode::Copy {
                tally.left += 1;
                continue;
            }
            let Some(bytes) = source::read(shard, key, lease.offset, lease.carried).await? else { continue };
            // The message may have been acknowledged, or its lease renewed, during the reads.
            let (Some(lease), Some(from)) = (leases.current(key, &lease), source::log_offset(&bytes)) else { continue };
            // The copy's commit log offset, `to`, is unknown until it is stored. When startup replays the copy, it
            // takes `to` from the record's own offset.
            let lease = Lease { carried: Some(Carried { from, to: 0 }), ..lease };
            let gathered = log::gather_carried(pop, &lease, &bytes)?;
            shard.push_appends();
            copies.push(LeasedCopy { key, lease, from, bytes: bytes.len(), gathered });
            if copies.iter().map(|copy| copy.bytes).sum::<usize>() >= BYTES_ENOUGH {
                await_copies(pop, std::mem::take(&mut copies), tally).await?;
            }
        }
        await_copies(pop, copies, tally).await?;
    }
    Ok(())
}

/// Whether the record that a revival of this lease would read, the original or its copy, is before the log offset
/// `end`.
async fn needs_segment(owner: &Shard, key: QueueKey, lease: &Lease, end: PhyOffset) -> Result<bool, StoreError> {
    let expires = |phy| (owner.marks.min()..end).contains(&phy);
    if lease.carried.is_some_and(|carried| expires(PhyOffset(carried.to))) {
        return Ok(true);
    }
    if source::is_tiered(owner, key, lease.offset) {
        return Ok(false);
    }
    // Even if the lease names a copy of the message, check that the copy is readable: a power failure may have lost it,
    // and the original must then be copied again.
    let original = source::entry(owner, key, lease.offset).await?;
    Ok(original.is_some_and(|entry| expires(entry.phy)) && source::read_carried(owner, lease.carried).await?.is_none())
}

/// The copy of a leased message, on its way to the writer.
struct LeasedCopy {
    key: QueueKey,
    lease: Lease,
    /// The commit log offset of the original.
    from: u64,
    bytes: usize,
    gathered: Gathered,
}

/// Waits until the copies are stored, and points each lease that still exists to its copy.
async fn await_copies(pop: &Pop, copies: Vec<LeasedCopy>, tally: &mut Tally) -> Result<(), StoreError> {
    let leases = &pop.leases;
    for LeasedCopy { key, lease, from, bytes, gathered } in copies {
        let to = match gathered.stored().await {
            Err(StoreError::TooLarge { .. }) => {
                warn!(topic = %lease.grant.topic, bytes, "a popped message is too large to copy; its segment is kept");
                tally.left += 1;
                continue;
            }
            stored => stored?.phy.0,
        };
        tally.add_copy(bytes);
        if let Some(lease) = leases.current(key, &lease) {
            leases.put(key, Lease { carried: Some(Carried { from, to }), ..lease });
        }
    }
    Ok(())
}
