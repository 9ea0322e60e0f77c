//! Compares the table files with the saved position at a start, and decides where the replay begins.
//!
//! In a group the replicated log is right, so any difference makes the member rebuild all tables from the last
//! snapshot. A lone broker keeps what may be an edit, and brings the backup of a damaged table up to date.
//!
//! The position is saved with *stamps*, the versions of the table files that it covers. A file that differs from its
//! stamp was damaged or edited. A member then records a *doubt*, which lasts until it has applied a snapshot.
//!
//! A *member* is a broker that shares its state log with replicas. In a [`Position`], `next` is the queue offset at
//! which the replay begins, or `None` if the state log was not in use. `valid_from` is the earliest offset at which one
//! may begin, because the tables changed without a record before it. `is_alone` marks a master that never had a slave.
use super::doubt::FINDING;
use super::position::{Position, Stored};
use super::renewal;
use crate::control::persist;
use crate::control::stamps::{self, Difference};
use crate::replication::state::state_log::StateLog;
use std::collections::BTreeMap;
use std::ops::Range;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_store::StoreError;
use uringmq_store::state::json_table::Condition;

type Differences = BTreeMap<&'static str, Difference>;

/// Returns the position that replaces the stored one, or `None` if that holds. `queue` has the offsets of the state
/// log's records.
pub(super) async fn corrected(
    state_log: &StateLog,
    stored: &Stored,
    queue: Range<u64>,
    was_clean: bool,
) -> Result<Option<Position>, StoreError> {
    let shard = &state_log.shard;
    let mut position = stored.position.clone();
    let mut differences = differences(state_log, stored, queue.end > 0);
    // A clean stop saves the position at the end, so an earlier one comes from a backup of the whole directory.
    if position.is_alone && was_clean && position.next.is_none_or(|next| next < queue.end) {
        differences.entry(stamps::POSITION).or_insert(Difference::Edited);
    }
    if differences.is_empty() && position.doubt.is_none() {
        if position.next.is_some() && stored.stamps.is_some() {
            shard.findings.set(FINDING, Level::Fine, "the start found every table as this broker had saved it");
        }
        return Ok(None);
    }
    // No replay begins before `floor`.
    let oldest_affordable = queue.end.saturating_sub(renewal::REPLAYED_MAX);
    let floor = queue.start.max(oldest_affordable).max(position.valid_from.unwrap_or(0));
    // If the position's own file differs, even the broker's last role is unknown.
    let is_unknown = differences.contains_key(stamps::POSITION);
    let is_member = position.next.is_some() && (!position.is_alone || position.doubt.is_some());
    let snapshot = if is_member || is_unknown { renewal::find(shard, floor..queue.end).await? } else { None };
    // Without a snapshot, every record that is known to be valid brings an older table closer to the truth.
    let earliest = position.next.map(|next| if position.valid_from.is_some() { next.min(floor) } else { next });
    if !is_member && snapshot.is_none() {
        // All of `config/` was lost, so no table is newer than the records.
        if is_unknown
            && position.next.is_none()
            && lacks_topics(state_log)
            && !shard.is_slave()
            && !shard.config().controller_mode
        {
            let text = "config/ was lost, and the tables were rebuilt from the retained state log, which may lack older \
                        changes; check the topics, groups and offsets, and restart the broker";
            shard.findings.set(FINDING, Level::Fault, text);
            return Ok(Some(Position { next: Some(floor), is_master: true, is_alone: true, ..position }));
        }
        return Ok(Some(of_lone_broker(shard, position, &differences, earliest, queue.end)));
    }
    position.next = snapshot.or(earliest);
    position.doubt.get_or_insert_with(|| describe(&differences));
    position.is_alone = false;
    position.needs_snapshot = true;
    if is_unknown {
        // Assume the worse of both roles: a slave's outdated timer files, and a master's unlogged changes.
        position.is_master = false;
        position.has_own_changes = true;
    }
    Ok(Some(position))
}

/// An elected master that begins the state log has no stamps to check. If it has messages but lacks a table that every
/// start creates, its snapshots must not remove the members' rows.
pub(super) fn doubt_at_first_use(state_log: &StateLog, log_end: u64) -> Option<String> {
    if lacks_topics(state_log) && log_end > 0 && state_log.shard.config().controller_mode {
        return Some("config/topics.json was lost".to_owned());
    }
    None
}

fn lacks_topics(state_log: &StateLog) -> bool {
    state_log.control.local().files.at_start(stamps::TOPICS) == Condition::Absent
}

/// The files that differ from their stamps, which are also marked as stale. Without a position, only its own file
/// counts.
fn differences(state_log: &StateLog, stored: &Stored, has_records: bool) -> Differences {
    let files = &state_log.control.local().files;
    let mut found = files.differences(stored.stamps.as_ref());
    found.remove(persist::other_offsets_file(&state_log.shard.config()));
    files.stale.borrow_mut().extend(found.keys());
    if stored.position.next.is_none() {
        found.clear();
    }
    let is_lost = match files.at_start(stamps::POSITION) {
        Condition::Current(_) | Condition::Unchecked(_) => false,
        Condition::Absent => has_records,
        Condition::Damaged | Condition::Replaced(_) => true,
    };
    if is_lost {
        found.insert(stamps::POSITION, Difference::Damaged);
    }
    found
}

fn describe(differences: &Differences) -> String {
    let one = |(file, difference): (&&str, &Difference)| match difference {
        Difference::Damaged => format!("config/{file} was lost or damaged"),
        Difference::Edited => format!("config/{file} was changed outside the broker"),
    };
    Vec::from_iter(differences.iter().map(one)).join(", ")
}

/// Reports the differences of a broker without replicas, and returns its position. A damaged table is replayed from
/// `earliest`. An edited one is protected from the records before `end`.
fn of_lone_broker(
    shard: &Shard,
    mut position: Position,
    differences: &Differences,
    earliest: Option<u64>,
    end: u64,
) -> Position {
    // The whole directory was put back from a backup, which a replay would undo.
    let is_restored = differences.get(stamps::POSITION) == Some(&Difference::Edited);
    let is_damaged = differences.values().any(|difference| *difference == Difference::Damaged);
    let outcome = match position.next {
        None if shard.is_slave() => return position,
        Some(_) if is_damaged && !is_restored => "using its backup and the retained state log",
        _ => "using the tables as they are",
    };
    let text = format!("{}; {outcome}; no replica can confirm them, so check them", describe(differences));
    shard.findings.set(FINDING, Level::Warning, text);
    if is_restored {
        return Position::default();
    }
    for (file, _) in differences.iter().filter(|(_, difference)| **difference == Difference::Edited) {
        position.edited.insert((*file).to_owned());
        position.valid_from = Some(end);
    }
    if is_damaged {
        position.next = earliest;
    }
    position
}
