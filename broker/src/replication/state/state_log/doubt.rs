//! Reports whether this broker's tables are known to be right, and whether a slave has to poll for them.
//!
//! A *doubt* is the reason why a replica's tables may be wrong: a file was lost or edited (`verify.rs`), or records of
//! the state log were skipped (`reader.rs`). It is saved with the position, and ends when a snapshot has been applied
//! (`snapshot.rs`). Meanwhile the replica counts as incomplete, so elections avoid it.
use super::StateLog;
use crate::replication::peers::calls::SyncError;
use std::time::Duration;
use uringmq_broker_rules::findings::{self, Level};
use uringmq_broker_shard::Shard;

pub(super) const FINDING: &str = findings::TABLES;
const POLLING: &str = "stateLog";
/// How long a master with doubtful tables expects a complete member to replace it.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(60);

pub(super) fn exists(state_log: &StateLog) -> bool {
    state_log.position().doubt().is_some()
}

/// Reports the doubt about the tables, if there is one.
pub(super) fn report(state_log: &StateLog) {
    let can_heal = state_log.shard.is_slave() || state_log.shard.config().controller_mode;
    report_as(state_log, if can_heal { Level::Incomplete } else { Level::Fault });
}

/// Turns the finding into a fault if this master has not been replaced in time.
pub(super) async fn report_if_lasting(state_log: &StateLog) {
    state_log.shard.sleep(SUCCESSOR_WAIT).await;
    if !state_log.shard.stopping.is_closed() {
        report_as(state_log, Level::Fault);
    }
}

fn report_as(state_log: &StateLog, level: Level) {
    let Some(why) = state_log.position().doubt().map(str::to_owned) else { return };
    let remedy = if state_log.shard.is_slave() {
        "this slave waits for a snapshot from its master"
    } else {
        "this master's log cannot restore the tables; make another replica the master, restart once the log is \
         repaired, or accept the tables by one start with replicateState=false"
    };
    state_log.shard.findings.set(FINDING, level, format!("{why}; {remedy}"));
}

/// Ends the doubt, because the group's state replaces the tables.
pub(super) fn settle(state_log: &StateLog) {
    if let Some(why) = state_log.position_mut().settle_doubt() {
        let text = format!("{why}; restored the group's tables, which change only by admin commands at the master");
        state_log.shard.findings.set(FINDING, Level::Warning, text);
    }
}

/// Reports that this slave polls because the master refuses it the state log.
pub(super) fn report_refusal(shard: &Shard, error: &SyncError) {
    let text = format!(
        "the master refuses its state log to this slave, so a failover can undo confirmed changes: {error}; the user \
         in innerClientAuthenticationCredentials must be a super user on the master"
    );
    shard.findings.set(POLLING, Level::Fault, text);
}

/// Reports that this slave polls because it or its master does not use the state log.
pub(super) fn report_polling(shard: &Shard) {
    let why = if shard.config().replicate_state {
        "the master has no state log; it is Apache's broker, or has replicateState=false"
    } else {
        "this slave has replicateState=false"
    };
    let text = format!("this slave polls the master's tables, so a failover can undo confirmed changes: {why}");
    shard.findings.set(POLLING, Level::Warning, text);
}

pub(super) fn report_following(shard: &Shard) {
    shard.findings.clear(POLLING);
}
