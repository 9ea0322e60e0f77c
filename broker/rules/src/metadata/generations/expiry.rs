//! Decides when a deletion or an offset reset is forgotten, so that the table of [`Generations`] stays bounded.
//! `control/generations.rs` collects candidates with [`Generations::obsolete`], leaves out those that are still in use,
//! and passes the rest to [`Generations::forget`].
//!
//! A deletion is *settled* once no stored record can refer to it. That requires a commit log that begins after the
//! deletion, so that the topic's timer, delayed and half messages are gone. There is one exception: while a deletion
//! can be undone, such messages are *held*, and carried to the end of the log. It is settled only when those copies are
//! gone too.
//!
//! Receipt handles, running consumers and absent replicas can still refer to a settled deletion, and leave no trace of
//! that. So it stays until no handle can be valid. Only where names come and go in large numbers is it forgotten
//! *early*: when it is not among the [`SETTLED_MAX`] newest, and neither its name nor a former consumer exists.
//!
//! These fields of the table are used here:
//!
//! - `topics`, `groups`: the last deletion of each name, as a commit log offset and a steady time.
//! - `resets`: by topic and group, the times before which an offset reset has cancelled the effect of pops.
//! - `pasts`: a topic's deletions that can be undone (`remains`), and the end of its held messages (`held_to`).
//! - `opt_outs`: the deleted topics that were kept out of the tier.
//! - `changed`: the edited names, which [`Generations::take_changed`] hands on to be saved and replicated.
use super::{Generation, Generations, Reset};
use std::cmp::Reverse;
use std::sync::Arc;

/// How many settled deletions of topics, and how many of groups, are kept although nothing is known to refer to them.
const SETTLED_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Topic,
    Group,
    /// The offset resets of a topic.
    Resets,
}

/// How far back records and pops can still refer to the table.
#[derive(Clone, Copy)]
pub struct Horizon {
    /// No record before this commit log offset will be read again.
    pub log_min: u64,
    /// No pop from before this steady time is in flight.
    pub expired_ms: i64,
}

/// An entry that may be forgotten.
#[derive(Clone, Debug)]
pub struct Obsolete {
    pub kind: Kind,
    pub name: Arc<str>,
    /// The deletion. It is zero for [`Kind::Resets`], which therefore never counts as early.
    pub generation: Generation,
}

impl Obsolete {
    /// Whether a receipt handle from before the deletion may still be valid. The entry must then stay while its name or
    /// a former consumer exists.
    pub fn is_early(&self, horizon: Horizon) -> bool {
        self.generation.ms > horizon.expired_ms
    }
}

impl Generations {
    /// The latest offset and time among the deletions that were forgotten early. Before that point, a name without an
    /// entry may have been deleted all the same.
    pub fn forgotten(&self) -> Generation {
        self.forgotten
    }

    fn is_settled(&self, entry: &Obsolete, horizon: Horizon) -> bool {
        let is_held = self.pasts.get(&entry.name).is_some_and(|past| past.needs_deletion(horizon.log_min));
        entry.generation.phy <= horizon.log_min && !is_held
    }

    /// Whether all pops that a reset applies to have expired, or are cancelled anyway by a later deletion of the topic
    /// or the group.
    fn is_reset_obsolete(&self, topic: &str, group: &str, reset: &Reset, horizon: Horizon) -> bool {
        let void_ms = self.topic(topic).ms.max(self.group(group).ms).max(horizon.expired_ms);
        reset.moved_before.max(reset.skipped_before) <= void_ms
    }

    /// Returns the entries that may be forgotten, in the order in which to forget them. Reads the whole table.
    ///
    /// Resets come first. One that is obsolete because of a deletion would count again once that deletion is forgotten.
    pub fn obsolete(&self, horizon: Horizon) -> Vec<Obsolete> {
        let mut all = Vec::new();
        for (topic, groups) in self.resets.iter() {
            if groups.iter().any(|(group, reset)| self.is_reset_obsolete(topic, group, reset, horizon)) {
                all.push(Obsolete { kind: Kind::Resets, name: topic.clone(), generation: Generation::default() });
            }
        }
        for (kind, table) in [(Kind::Topic, &self.topics), (Kind::Group, &self.groups)] {
            let entries = table.iter().map(|(name, &generation)| Obsolete { kind, name: name.clone(), generation });
            let mut settled = Vec::from_iter(entries.filter(|entry| self.is_settled(entry, horizon)));
            settled.sort_by_key(|entry| Reverse(entry.generation.ms));
            let kept = settled.iter().take(SETTLED_MAX).take_while(|entry| entry.is_early(horizon)).count();
            all.extend(settled.into_iter().skip(kept));
        }
        all
    }

