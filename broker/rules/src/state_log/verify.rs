//! Decides where the replay begins if a start finds table files other than those that were saved with the position.
//!
//! In a group the replicated log is right, so any difference makes the member rebuild all tables from the last
//! snapshot, and doubt them until it has applied one. A lone broker keeps what may be an edit, and brings the backup of
//! a damaged table up to date.
use super::position::Position;
use super::renewal::REPLAYED_MAX;
use super::start::Start;
use crate::findings::Level;
use std::collections::BTreeMap;
use std::ops::Range;
use uringmq_proto::store_files;

const POSITION: &str = store_files::STATE_LOG_POSITION.name();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    Damaged,
    /// The file is usable or was removed with its backup, so an operator may have intended the change.
    Edited,
}

/// The files that are not as they were saved, by name.
pub type Differences = BTreeMap<&'static str, Difference>;

/// A stored position that does not hold for the files.
pub struct Mismatch<'a, P> {
    start: &'a Start,
    position: Position<P>,
    differences: Differences,
}

pub struct Correction<P> {
    pub position: Position<P>,
    /// What to tell the operator. A member has the position's doubt for that.
    pub finding: Option<Finding>,
}

pub struct Finding {
    pub level: Level,
    pub text: String,
}

impl<'a, P: Clone + Default> Mismatch<'a, P> {
    /// Returns `None` if `stored` holds.
    pub fn find(start: &'a Start, stored: &Position<P>, mut differences: Differences) -> Option<Self> {
        // Without a position, only its own file counts.
        if stored.next.is_none() {
            differences.retain(|file, _| *file == POSITION);
        }
        // A clean stop saves the position at the end, so an earlier one comes from a backup of the whole directory.
        if stored.is_alone && start.was_clean && stored.next.is_none_or(|next| next < start.queue.end) {
            differences.entry(POSITION).or_insert(Difference::Edited);
        }
        if differences.is_empty() && stored.doubt.is_none() {
            return None;
        }
        Some(Mismatch { start, position: stored.clone(), differences })
    }

    /// The queue offsets in which to look for the last snapshot, or `None` if no snapshot is wanted.
    pub fn snapshot_range(&self) -> Option<Range<u64>> {
        (self.is_member() || self.is_role_unknown()).then(|| self.floor()..self.start.queue.end)
    }

    /// `snapshot` is the queue offset of the one that was found in [`Mismatch::snapshot_range`].
    pub fn correct(self, snapshot: Option<u64>) -> Correction<P> {
        if self.is_member() || snapshot.is_some() {
            self.of_member(snapshot)
        } else if self.has_lost_directory() {
            self.of_lost_directory()
        } else {
            self.of_lone_broker()
        }
    }

    fn is_member(&self) -> bool {
        self.position.next.is_some() && (!self.position.is_alone || self.position.doubt.is_some())
    }

    /// If the position's own file differs, even the broker's last role is unknown.
    fn is_role_unknown(&self) -> bool {
        self.differences.contains_key(POSITION)
    }

    /// Whether a master that no controller can replace has lost all of `config/`.
    fn has_lost_directory(&self) -> bool {
        let is_fixed_master = !self.start.is_slave && !self.start.controller_mode;
        is_fixed_master && self.is_role_unknown() && self.position.next.is_none() && self.start.lacks_topics
    }

    /// No replay begins before this queue offset.
    fn floor(&self) -> u64 {
        let queue = &self.start.queue;
        let oldest_affordable = queue.end.saturating_sub(REPLAYED_MAX);
        queue.start.max(oldest_affordable).max(self.position.valid_from.unwrap_or(0))
    }

    /// Without a snapshot, every record that is known to be valid brings an older table closer to the truth.
    fn earliest(&self) -> Option<u64> {
        let next = self.position.next?;
        Some(if self.position.valid_from.is_some() { next.min(self.floor()) } else { next })
    }

    fn of_member(mut self, snapshot: Option<u64>) -> Correction<P> {
        self.position.next = snapshot.or(self.earliest());
        self.position.doubt.get_or_insert_with(|| describe(&self.differences));
        self.position.is_alone = false;
        self.position.needs_snapshot = true;
        if self.is_role_unknown() {
            // Assume the worse of both roles: a slave's outdated timer files, and a master's unlogged changes.
            self.position.is_master = false;
            self.position.has_own_changes = true;
        }
        Correction { position: self.position, finding: None }
    }

    /// No table is newer than the records, so all of them are replayed.
    fn of_lost_directory(self) -> Correction<P> {
        let text = "config/ was lost, and the tables were rebuilt from the retained state log, which may lack older \
                    changes; check the topics, groups and offsets, and restart the broker";
        let next = Some(self.floor());
        Correction {
            position: Position { next, is_master: true, is_alone: true, ..self.position },
            finding: Some(Finding { level: Level::Fault, text: text.to_owned() }),
        }
    }

    /// A damaged table is replayed from the earliest record. An edited one is protected from all records so far.
    fn of_lone_broker(self) -> Correction<P> {
        let earliest = self.earliest();
        let Mismatch { start, mut position, differences } = self;
        // The whole directory was put back from a backup, which a replay would undo.
        let is_restored = differences.get(POSITION) == Some(&Difference::Edited);
        let is_damaged = differences.values().any(|difference| *difference == Difference::Damaged);
        let outcome = match position.next {
            None if start.is_slave => return Correction { position, finding: None },
            Some(_) if is_damaged && !is_restored => "using its backup and the retained state log",
            _ => "using the tables as they are",
        };
        let text = format!("{}; {outcome}; no replica can confirm them, so check them", describe(&differences));
        let finding = Some(Finding { level: Level::Warning, text });
        if is_restored {
            return Correction { position: Position::default(), finding };
        }
        for (file, difference) in differences {
            if difference == Difference::Edited {
                position.edited.insert(file.to_owned());
                position.valid_from = Some(start.queue.end);
            }
        }
        if is_damaged {
            position.next = earliest;
        }
        Correction { position, finding }
    }
}

