//! Decides how far a master's snapshot overrules a replica's own tables.
//!
//! A row that the snapshot lacks is removed if the generations table records the deletion of its topic or group.
//! Absence alone is enough if this broker's tables are in doubt or may have unlogged rows, and in controller mode,
//! where a slave has no rows of its own. It is never enough if the master may have lost rows.
use super::position::Position;

/// What a snapshot says about the tables of the master that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterTables {
    Complete,
    /// They may have lost rows.
    Doubtful,
    Unstated,
}

impl MasterTables {
    pub fn of(is_complete: Option<bool>) -> Self {
        match is_complete {
            Some(true) => MasterTables::Complete,
            Some(false) => MasterTables::Doubtful,
            None => MasterTables::Unstated,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    /// It arrived after this broker's start, and so is newer than all the broker's unlogged changes.
    pub is_current: bool,
    pub master: MasterTables,
}

/// What a replica does at the end of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effects {
    /// Rows that the snapshot lacks are removed even without a recorded deletion.
    pub removes_all_missing: bool,
    /// The snapshot replaces doubtful tables.
    pub is_rebuild: bool,
    pub settles_doubt: bool,
    /// The topic deletions that only this broker has made are undone.
    pub undoes_deletions: bool,
}

impl Snapshot {
    pub fn effects<P>(self, position: &Position<P>, controller_mode: bool) -> Effects {
        let is_sound = self.master != MasterTables::Doubtful;
        let overrules_own_changes = self.is_current && position.has_own_changes;
        let is_rebuild = is_sound && position.doubt.is_some();
        let is_mirror = self.is_current && self.master == MasterTables::Complete && controller_mode;
        Effects {
            removes_all_missing: is_rebuild || is_mirror || (is_sound && overrules_own_changes),
            is_rebuild,
            // A slave can get nothing better than its master's tables.
            settles_doubt: is_sound || self.is_current,
            undoes_deletions: overrules_own_changes,
        }
    }

    /// A snapshot from before this start may be older than the broker's own changes, so another is then still needed.
    pub fn is_sufficient<P>(self, position: &Position<P>) -> bool {
        self.is_current || !position.has_own_changes
    }
}

#[cfg(test)]
mod tests {
    use super::MasterTables::{Complete, Doubtful, Unstated};
    use super::*;

    type Position = super::Position<()>;

    const KEEPS: Effects =
        Effects { removes_all_missing: false, is_rebuild: false, settles_doubt: true, undoes_deletions: false };
    const REMOVES: Effects = Effects { removes_all_missing: true, ..KEEPS };

    fn current(master: MasterTables) -> Snapshot {
        Snapshot { is_current: true, master }
    }

    fn replayed(master: MasterTables) -> Snapshot {
        Snapshot { is_current: false, master }
    }

    #[test]
    fn a_sound_slave_mirrors_only_an_elected_master_that_is_complete() {
        for (snapshot, controller_mode, expected) in [
            (current(Complete), true, REMOVES),
            (current(Complete), false, KEEPS),
            (replayed(Complete), true, KEEPS),
            (current(Unstated), true, KEEPS),
            (current(Doubtful), true, KEEPS),
        ] {
            assert_eq!(snapshot.effects(&Position::default(), controller_mode), expected, "{snapshot:?}");
        }
    }

    #[test]
    fn doubtful_tables_are_rebuilt_unless_the_master_may_have_lost_rows() {
        let position = Position { doubt: Some("why".into()), ..Position::default() };
        for (snapshot, expected) in [
            (replayed(Complete), Effects { is_rebuild: true, ..REMOVES }),
            (replayed(Unstated), Effects { is_rebuild: true, ..REMOVES }),
            (current(Doubtful), KEEPS),
            (replayed(Doubtful), Effects { settles_doubt: false, ..KEEPS }),
        ] {
            assert_eq!(snapshot.effects(&position, false), expected, "{snapshot:?}");
        }
    }

    #[test]
    fn only_a_current_snapshot_overrules_own_changes() {
        let position = Position { has_own_changes: true, ..Position::default() };
        for (snapshot, expected, is_sufficient) in [
            (current(Complete), Effects { undoes_deletions: true, ..REMOVES }, true),
            (current(Doubtful), Effects { undoes_deletions: true, ..KEEPS }, true),
            (replayed(Complete), KEEPS, false),
        ] {
            assert_eq!(snapshot.effects(&position, false), expected, "{snapshot:?}");
            assert_eq!(snapshot.is_sufficient(&position), is_sufficient, "{snapshot:?}");
        }
        assert!(replayed(Complete).is_sufficient(&Position::default()));
    }
}
