//! Decides which replicas of the gateway's own broker group are *lost*: a request to one is not worth waiting for.
//!
//! A replica is lost if it neither leads nor responds. But a master that hands over is silent while it restarts as a
//! slave, and then passes its requests on. If the gateway gave up on those, their outcome would be unknown.
use std::time::{Duration, Instant};

/// How long a master that still responded at its replacement may take to restart.
const RESTART_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Losses {
    /// The last master that was seen, and whether it responded then.
    master: Option<(String, bool)>,
    /// The last master that has handed over, and when.
    restarting: Option<(String, Instant)>,
}

impl Losses {
    /// Returns the lost ones of the `silent` replicas. `master` is `None` during an election.
    pub(super) fn among(&mut self, mut silent: Vec<String>, master: Option<String>, now: Instant) -> Vec<String> {
        let responds = master.as_ref().is_some_and(|master| !silent.contains(master));
        let before = std::mem::replace(&mut self.master, master.clone().map(|master| (master, responds)));
        if let Some((former, true)) = before
            && master.as_ref() != Some(&former)
        {
            self.restarting = Some((former, now));
        }
        self.restarting.take_if(|(_, since)| now - *since >= RESTART_MAX);
        let spared = [master.as_ref(), self.restarting.as_ref().map(|(former, _)| former)];
        silent.retain(|address| !spared.contains(&Some(address)));
        silent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_master_that_responded_to_the_end_gets_time_to_restart() {
        // Each step has its second, the silent replicas, the master, and the lost ones.
        for steps in [
            &[(0, "", "a", ""), (1, "", "b", ""), (2, "ac", "b", "c"), (5, "a", "b", ""), (6, "a", "b", "a")][..],
            &[(0, "", "a", ""), (1, "a", "", ""), (2, "a", "b", "")],
            &[(0, "", "a", ""), (2, "a", "a", ""), (3, "a", "b", "a")],
            &[(0, "a", "a", ""), (1, "a", "", "a")],
        ] {
            let (mut losses, start) = (Losses::default(), Instant::now());
            for &(second, silent, master, lost) in steps {
                let silent = silent.chars().map(String::from).collect();
                let master = (!master.is_empty()).then(|| master.to_owned());
                let found = losses.among(silent, master, start + Duration::from_secs(second));
                assert_eq!(found.concat(), lost, "second {second} of {steps:?}");
            }
        }
    }
}