fn describe(differences: &Differences) -> String {
    let one = |(file, difference): (&&str, &Difference)| match difference {
        Difference::Damaged => format!("config/{file} was lost or damaged"),
        Difference::Edited => format!("config/{file} was changed outside the broker"),
    };
    Vec::from_iter(differences.iter().map(one)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    type Position = super::Position<()>;
    type File = (&'static str, Difference);

    const DAMAGED: File = ("topics.json", Difference::Damaged);
    const EDITED: File = ("subscriptionGroup.json", Difference::Edited);
    const LOST_POSITION: File = (POSITION, Difference::Damaged);

    fn start() -> Start {
        Start { queue: 5..100, ..Start::default() }
    }

    fn member() -> Position {
        Position { next: Some(90), valid_from: Some(20), is_master: true, ..Position::default() }
    }

    fn lone() -> Position {
        Position { is_alone: true, ..member() }
    }

    fn find<'a>(start: &'a Start, stored: &Position, files: &[File]) -> Option<Mismatch<'a, ()>> {
        Mismatch::find(start, stored, files.iter().copied().collect())
    }

    #[test]
    fn a_position_holds_unless_a_file_or_a_doubt_contradicts_it() {
        let clean = Start { was_clean: true, ..start() };
        for (case, start, stored, files, holds) in [
            ("nothing differs", start(), lone(), &[][..], true),
            ("a table differs", start(), lone(), &[EDITED], false),
            ("a doubt is left", start(), Position { doubt: Some("why".into()), ..member() }, &[], false),
            ("no position covers the table", start(), Position::default(), &[DAMAGED], true),
            ("the position is lost", start(), Position::default(), &[LOST_POSITION], false),
            ("a lone broker stopped at the end", clean.clone(), Position { next: Some(100), ..lone() }, &[], true),
            ("a lone broker stopped before the end", clean.clone(), lone(), &[], false),
            ("a member stopped before the end", clean, member(), &[], true),
        ] {
            assert_eq!(find(&start, &stored, files).is_none(), holds, "{case}");
        }
    }

    #[test]
    fn a_snapshot_is_sought_among_retained_valid_and_recent_records() {
        for (queue, stored, file, expected) in [
            (5..100, member(), DAMAGED, Some(20..100)),
            (30..100, member(), DAMAGED, Some(30..100)),
            (5..300_000, member(), DAMAGED, Some(100_000..300_000)),
            (5..100, Position::default(), LOST_POSITION, Some(5..100)),
            (5..100, lone(), DAMAGED, None),
        ] {
            let start = Start { queue, ..start() };
            assert_eq!(find(&start, &stored, &[file]).unwrap().snapshot_range(), expected, "{start:?} {stored:?}");
        }
    }

    #[test]
    fn a_member_replays_from_a_snapshot_or_else_from_the_first_valid_record() {
        let doubt =
            "config/subscriptionGroup.json was changed outside the broker, config/topics.json was lost or damaged";
        for (stored, snapshot, next) in
            [(member(), Some(60), 60), (member(), None, 20), (Position { valid_from: None, ..member() }, None, 90)]
        {
            let correction = find(&start(), &stored, &[DAMAGED, EDITED]).unwrap().correct(snapshot);
            let expected = Position { next: Some(next), needs_snapshot: true, doubt: Some(doubt.into()), ..stored };
            assert_eq!(correction.position, expected);
            assert!(correction.finding.is_none());
        }
    }

    #[test]
    fn a_member_with_a_damaged_position_assumes_the_worse_of_both_roles() {
        let position = find(&start(), &member(), &[LOST_POSITION]).unwrap().correct(Some(60)).position;
        assert!(!position.is_master);
        assert!(position.has_own_changes);
    }

    #[test]
    fn a_lone_broker_keeps_edits_and_replays_over_damage() {
        let clean = Start { was_clean: true, ..start() };
        let edited = Position { edited: [EDITED.0.to_owned()].into(), valid_from: Some(100), ..lone() };
        let (kept, replayed) = ("using the tables as they are", "using its backup and the retained state log");
        for (start, files, expected, outcome) in [
            (start(), &[EDITED][..], edited.clone(), kept),
            (start(), &[DAMAGED], Position { next: Some(20), ..lone() }, replayed),
            (start(), &[DAMAGED, EDITED], Position { next: Some(20), ..edited }, replayed),
            (clean, &[DAMAGED], Position::default(), kept),
        ] {
            let correction = find(&start, &lone(), files).unwrap().correct(None);
            assert_eq!(correction.position, expected, "{files:?}");
            let finding = correction.finding.unwrap();
            assert_eq!(finding.level, Level::Warning);
            assert!(finding.text.contains(outcome), "{}", finding.text);
        }
    }

    #[test]
    fn only_a_fixed_master_rebuilds_a_lost_directory_without_a_snapshot() {
        let lost = Start { lacks_topics: true, ..start() };
        for (start, next, level) in [
            (lost.clone(), Some(5), Some(Level::Fault)),
            (Start { lacks_topics: false, ..lost.clone() }, None, Some(Level::Warning)),
            (Start { controller_mode: true, ..lost.clone() }, None, Some(Level::Warning)),
            (Start { is_slave: true, ..lost }, None, None),
        ] {
            let correction = find(&start, &Position::default(), &[LOST_POSITION]).unwrap().correct(None);
            assert_eq!(correction.position.next, next, "{start:?}");
            assert_eq!(correction.finding.map(|finding| finding.level), level, "{start:?}");
        }
    }
}
