//! The places where this broker's commit log is known to be damaged. They are a finding until they are repaired or
//! expire.
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use crate::findings::{Findings, Level};

const FINDING: &str = "damagedRecords";
/// Beyond this number, the oldest places are left for the next scrub to find again.
const PLACES_MAX: usize = 1024;

#[derive(Default)]
pub struct Damage {
    places: RefCell<BTreeSet<u64>>,
    /// The number of places that were ever added.
    pub total: Cell<u64>,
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

    pub fn count(&self) -> usize {
        self.places.borrow().len()
    }

    /// Returns up to `count` places, chosen at random so that lasting damage does not hide the rest.
    pub fn sample(&self, count: usize) -> Vec<u64> {
        fastrand::choose_multiple(self.places.borrow().iter().copied(), count)
    }
}
