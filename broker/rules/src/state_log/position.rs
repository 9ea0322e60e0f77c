//! How far a broker's tables reflect the state log, and what is known to be wrong with them.
//!
//! A [`Position`] is stored in `config/stateLog.json`. Its methods here are the changes of a running broker. Those of a
//! start are in `verify.rs` and `start.rs`.
use crate::metadata::generations::remains::Remains;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// `P` is the last logged progress of delayed messages, timers and transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Position<P> {
    /// The metadata reflects all state log records before this queue offset. `None` if the state log is not in use.
    pub(super) next: Option<u64>,
    /// The steady time of the last record before `next`.
    pub(super) logged_ms: i64,
    /// This broker wrote the last records itself. A master that finds `false` here was promoted.
    pub(super) is_master: bool,
    /// No slave has followed this master's state log yet.
    #[serde(default)]
    pub(super) is_alone: bool,
    /// Whether this broker needs a full snapshot from its master, because their metadata may differ.
    pub(super) needs_snapshot: bool,
    /// The metadata may have changes that are not in the log, because this broker was the master or its log was
    /// truncated.
    pub(super) has_own_changes: bool,
    /// Topics whose queue files this broker may have removed although the state log has no record of their deletion,
    /// because it is still in progress or its record was truncated. Used to finish or undo the deletion.
    pub(super) deleting: BTreeSet<Arc<str>>,
    /// What an undelete needs of those topics, if this master has a tier.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) remains: Vec<Remains>,
    pub(super) progress: Option<P>,
    /// Before this queue offset the tables changed without a record, so no replay may begin there. `None` if the file
    /// does not record it.
    pub(super) valid_from: Option<u64>,
    /// The files that a lone broker's operator has edited, until the broker has saved all tables.
    #[serde(default)]
    pub(super) edited: BTreeSet<String>,
    /// Why a member's tables may be wrong, until a snapshot has replaced them.
    pub(super) doubt: Option<String>,
}

impl<P> Position<P> {
    pub fn next(&self) -> Option<u64> {
        self.next
    }

    pub fn logged_ms(&self) -> i64 {
        self.logged_ms
    }

    pub fn is_master(&self) -> bool {
        self.is_master
    }

    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Whether the state log is in use, and shared with replicas.
    pub fn is_shared(&self) -> bool {
        self.next.is_some() && !self.is_alone
    }

    pub fn needs_snapshot(&self) -> bool {
        self.needs_snapshot
    }

    pub fn has_own_changes(&self) -> bool {
        self.has_own_changes
    }

    pub fn deleting(&self) -> &BTreeSet<Arc<str>> {
        &self.deleting
    }

    pub fn remains(&self) -> &[Remains] {
        &self.remains
    }

    pub fn progress(&self) -> Option<&P> {
        self.progress.as_ref()
    }

    pub fn doubt(&self) -> Option<&str> {
        self.doubt.as_deref()
    }

    pub fn is_edited(&self, file: &str) -> bool {
        self.edited.contains(file)
    }

    /// Whether an operator has edited `file` after the record at the queue offset `at` was written.
    pub fn is_edited_after(&self, file: &str, at: u64) -> bool {
        // The start that found the edit set `valid_from` to the end of the state log.
        self.is_edited(file) && self.valid_from.is_some_and(|from| at < from)
    }

    /// Call it once the replay has passed the records that could undo the edits.
    pub fn forget_edits(&mut self) {
        self.edited.clear();
    }

    /// Whether a starting master begins with a snapshot. Without slaves, only the deletions that it has just finished
    /// are missing from both the files and the log. Doubtful tables must not replace those of the slaves.
    pub fn leads_with_snapshot(&self) -> bool {
        (!self.is_alone && self.doubt.is_none()) || !self.deleting.is_empty()
    }

    /// Records that this broker writes the state log, and has finished or undone the interrupted deletions.
    pub fn lead(&mut self) {
        self.is_master = true;
        self.deleting.clear();
        self.remains.clear();
    }

    /// Records that a slave follows this master.
    pub fn share(&mut self) {
        self.is_alone = false;
    }

    /// Makes a slave begin at the master's snapshot with the queue offset `snapshot`.
    pub fn join_at(&mut self, snapshot: u64) {
        self.next = Some(snapshot);
        self.valid_from = Some(snapshot);
        self.needs_snapshot = true;
    }

    pub fn request_snapshot(&mut self) {
        self.needs_snapshot = true;
    }

    /// Records that the tables reflect the records before `next`, the last of which has the steady time `logged_ms`.
    pub fn advance(&mut self, next: u64, logged_ms: i64) {
        self.next = Some(next);
        self.logged_ms = logged_ms;
    }

    /// As [`Position::advance`], for records that this broker has written itself.
    pub fn advance_as_master(&mut self, next: u64, logged_ms: i64) {
        self.advance(next, logged_ms);
        self.is_master = true;
    }

    pub fn set_progress(&mut self, progress: P) {
        self.progress = Some(progress);
    }

    /// Records that records could not be read. A member then doubts its tables, and keeps the first reason for that.
    pub fn record_gap(&mut self, why: &str) {
        self.needs_snapshot = true;
        if !self.is_alone && self.doubt.is_none() {
            self.doubt = Some(why.to_owned());
        }
    }

