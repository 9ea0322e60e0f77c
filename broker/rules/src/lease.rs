//! The lease that a master in controller mode must hold to acknowledge writes. It bounds how long a master keeps
//! acknowledging after it was replaced without its knowledge. Times use the monotonic clock.
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

/// The master holds this lease while either the controller or all other SyncStateSet members keep renewing it.
#[derive(Debug)]
pub struct MasterLease {
    origin: Instant,
    /// When the controller's renewal expires, in ms since `origin`. `by_members` uses the same unit.
    by_controller: AtomicU64,
    by_members: AtomicU64,
    is_revoked: AtomicBool,
}

impl MasterLease {
    pub fn new(origin: Instant) -> Self {
        MasterLease { origin, by_controller: 0.into(), by_members: 0.into(), is_revoked: false.into() }
    }

    fn ms(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.origin).as_millis() as u64
    }

    pub fn renew_by_controller(&self, until: Instant) {
        self.by_controller.store(self.ms(until), Ordering::Relaxed);
    }

    /// Renews the lease until the earliest deadline granted by the other members; `None` stands for a disconnected
    /// member. A master that is the only member gets no deadline, because no other replica can be elected.
    pub fn renew_by_members(&self, members: impl Iterator<Item = Option<Instant>>) {
        let until = members.map(|until| until.map_or(0, |until| self.ms(until))).min();
        self.by_members.store(until.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Ends the lease permanently. Called when a newer master epoch has begun.
    pub fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Relaxed);
    }

    /// Whether another member could have been elected without this master's knowledge.
    pub fn is_unconfirmed(&self, now: Instant) -> bool {
        self.ms(now) >= self.by_controller.load(Ordering::Relaxed)
            && self.by_members.load(Ordering::Relaxed) != u64::MAX
    }

    pub fn is_held(&self, now: Instant) -> bool {
        let until = self.by_controller.load(Ordering::Relaxed).max(self.by_members.load(Ordering::Relaxed));
        self.ms(now) < until && !self.is_revoked.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_controller_or_all_members_renew_it() {
        let origin = Instant::now();
        let (lease, at) = (MasterLease::new(origin), |s| origin + Duration::from_secs(s));
        assert!(!lease.is_held(at(0)));
        lease.renew_by_controller(at(10));
        lease.renew_by_members([Some(at(30)), None].into_iter());
        assert!(lease.is_held(at(9)) && !lease.is_held(at(10)));
        lease.renew_by_members([Some(at(30)), Some(at(20))].into_iter());
        assert!(lease.is_held(at(19)) && !lease.is_held(at(20)));
        lease.renew_by_members([].into_iter());
        assert!(lease.is_held(at(1000)));
        lease.revoke();
        assert!(!lease.is_held(at(0)));
    }
}