    /// Removes an entry, unless it has changed since it was found obsolete.
    pub fn forget(&mut self, entry: &Obsolete, horizon: Horizon) {
        let name = &entry.name;
        let is_settled = self.is_settled(entry, horizon);
        match entry.kind {
            Kind::Topic if is_settled && self.topic(name) == entry.generation => self.topics.set(name, None),
            Kind::Group if is_settled && self.group(name) == entry.generation => self.groups.set(name, None),
            Kind::Topic | Kind::Group => return,
            Kind::Resets => self.remove_obsolete_resets(name, horizon),
        }
        self.changed.insert(name.clone());
        if entry.is_early(horizon) {
            self.forgotten = self.forgotten.later(entry.generation);
        }
    }

    fn remove_obsolete_resets(&mut self, topic: &Arc<str>, horizon: Horizon) {
        let all = self.resets.get(topic).into_iter().flat_map(|groups| groups.iter());
        let kept = all.filter(|(group, reset)| !self.is_reset_obsolete(topic, group, reset, horizon));
        let kept = kept.map(|(group, reset)| (group.clone(), *reset)).collect();
        self.resets.set(topic, Some(kept));
    }

    /// Completes a master's table (`self`) before a replica takes it in place of its `own`. The replica's log, which
    /// starts at `log_min`, may begin before the master's. It then has records of deletions that the master has
    /// forgotten, so those deletions are copied from `own`.
    pub fn keep_unsettled(&mut self, own: &Generations, log_min: u64) {
        let forgotten_to = self.forgotten.phy;
        for (name, deletion) in own.topics.iter() {
            // Only the master decides which deletions can be undone, so a past with remains is not taken over.
            let final_past = own.pasts.get(name).filter(|past| past.remains.is_empty());
            let has_records = log_min < deletion.phy || final_past.is_some_and(|past| past.held_to > log_min);
            let is_forgotten = deletion.phy <= forgotten_to && !self.topics.contains_key(name);
            if has_records && is_forgotten {
                self.topics.set(name, Some(*deletion));
                self.opt_outs.set(name, own.opt_outs.get(name).copied());
                self.pasts.set(name, final_past.cloned());
            }
        }
        for (name, deletion) in own.groups.iter() {
            let has_records = log_min < deletion.phy;
            let is_forgotten = deletion.phy <= forgotten_to && !self.groups.contains_key(name);
            if has_records && is_forgotten {
                self.groups.set(name, Some(*deletion));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The topic `Tn` and its consumer `gn` were deleted at the offset and time `n`.
    fn churned() -> Generations {
        let mut table = Generations::default();
        for n in 1..=1000 {
            let (topic, group) = (Arc::<str>::from(format!("T{n}")), Arc::<str>::from(format!("g{n}")));
            table.record_move("Live".into(), group.clone(), n);
            table.end_topic(topic.clone(), Generation { phy: n as u64, ms: n });
            table.add_former_consumers(&topic, [group.clone()]);
            table.end_group(group, Generation { phy: n as u64, ms: n });
        }
        table
    }

    fn swept(mut table: Generations, horizon: Horizon) -> Generations {
        for entry in table.obsolete(horizon) {
            table.forget(&entry, horizon);
        }
        table.take_changed();
        table
    }

    #[test]
    fn a_deletion_stays_while_the_log_has_earlier_records() {
        let table = swept(churned(), Horizon { log_min: 100, expired_ms: 5000 });
        assert_eq!((table.count(), table.topic("T101").phy), (2 * 900, 101));
        assert_eq!(["g100", "g101"].map(|group| table.formerly_consumed_by(group).count()), [0, 1]);
    }

    #[test]
    fn only_the_newest_settled_deletions_wait_for_their_expiry() {
        let table = swept(churned(), Horizon { log_min: 900, expired_ms: 0 });
        assert_eq!((table.count(), table.forgotten().phy), (2 * (100 + SETTLED_MAX), 900 - SETTLED_MAX as u64));
    }

    #[test]
    fn held_copies_keep_a_deletion() {
        let mut table = churned();
        table.edit_past(&"T1".into(), |past| past.held_to = 2000);
        let table = swept(table, Horizon { log_min: 1999, expired_ms: 5000 });
        assert_eq!((table.count(), table.topic("T1").phy), (1, 1));
        assert!(!swept(table, Horizon { log_min: 2000, expired_ms: 5000 }).has_pasts());
    }

    #[test]
    fn a_name_that_was_deleted_again_is_not_forgotten() {
        let mut table = churned();
        let horizon = Horizon { log_min: 1, expired_ms: 1 };
        let obsolete = table.obsolete(horizon);
        table.end_topic("T1".into(), Generation { phy: 2000, ms: 2000 });
        for entry in &obsolete {
            table.forget(entry, horizon);
        }
        assert_eq!((table.topic("T1").phy, table.group("g1").phy), (2000, 0));
    }

    #[test]
    fn a_replica_with_a_longer_log_keeps_what_its_master_forgot() {
        let mut table = swept(churned(), Horizon { log_min: 900, expired_ms: 0 });
        table.keep_unsettled(&churned(), 10);
        assert_eq!(table.count(), 2 * 990);
    }
}
