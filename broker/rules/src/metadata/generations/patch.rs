//! Computes and applies parts of the generations table: patches, which replicate deletions and offset resets to the
//! slaves, and the rows of its journal.
//!
//! A part is itself a [`Generations`], with only some rows. A *row* is the entry of one name in one of these maps:
//!
//! - `topics`, `groups`: the name's last deletion.
//! - `opt_outs`, `heirs`, `pasts`: for a deleted topic, that it was kept out of the tier, which groups consumed it, and
//!   what an undelete needs.
//! - `resets`: a topic's last offset reset for each group.
//! - `drops`: what limits and purges have dropped from a topic.
//!
//! Every part also has the table's `version`, which is the steady time of its last change, and `forgotten`, the latest
//! deletion that it has dropped early (`expiry.rs`). `changed` collects the edited names for the next save.
use super::Generations;
use std::collections::BTreeSet;
use std::sync::Arc;
use uringmq_base::shared_map::NameMap;
use uringmq_proto::types::PhyOffset;

/// The row of `name`, if it exists now and was different or missing before.
fn changed<T: Clone + PartialEq>(name: &str, now: &NameMap<T>, before: &NameMap<T>) -> Option<T> {
    now.get(name).filter(|row| before.get(name) != Some(row)).cloned()
}

/// As [`changed`], but an empty row stands for a removed one. [`Generations::take_changed`] drops it after the merge.
fn changed_or_emptied<T: Clone + Default + PartialEq>(name: &str, now: &NameMap<T>, before: &NameMap<T>) -> Option<T> {
    (now.get(name) != before.get(name)).then(|| now.get(name).cloned().unwrap_or_default())
}

impl Generations {
    /// Returns a patch with the entries of `names` that differ from `before`. It omits the removal of forgotten
    /// entries, because each replica drops those itself.
    pub fn patch_from(&self, before: &Generations, names: &BTreeSet<Arc<str>>) -> Generations {
        let mut patch = Generations { version: self.version, forgotten: self.forgotten, ..Self::default() };
        for name in names {
            patch.topics.set(name, changed(name, &self.topics, &before.topics));
            patch.groups.set(name, changed(name, &self.groups, &before.groups));
            patch.opt_outs.set(name, changed(name, &self.opt_outs, &before.opt_outs));
            patch.drops.set(name, changed_or_emptied(name, &self.drops, &before.drops));
            // A forgotten topic has lost these two rows as well, which must not be sent as a change.
            if self.topics.contains_key(name) {
                patch.heirs.set(name, changed_or_emptied(name, self.heirs.by_topic(), before.heirs.by_topic()));
                patch.pasts.set(name, changed_or_emptied(name, &self.pasts, &before.pasts));
            }
            for (group, reset) in self.resets.get(name).into_iter().flat_map(NameMap::iter) {
                if before.reset(name, group) != *reset {
                    patch.set_reset(name, group, *reset);
                }
            }
        }
        patch
    }

    /// Applies a patch, and lowers times by the clock of the master that created it.
    pub fn merge(&mut self, patch: &Generations) {
        let tables = [
            (&mut self.topics, &patch.topics),
            (&mut self.groups, &patch.groups),
            (&mut self.opt_outs, &patch.opt_outs),
        ];
        for (own, rows) in tables {
            for (name, generation) in rows.iter() {
                own.set(name, Some(*generation));
                self.changed.insert(name.clone());
            }
        }
        for (name, groups) in patch.heirs.by_topic().iter() {
            self.heirs.set(name, Some(groups.clone()));
            self.changed.insert(name.clone());
        }
        for (name, past) in patch.pasts.iter() {
            self.edit_past(name, |own| own.clone_from(past));
        }
        for (name, row) in patch.drops.iter() {
            self.drops.set(name, Some(row.clone()));
            self.changed.insert(name.clone());
        }
        for (topic, groups) in patch.resets.iter() {
            for (group, reset) in groups.iter() {
                self.set_reset(topic, group, *reset);
            }
        }
        self.forgotten = self.forgotten.later(patch.forgotten);
        // This call lowers the times as the master has. It may choose a version of its own, but a slave's must be its
        // master's.
        self.advance_version(patch.version);
        self.version = patch.version;
    }

    /// Makes the version, and all rows of `names`, equal to those of `other`.
    pub fn copy_rows(&mut self, other: &Generations, names: impl Iterator<Item = Arc<str>>) {
        self.version = other.version;
        self.forgotten = other.forgotten;
        for name in names {
            self.topics.set(&name, other.topics.get(&name).copied());
            self.groups.set(&name, other.groups.get(&name).copied());
            self.opt_outs.set(&name, other.opt_outs.get(&name).copied());
            self.heirs.set(&name, other.heirs.by_topic().get(&name).cloned());
            self.pasts.set(&name, other.pasts.get(&name).cloned());
            self.resets.set(&name, other.resets.get(&name).cloned());
            self.drops.set(&name, other.drops.get(&name).cloned());
        }
    }

    /// Returns the topics that this table shows as deleted at a later commit log offset than `other` does. Deletions at
    /// or below `log_min`, the start of the log, are ignored, and so are those that `other` may have forgotten.
    pub fn deleted_beyond(&self, other: &Generations, log_min: PhyOffset) -> Vec<Arc<str>> {
        let ignored_to = log_min.0.max(other.forgotten.phy);
        let later = self.topics.iter().filter(|(name, own)| own.phy > other.topic(name).phy.max(ignored_to));
        later.map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Generation;
    use super::*;

    #[test]
    fn a_patch_has_only_the_changes_and_reproduces_the_table() {
        let mut before = Generations::default();
        before.end_topic("Old".into(), Generation { phy: 5, ms: 50 });
        before.add_former_consumers(&"Old".into(), ["g".into()]);
        before.record_move("T".into(), "g".into(), 60);
        let mut now = before.clone();
        now.end_topic("New".into(), Generation { phy: 9, ms: 101 });
        now.remove_former_consumer("g");
        now.record_skip("T".into(), "h".into(), 90);
        now.advance_version(100);
        let names = now.take_changed();
        assert_eq!(now.deleted_beyond(&before, PhyOffset(0)), ["New".into()]);

        let patch = now.patch_from(&before, &names);
        assert_eq!((patch.topics.len(), patch.resets.get("T").unwrap().len()), (1, 1));
        before.merge(&patch);
        before.take_changed();
        assert_eq!(serde_json::to_value(&before).unwrap(), serde_json::to_value(&now).unwrap());
    }
}
