//! Counts what each user sends, for the metrics. Every shard counts the sends of its own connections, and a scrape adds
//! them up. Only a user of the present table has a row, so the limit on users bounds the rows too.
use super::Access;
use hashbrown::HashMap;
use std::cell::RefCell;
use std::cmp::Reverse;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_monitor::metrics::{Metrics, names as m};

#[derive(Clone, Copy, Default)]
pub(crate) struct Sent {
    /// The messages that have passed the rate limits.
    pub messages: u64,
    pub body_bytes: u64,
    /// The messages that a rate limit has refused.
    pub limited_messages: u64,
}

impl Sent {
    fn add(&mut self, more: Sent) {
        self.messages += more.messages;
        self.body_bytes += more.body_bytes;
        self.limited_messages += more.limited_messages;
    }
}

/// One shard's totals since startup, by the user's name.
#[derive(Default)]
pub(crate) struct UserTraffic(RefCell<HashMap<String, Sent>>);

impl UserTraffic {
    /// `user` must come from [`Access::verified_user`], with no await in between.
    pub(crate) fn count(&self, user: &str, sent: Sent) {
        self.0.borrow_mut().entry_ref(user).or_default().add(sent);
    }

    pub(super) fn forget(&self, user: &str) {
        self.0.borrow_mut().remove(user);
    }
}

pub(crate) async fn add_metrics(access: &Access, out: &mut Metrics) {
    if !access.keeper.authenticates() {
        return;
    }
    let of_shards = access.shards.run_on_all(|each| async move { each.traffic.0.borrow().clone() }).await;
    let mut sums = HashMap::<String, Sent>::new();
    for (index, (user, sent)) in of_shards.into_iter().flatten().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        sums.entry(user).or_default().add(sent);
    }
    // The busiest users come first, so that the series limit keeps those.
    let mut users = Vec::from_iter(sums);
    users.sort_unstable_by_key(|(_, sent)| Reverse(sent.messages + sent.limited_messages));
    for (index, (user, sent)) in users.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        out.add(m::USER_MESSAGES, &[&user], sent.messages as f64);
        out.add(m::USER_BYTES, &[&user], sent.body_bytes as f64);
        out.add(m::USER_LIMITED, &[&user], sent.limited_messages as f64);
    }
}
