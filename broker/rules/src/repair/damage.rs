//! The places where this broker's commit log is known to be damaged. They are a finding until they are repaired or
//! expire.
use crate::findings::{Findings, Level};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

const FINDING: &str = "damagedRecords";
/// Beyond this number, the oldest places are left for the next scrub to find again.
const PLACES_MAX: usize = 1024;

#[derive(Default)]
pub struct Damage {
    places: RefCell<BTreeSet<u64>>,
    /// The number of places that were ever added.
    total: Cell<u64>,
}

impl Damage {
    pub fn add(&self, findings: &Findings, found: &[u64]) {
        self.replace(findings, 0..0, found);
    }

    /// Forgets the places before the start of the log.
    pub fn expire(&self, findings: &Findings, log_min: u64) {
        self.replace(findings, 0..log_min, &[]);
    }

    /// Records that `found` is all the damage in the range `checked`.
    pub fn replace(&self, findings: &Findings, checked: Range<u64>, found: &[u64]) {
        let mut places = self.places.borrow_mut();
        self.total.update(|total| total + found.iter().filter(|at| !places.contains(at)).count() as u64);
        places.retain(|at| !checked.contains(at));
        places.extend(found);
        while places.len() > PLACES_MAX {
            places.pop_first();
        }
        let Some(first) = places.first() else {
            findings.clear(FINDING);
            return;
        };
        let text = format!(
            "the commit log is damaged or differs from a replica's (places: {}, the first at offset {first}), and no \
             replica has settled it; start any stopped replica, or run `uringmq store check` and restore the segment",
            places.len()
        );
        findings.set(FINDING, Level::Fault, text);
    }

    pub fn total(&self) -> u64 {
        self.total.get()
    }

    pub fn count(&self) -> usize {
        self.places.borrow().len()
    }

    /// Returns up to `count` places, chosen at random so that lasting damage does not hide the rest.
    pub fn sample(&self, count: usize) -> Vec<u64> {
        fastrand::choose_multiple(self.places.borrow().iter().copied(), count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(damage: &Damage) -> BTreeSet<u64> {
        damage.sample(PLACES_MAX + 1).into_iter().collect()
    }

    #[test]
    fn a_check_replaces_only_the_places_in_its_range() {
        let (damage, findings) = (Damage::default(), Findings::default());
        damage.add(&findings, &[10, 20, 25, 30]);
        damage.replace(&findings, 20..30, &[25, 27]);
        assert_eq!(places(&damage), [10, 25, 27, 30].into());
        assert_eq!(damage.total(), 5);
    }

    #[test]
    fn the_finding_lasts_until_the_last_place_has_expired() {
        let (damage, findings) = (Damage::default(), Findings::default());
        damage.add(&findings, &[10, 20]);
        damage.expire(&findings, 20);
        assert_eq!(findings.level(FINDING), Some(Level::Fault));
        damage.expire(&findings, 21);
        assert_eq!(findings.level(FINDING), None);
    }

    #[test]
    fn the_oldest_places_give_way_to_new_ones() {
        let damage = Damage::default();
        damage.add(&Findings::default(), &Vec::from_iter(0..1030));
        assert_eq!(places(&damage), (6..1030).collect());
    }
}
