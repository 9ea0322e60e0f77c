//! Keeps the replay of the state log from undoing the edits of a lone broker's operator.
//!
//! Topics, groups and request modes are saved before a change is acknowledged, so their edited files need no record.
//! Offsets are saved later, so the log's newer rows still apply to them, as they do to all other tables.
use super::entry::{Entry, TopicRow};
use super::{StateLog, control_rows};
use crate::control::stamps;

/// Returns the entries to apply in place of `entry`, whose record has the queue offset `at`.
pub(super) fn around(state_log: &StateLog, entry: Entry, at: u64) -> Vec<Entry> {
    let position = state_log.position();
    let control = state_log.control();
    let is_edited = |file| position.is_edited_after(file, at);
    let keeps_topics = is_edited(stamps::TOPICS) || is_edited(stamps::MAPPINGS);
    match &entry {
        Entry::Topics(_) if keeps_topics => Vec::new(),
        Entry::TopicsDeleted(names, _) if keeps_topics => {
            // The old messages go, but a topic that the edited file lists is created again.
            let listed: Vec<TopicRow> = names.iter().filter_map(|name| control_rows::topic(control, name)).collect();
            vec![entry, Entry::Topics(listed)]
        }
        Entry::Groups(_) if is_edited(stamps::GROUPS) => Vec::new(),
        Entry::Modes(_) if is_edited(stamps::MODES) => Vec::new(),
        _ => vec![entry],
    }
}
