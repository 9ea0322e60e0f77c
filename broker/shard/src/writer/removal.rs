//! Deletes the commit log segments that retention has selected, once what must stay has been moved out of them.
//!
//! A *pending* message is one that waits, such as a timer. A deletion is *forced* if the disk's usage demands it, and
//! *manual* if an operator has asked for it. `upkeep.rs` calls [`remove_oldest`] on the writer shard.
use super::marks;
use crate::Shard;
use crate::base::store_settings::StoreSettings;
use crate::events::{ExpiringSegment, Report};
use crate::writer::checkpoint::write_checkpoint;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{debug, info, warn};
use uringmq_broker_rules::config::{BrokerConfig, CleanForcibly};
use uringmq_broker_rules::retention::Occasion;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::sleep;
use uringmq_store::StoreError;
use uringmq_store::commit_log::retention::{self, Decision, Policy, Situation};
use uringmq_store::state::checkpoint;

/// The state of segment deletion. Lives on the writer shard.
#[derive(Default)]
pub(super) struct Removal {
    /// No segment is removed before this is set.
    is_allowed: Cell<bool>,
    /// For each time that pending messages were copied out of an expiring segment: the commit log's end offset
    /// afterwards, and the bytes copied. An entry is dropped once those copies are deleted too.
    copies: RefCell<VecDeque<(PhyOffset, u64)>>,
    /// The end offset of the last segment for which a warning was logged, so that each kept segment is reported once.
    logged: Cell<u64>,
}

impl Removal {
    /// Whether messages copied out of expiring segments make up less than half of the commit log. Without this limit,
    /// waiting messages that exceed `commitLogBytesMax` would be copied for ever. With it, copying costs at most as
    /// much as the other traffic.
    fn copying_pays(&self, min: PhyOffset, end: PhyOffset) -> bool {
        let mut copies = self.copies.borrow_mut();
        copies.retain(|(before, _)| *before > min);
        2 * copies.iter().map(|(_, bytes)| bytes).sum::<u64>() < end.0.saturating_sub(min.0)
    }
}

/// Enables segment deletion. Call once the delivery services have loaded their pending messages.
pub async fn allow(shard: &Rc<Shard>) {
    let set = move |writer: Rc<Shard>| async move { writer.writer().removal.is_allowed.set(true) };
    shard.run_on(shard.writer_shard, set).await;
}

pub(super) fn is_allowed(shard: &Shard) -> bool {
    shard.writer().removal.is_allowed.get()
}

async fn is_permitted(shard: &Rc<Shard>, end: PhyOffset, is_forced: bool) -> bool {
    if !is_allowed(shard) {
        return false;
    }
    shard.run_on(0, move |zero| zero.events().permits_removal(end, is_forced)).await == Some(true)
}

/// The number of oldest segments that are beyond the limits of age or size.
fn count_expired(config: &BrokerConfig, situation: &Situation<'_>) -> usize {
    let unforced = Policy { force_enabled: false, ..config.retention_policy() };
    retention::decide(&unforced, &Situation { manual: true, ..*situation }).remove
}

/// Saves what is still needed from the segment that ends at `end`. Returns `None` if the segment must stay, and
/// otherwise also the size of the messages that were moved to kept files.
async fn release(
    shard: &Rc<Shard>,
    end: PhyOffset,
    occasion: Occasion,
    manual: bool,
    is_full: bool,
) -> Option<(Report, u64)> {
    let removal = &shard.writer().removal;
    if shard.tier().is_some_and(|tier| !tier.releases(end.0)) && !(is_full && shard.config().tier_allows_gaps) {
        debug!(%end, "the oldest segment is kept until the tier has it");
        return None;
    }
    let written = || PhyOffset(shard.marks.written.load(Ordering::Relaxed));
    let may_copy = removal.copying_pays(shard.marks.min(), written()) || manual;
    let may_drop = is_full && occasion == Occasion::ForcedDeletion;
    let expiring = ExpiringSegment { end, occasion, may_copy, may_drop };
    let vacated = shard.run_on(0, move |zero| zero.events().vacate(expiring)).await?;
    if vacated.copied_bytes > 0 {
        removal.copies.borrow_mut().push_back((written(), vacated.copied_bytes));
    }
    if let Err(why) = &vacated.outcome
        && removal.logged.get() != end.0
        && !shard.stopping.is_closed()
    {
        removal.logged.set(end.0);
        warn!(%end, %why, "the oldest segment is kept");
    }
    Some((vacated.outcome.ok()?, vacated.kept_bytes))
}