    /// Ends the doubt, and returns its reason.
    pub fn settle_doubt(&mut self) -> Option<String> {
        self.doubt.take()
    }

    /// Records that the tables have become those of a snapshot. A doubt that is left needs another one.
    pub fn install_snapshot(&mut self) {
        self.needs_snapshot = self.doubt.is_some();
        self.has_own_changes = false;
        self.deleting.clear();
    }

    /// Records that a master begins to delete `topics`.
    pub fn begin_deletion(&mut self, topics: &[Arc<str>], remains: &[Remains]) {
        self.add_unlogged_deletions(topics);
        self.remains = remains.to_vec();
    }

    pub fn end_deletion(&mut self, topics: &[Arc<str>]) {
        self.deleting.retain(|name| !topics.contains(name));
        self.remains.clear();
    }

    /// Records that this broker may have removed the queues of `topics`, although the state log does not say so.
    pub fn add_unlogged_deletions(&mut self, topics: &[Arc<str>]) {
        self.deleting.extend(topics.iter().cloned());
    }
}

#[cfg(test)]
mod tests {
    type Position = super::Position<u64>;

    fn member() -> Position {
        Position { next: Some(10), ..Position::default() }
    }

    fn lone() -> Position {
        Position { is_master: true, is_alone: true, ..member() }
    }

    fn doubtful() -> Position {
        Position { doubt: Some("first".into()), ..member() }
    }

    fn deleting(position: Position) -> Position {
        Position { deleting: ["T".into()].into(), ..position }
    }

    #[test]
    fn the_stored_form_keeps_its_fields_and_their_order() {
        let text = concat!(
            r#"{"next":10,"loggedMs":5,"isMaster":true,"isAlone":false,"needsSnapshot":true,"hasOwnChanges":false,"#,
            r#""deleting":["T"],"progress":7,"validFrom":3,"edited":["topics.json"],"doubt":null}"#
        );
        let position: Position = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&position).unwrap(), text);
    }

    #[test]
    fn a_file_without_the_optional_fields_is_a_members() {
        let text =
            r#"{"next":10,"loggedMs":0,"isMaster":false,"needsSnapshot":false,"hasOwnChanges":false,"deleting":[]}"#;
        assert_eq!(serde_json::from_str::<Position>(text).unwrap(), member());
    }

    #[test]
    fn a_state_log_is_shared_once_a_slave_has_followed_it() {
        assert!(!Position::default().is_shared());
        let mut position = lone();
        assert!(!position.is_shared());
        position.share();
        assert!(position.is_shared());
    }

    #[test]
    fn a_master_leads_with_a_snapshot_of_sound_tables_or_of_finished_deletions() {
        for (position, expected) in [
            (member(), true),
            (doubtful(), false),
            (lone(), false),
            (deleting(lone()), true),
            (deleting(doubtful()), true),
        ] {
            assert_eq!(position.leads_with_snapshot(), expected, "{position:?}");
        }
    }

    #[test]
    fn leading_ends_the_interrupted_deletions() {
        let mut position = deleting(member());
        position.lead();
        assert_eq!(position, Position { is_master: true, ..member() });
    }

    #[test]
    fn only_own_records_make_a_master() {
        let mut position = member();
        position.advance(11, 500);
        assert_eq!(position, Position { next: Some(11), logged_ms: 500, ..member() });
        position.advance_as_master(12, 600);
        assert_eq!(position, Position { next: Some(12), logged_ms: 600, is_master: true, ..member() });
    }

    #[test]
    fn a_joining_slave_never_replays_from_before_its_snapshot() {
        let mut position = member();
        position.join_at(4);
        assert_eq!(position, Position { next: Some(4), valid_from: Some(4), needs_snapshot: true, ..member() });
    }

    #[test]
    fn a_gap_gives_only_a_member_a_doubt() {
        for (mut position, doubt) in [(member(), Some("gap")), (doubtful(), Some("first")), (lone(), None)] {
            position.record_gap("gap");
            assert_eq!(position.doubt(), doubt);
            assert!(position.needs_snapshot());
        }
    }

    #[test]
    fn another_snapshot_is_needed_while_the_doubt_lasts() {
        let mut position = Position { has_own_changes: true, ..deleting(doubtful()) };
        position.install_snapshot();
        assert_eq!(position, Position { needs_snapshot: true, ..doubtful() });
        assert_eq!(position.settle_doubt().as_deref(), Some("first"));
        position.install_snapshot();
        assert_eq!(position, member());
    }

    #[test]
    fn an_edit_overrules_only_earlier_records_of_its_file() {
        let position = Position { edited: ["edited".into()].into(), valid_from: Some(10), ..lone() };
        for (file, at, expected) in [("edited", 9, true), ("edited", 10, false), ("other", 9, false)] {
            assert_eq!(position.is_edited_after(file, at), expected, "{file} {at}");
        }
    }

    #[test]
    fn the_end_of_one_deletion_leaves_another_listed() {
        let mut position = member();
        position.begin_deletion(&["U".into()], &[]);
        position.begin_deletion(&["T".into()], &[]);
        position.end_deletion(&["U".into()]);
        assert_eq!(position, deleting(member()));
    }
}
