//! Compares the table files with the saved position at a start, and corrects the position if they differ.
//!
//! The position is saved with *stamps*, the versions of the table files that it covers. A file that differs from its
//! stamp was damaged or edited. [`Mismatch`] decides where the replay then begins.
use super::doubt::FINDING;
use super::position::{Position, Stored};
use super::{StateLog, renewal};
use crate::control::{persist, stamps};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::state_log::start::Start;
use uringmq_broker_rules::state_log::verify::{Difference, Differences, Mismatch};
use uringmq_broker_shard::keeping::{self, PAUSE_HOURS};
use uringmq_store::StoreError;
use uringmq_store::state::json_table::Condition;

/// Returns the position that replaces the stored one, or `None` if that holds.
pub(super) async fn corrected(
    state_log: &StateLog,
    stored: &Stored,
    start: &Start,
) -> Result<Option<Position>, StoreError> {
    let shard = &state_log.shard;
    let differences = differences(state_log, stored, start);
    let Some(mismatch) = Mismatch::find(start, &stored.position, differences) else {
        if stored.position.next().is_some() && stored.stamps.is_some() {
            shard.findings.set(FINDING, Level::Fine, "the start found every table as this broker had saved it");
        }
        return Ok(None);
    };
    let snapshot = match mismatch.snapshot_range() {
        Some(range) => renewal::find(shard, range).await?,
        None => None,
    };
    let correction = mismatch.correct(snapshot);
    if let Some(finding) = correction.finding {
        keeping::pause_releases(shard).await;
        let text = format!("{}; kept messages stay for {PAUSE_HOURS} hours, or until a restart", finding.text);
        shard.findings.set(FINDING, finding.level, text);
    }
    Ok(Some(correction.position))
}

/// The tables that differ from their stamps, which are also marked as stale, and the position's file if it was lost.
fn differences(state_log: &StateLog, stored: &Stored, start: &Start) -> Differences {
    let files = &state_log.control().files;
    let mut found = files.differences(stored.stamps.as_ref());
    found.remove(persist::other_offsets_file(&state_log.shard.config()));
    files.mark_stale(found.keys().copied());
    let is_lost = match files.at_start(stamps::POSITION) {
        Condition::Current(_) | Condition::Unchecked(_) => false,
        Condition::Absent => start.queue.end > 0,
        Condition::Damaged | Condition::Replaced(_) => true,
    };
    if is_lost {
        found.insert(stamps::POSITION, Difference::Damaged);
    }
    found
}
