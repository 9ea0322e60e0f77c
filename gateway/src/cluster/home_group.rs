//! Chooses the broker group for a message that is deduplicated. Only the group that stored a message can
//! recognise its resend, so all gateways rank the groups alike, by rendezvous hashing. The highest is the message's
//! *home* group. If that is unreachable, sends wait for it up to `OUTAGE_MAX`, and then go to the next in rank.
//!
//! Of a [`Route`], `shares` lists every broker group with its number of writable queues, also while it is down, and
//! `masters()` those that have a master now. `outages` has the time since which each group is unreachable. Only a
//! stored message ends an outage. A fault with `is_unsent` makes the caller wait for a failover, and try again.
use super::route::{Dedup, Route, Target};
use crate::api::Code;
use crate::base::fault::{Fault, Outcome};
use crate::base::lock;
use md5::{Digest, Md5};
use std::time::{Duration, Instant};
use uringmq_proto::message::{self, prop};

/// How long sends insist on an unreachable group. It is shorter than a call's wait for a failover.
const OUTAGE_MAX: Duration = Duration::from_secs(4);

impl Route {
    /// The name by which a message must use [`Route::home_queue`], if any. With one writable group, there is nothing to
    /// choose.
    pub(crate) fn home_name<'a>(&self, properties: &'a str, id: &'a str) -> Option<&'a str> {
        if !self.has_home_groups() {
            return None;
        }
        message::property(properties, prop::DEDUP_KEY).or((self.dedup == Dedup::All).then_some(id))
    }

    fn has_home_groups(&self) -> bool {
        self.dedup != Dedup::None && self.writable_groups().count() > 1
    }

    /// Includes groups that are down, because a resend is most likely during a failover.
    pub(super) fn writable_groups(&self) -> impl Iterator<Item = &str> {
        self.shares.iter().filter(|(_, share)| share.queues > 0).map(|(group, _)| group.as_str())
    }

    /// Picks a queue for the message with this `DEDUP_KEY` or id. Fails while its group has only just lost its master.
    pub(crate) fn home_queue(&self, name: &str, is_avoided: impl Fn(&str) -> bool) -> Outcome<Target<'_>> {
        let is_reachable = |group: &str| self.writer_of(group).is_some_and(|address| !is_avoided(address));
        let candidates = self.writable_groups().filter(|group| is_reachable(group) || self.outage(group) < OUTAGE_MAX);
        let Some(home) = candidates.max_by_key(|group| weight(group, name)) else {
            return self.next_queue(|_| true).map_err(|fault| Fault { is_unsent: true, ..fault });
        };
        let Some(master) = self.writer_of(home) else {
            return Err(Fault { is_unsent: true, ..Fault::new(Code::HaNotAvailable, format!("{home} has no master")) });
        };
        self.next_queue(|address| address == master)
    }

    /// The address of the group's master, but not of a slave that acts as one.
    fn writer_of(&self, name: &str) -> Option<&str> {
        self.masters().find(|(group, _)| group.name == name && group.write_queues > 0).map(|(_, address)| address)
    }

    /// Records that the group is unreachable, and returns for how long it has been.
    fn outage(&self, group: &str) -> Duration {
        lock(&self.outages).entry(group.to_owned()).or_insert_with(Instant::now).elapsed()
    }

    /// Records that the group has stored a message.
    pub(crate) fn end_outage(&self, group: &str) {
        if self.has_home_groups() {
            lock(&self.outages).remove(group);
        }
    }
}

/// Gateways of different releases must agree on this value.
pub(super) fn weight(group: &str, name: &str) -> u128 {
    u128::from_be_bytes(Md5::new().chain_update(group).chain_update("\n").chain_update(name).finalize().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::route::{BrokerGroup, Share};

    /// A route of the groups `a`, `b` and `c`, of which only `live` have a master.
    fn route(live: &[&str]) -> Route {
        let mut route = Route::new(&Default::default());
        let share = Share { queues: 1, listed: Instant::now() };
        route.dedup = Dedup::All;
        route.shares.extend(["a", "b", "c"].map(|name| (name.to_owned(), share)));
        for &name in live {
            let addresses = [(0, name.to_owned())].into();
            route.groups.push(BrokerGroup { name: name.to_owned(), addresses, read_queues: 1, write_queues: 1 });
        }
        route
    }

    /// The groups of ten names, with `-` for one that must wait.
    fn homes(route: &Route, avoided: &str) -> String {
        let home = |name: u8| route.home_queue(&name.to_string(), |address| address == avoided);
        (0..10).map(|name| home(name).map_or("-", |target| target.broker)).collect()
    }

    #[test]
    fn by_default_only_a_message_with_a_key_has_a_home() {
        let mut route = route(&["a", "b", "c"]);
        for (dedup, names) in
            [(Dedup::None, [None, None]), (Dedup::WithKey, [Some("k"), None]), (Dedup::All, [Some("k"), Some("id")])]
        {
            route.dedup = dedup;
            assert_eq!(["DEDUP_KEY\u{1}k\u{2}", ""].map(|properties| route.home_name(properties, "id")), names);
        }
    }

    #[test]
    fn only_a_long_outage_moves_names_and_only_those_of_its_group() {
        assert_eq!(homes(&route(&["a", "b", "c"]), ""), "cbbbcbbcbc");
        for (route, at_first) in [(route(&["a", "b", "c"]), "cbbbcbbcbc"), (route(&["a", "c"]), "c---c--c-c")] {
            lock(&route.outages).insert("b".to_owned(), Instant::now() + Duration::from_secs(3600));
            assert_eq!(homes(&route, "b"), at_first);
            lock(&route.outages).insert("b".to_owned(), Instant::now() - OUTAGE_MAX);
            assert_eq!(homes(&route, "b"), "ccaaccccac");
        }
    }
}