/// The outcome of [`remove_oldest`].
#[derive(Default)]
pub(super) struct Removed {
    pub segments: usize,
    /// The size of their messages that were moved to kept files.
    pub kept_bytes: u64,
    /// So much was moved that the disk must be measured again before more of the selected segments go.
    pub is_unfinished: bool,
    /// The replica group keeps the next segment, for example because another master can take over.
    pub is_withheld: bool,
}

/// Deletes the oldest segments as `decision` specifies. A segment is kept until the checkpoint is past it and
/// [`release`] has saved the messages still needed from it. A forced deletion writes a checkpoint if necessary.
/// `early_deletion_pays` is false if the unexpired segments hold next to nothing that may go.
pub(super) async fn remove_oldest(
    shard: &Rc<Shard>,
    config: &BrokerConfig,
    situation: &Situation<'_>,
    decision: &Decision,
    early_deletion_pays: bool,
) -> Result<Removed, StoreError> {
    let keeper = &shard.writer().keeper;
    let mut removed = Removed::default();
    // A forced deletion may write one checkpoint, instead of waiting for the next.
    let mut may_write_checkpoint = decision.forced;
    let expired = count_expired(config, situation);
    let deletes_anything = decision.forced && config.clean_forcibly == CleanForcibly::Always;
    while removed.segments < decision.remove {
        if removed.kept_bytes >= config.segment_bytes / 2 {
            removed.is_unfinished = true;
            break;
        }
        let is_unexpired = removed.segments >= expired;
        let occasion = if deletes_anything {
            Occasion::ForcedDeletion
        } else if is_unexpired {
            Occasion::EarlyDeletion
        } else {
            Occasion::Expiry
        };
        let synced = checkpoint::read(&shard.io, &config.store_root).await?.logics_phy;
        let before = keeper.min();
        let segment_end = PhyOffset((before.0 / config.segment_bytes + 1) * config.segment_bytes);
        // Only the first deletion may drop pending messages, or pass the tier. After it, disk usage must be measured again.
        let is_full = removed.segments == 0 && decision.forced && (decision.over || situation.no_space);
        let mut report = None;
        // A segment that the checkpoint has not passed needs no preparation, because the keeper will not remove it.
        if segment_end <= synced {
            removed.is_withheld = !is_permitted(shard, segment_end, is_unexpired).await;
            if removed.is_withheld || (occasion == Occasion::EarlyDeletion && !early_deletion_pays) {
                break;
            }
            let Some((then, kept_bytes)) = release(shard, segment_end, occasion, situation.manual, is_full).await
            else {
                break;
            };
            report = Some(then);
            removed.kept_bytes += kept_bytes;
        }
        let min = keeper.remove_oldest(synced).await?;
        if min > before {
            marks::advance_min(&shard.marks, min);
            info!(%min, forced = decision.forced, "removed the oldest segment");
            removed.segments += 1;
            if let Some(report) = report {
                shard.run_on(0, move |zero| async move { report(zero) }).await;
            }
            sleep(Duration::from_millis(config.delete_pause_ms)).await;
        } else if may_write_checkpoint {
            may_write_checkpoint = false;
            let written = shard.run_on(0, |s| async move { write_checkpoint(&s).await }).await;
            if let Err(e) = written.unwrap_or(Ok(())) {
                warn!(error = %e, "failed to write checkpoint; cannot delete the oldest segment to free disk space");
            }
        } else {
            debug!(%min, %synced, "deferring deletion of the oldest segment until the next checkpoint");
            break;
        }
    }
    Ok(removed)
}
