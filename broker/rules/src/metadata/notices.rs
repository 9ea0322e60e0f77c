//! Decides when the members of a consumer group are notified of a change. `control/members.rs` sends the notices.
//!
//! A notice goes to every member, and makes each divide the queues again. So one for each join would cost a group that
//! starts the square of its size. A change in a quiet group is notified at once. A *pause* follows each notice, and all
//! changes within it share one notice at its end. The pauses double while changes go on.
use hashbrown::HashMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

struct Pause {
    length: Duration,
    /// Whether the group has changed since the notice that began this pause.
    has_changed: bool,
}

/// The groups that are in a pause.
#[derive(Default)]
pub struct Notices {
    pauses: HashMap<Arc<str>, Pause>,
    ends: BTreeSet<(Instant, Arc<str>)>,
}

impl Notices {
    /// Records a change of a group. Returns true if its members must be notified now; otherwise
    /// [`Notices::take_due`] returns the group later.
    pub fn record_change(&mut self, group: &str, now: Instant) -> bool {
        if let Some(pause) = self.pauses.get_mut(group) {
            pause.has_changed = true;
            return false;
        }
        self.begin_pause(group.into(), PAUSE_MIN, now);
        true
    }

    /// When the next pause ends.
    pub fn next_end(&self) -> Option<Instant> {
        self.ends.first().map(|(end, _)| *end)
    }

    /// Ends the pauses that are over, until it finds a group whose members must be notified now.
    pub fn take_due(&mut self, now: Instant) -> Option<Arc<str>> {
        while self.next_end()? <= now {
            let (_, group) = self.ends.pop_first()?;
            let pause = self.pauses.remove(&group).expect("each end belongs to a pause");
            if pause.has_changed {
                self.begin_pause(group.clone(), PAUSE_MAX.min(pause.length * 2), now);
                return Some(group);
            }
        }
        None
    }

    fn begin_pause(&mut self, group: Arc<str>, length: Duration, now: Instant) {
        self.ends.insert((now + length, group.clone()));
        self.pauses.insert(group, Pause { length, has_changed: false });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of a group's notices, for changes at these times. All are in ms.
    fn notified_ms(changes_ms: &[u64]) -> Vec<u64> {
        let (mut notices, start) = (Notices::default(), Instant::now());
        let mut notified = Vec::new();
        for ms in 0..10_000 {
            let now = start + Duration::from_millis(ms);
            notified.extend(notices.take_due(now).map(|_| ms));
            if changes_ms.contains(&ms) && notices.record_change("g", now) {
                notified.push(ms);
            }
        }
        assert!(notices.pauses.is_empty() && notices.ends.is_empty(), "a quiet group is forgotten");
        notified
    }

    #[test]
    fn a_lone_change_is_notified_at_once() {
        assert_eq!(notified_ms(&[0, 60, 3000]), [0, 60, 3000]);
    }

    #[test]
    fn a_burst_gets_few_notices_and_one_after_its_last_change() {
        assert_eq!(notified_ms(&[0, 1, 2]), [0, 50]);
        let every_10_ms = Vec::from_iter((0..3000).step_by(10));
        assert_eq!(notified_ms(&every_10_ms), [0, 50, 150, 350, 750, 1550, 2550, 3550]);
    }

    #[test]
    fn one_groups_pause_does_not_delay_another() {
        let (mut notices, now) = (Notices::default(), Instant::now());
        assert_eq!(["a", "b", "b"].map(|group| notices.record_change(group, now)), [true, true, false]);
        assert_eq!(notices.take_due(now + PAUSE_MIN).as_deref(), Some("b"));
        assert_eq!(notices.take_due(now + PAUSE_MIN), None);
    }
}
