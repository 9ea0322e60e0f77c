//! What the controllers store about the identity of each group and of its stores.
//!
//! A controller refuses a log with a kind of entry that it does not know. A note therefore travels as the registration
//! of a broker in a group without a name, which a controller without notes applies as a refusal. Its snapshots lack the
//! notes, so controllers can differ in them: notes guide only what a leader proposes, and brokers supply lost ones
//! again. [`crate::identity`] reads and writes them.
use crate::state::{ChangeRequest, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uringmq_proto::body::identity::{GroupRecord, RandomId};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// The id of the [`GroupRecord`] that these controllers give to the group's replicas.
    pub record_id: RandomId,
    /// The id that the group's master has reported.
    pub group_id: Option<RandomId>,
    /// The highest serial of each broker's store. An old copy of a store has a lower one.
    pub serials: BTreeMap<i64, u64>,
    /// If the controllers have lost the group: the newest record that a replica had.
    pub lost: Option<GroupRecord>,
}

impl Note {
    pub(crate) fn new(record_id: RandomId) -> Self {
        Note { record_id, group_id: None, serials: BTreeMap::new(), lost: None }
    }

    pub(crate) fn to_entry(&self, group: &str) -> ChangeRequest {
        let address = serde_json::to_string(&(group, self)).expect("serializable as JSON");
        ChangeRequest::Register { group: String::new(), id: 0, address }
    }
}

/// Applies an entry to the notes, after it was applied to `state`.
pub(super) fn apply(notes: &mut BTreeMap<String, Note>, entry: &ChangeRequest, state: &State) {
    match entry {
        ChangeRequest::Register { group, address, .. } if group.is_empty() => {
            if let Ok((name, note)) = serde_json::from_str::<(String, Note)>(address) {
                notes.insert(name, note);
            }
        }
        ChangeRequest::Clean { group: name, .. } => match state.group(name).zip(notes.get_mut(name)) {
            Some((group, note)) => note.serials.retain(|id, _| group.brokers.contains_key(id)),
            None => drop(notes.remove(name)),
        },
        _ => {}
    }
}
