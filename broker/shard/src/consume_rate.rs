//! Enforces the group attribute `consume.rate`. Shard 0 owns each limited group's credit. A pull or pop gets a
//! [`Permit`] from there before it takes messages, so the limit does not depend on where queues and members are.
//!
//! *Credit* is the number of messages that a group may take now; it grows at the group's rate (`bucket.rs`). Requests
//! that find too little wait in the group's *line* (`line.rs`).
//!
//! A permit is paid for when it is granted. The request counts what it delivers with [`Permit::spend`], and dropping
//! the permit sends the difference back to shard 0. In the closures that run there, `control` is that shard.
mod bucket;
mod line;

use crate::Shard;
use futures_lite::future;
use hashbrown::HashMap;
use line::{Line, Reader};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::Group;

/// How long a request without long polling waits for credit. A client would repeat it at once after an empty response.
const UNPOLLED_WAIT_MS: i64 = 1000;
/// How often a waiting request checks whether it must end early.
const RECHECK_MS: i64 = 100;

/// The lines of the limited groups that have consumed since the start. Empty except on shard 0.
#[derive(Default)]
pub struct ConsumeRates(RefCell<HashMap<Arc<str>, Rc<Line>>>);

/// The right to deliver a number of messages. Dropping it returns the unused part to the group.
pub struct Permit {
    /// Negative if more was delivered than granted.
    left: i64,
    /// This shard and the group to return the rest to; `None` without a limit.
    limited: Option<(Rc<Shard>, Arc<str>)>,
}

impl Permit {
    pub fn unlimited(wanted: usize) -> Self {
        Permit { left: wanted as i64, limited: None }
    }

    fn granted(shard: &Rc<Shard>, group: &Arc<str>, messages: usize) -> Self {
        Permit { left: messages as i64, limited: Some((shard.clone(), group.clone())) }
    }

    pub fn messages(&self) -> usize {
        self.left.max(0) as usize
    }

    pub fn is_empty(&self) -> bool {
        self.left <= 0
    }

    /// Counts delivered messages. They may exceed the permit, because a batch record is never split.
    pub fn spend(&mut self, messages: usize) {
        self.left -= messages as i64;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let unused = self.left;
        let Some((shard, group)) = self.limited.take() else { return };
        if unused == 0 || shard.stopping.is_closed() {
            return;
        }
        shard.spawn_on(0, move |control| async move {
            if let Some(line) = control.line_of(&group) {
                line.settle(unused, control.steady_ms());
            }
        });
    }
}

/// A request that has messages to deliver, and waits for credit.
pub struct Demand<'a> {
    pub group: &'a Arc<str>,
    /// The connection and the queue, by which a repeated request gets back its place in the line.
    pub reader: Reader,
    pub wanted: usize,
    /// The long-polling deadline in steady time, if the request has one.
    pub until_ms: Option<i64>,
}

impl Shard {
    /// The group's current limit. A long poll's own copy of the group may be older.
    pub fn consume_rate(&self, group: &str) -> Option<u32> {
        attributes::consume_rate(&self.groups.borrow().get(group)?.config.attributes)
    }

    /// The group's limit, if that is what holds its consumers back at present. Call on shard 0.
    pub fn reached_consume_rate(&self, group: &str) -> Option<u32> {
        let is_reached = self.consume_rates.0.borrow().get(group)?.is_holding_back(self.steady_ms());
        if is_reached { self.consume_rate(group) } else { None }
    }

    /// Returns the group's line, which the first call creates. `None` if the group has no limit, or no longer has one.
    fn line_of(&self, group: &Arc<str>) -> Option<Rc<Line>> {
        self.assert_shard_zero();
        let rate = self.consume_rate(group)?;
        let mut lines = self.consume_rates.0.borrow_mut();
        Some(lines.entry(group.clone()).or_insert_with(|| Rc::new(Line::new(rate, self.steady_ms()))).clone())
    }

    /// Applies a group's change, or its deletion for `None`, to the requests that wait.
    pub(super) fn follow_consume_rate(&self, name: &str, group: Option<&Group>) {
        let mut lines = self.consume_rates.0.borrow_mut();
        let Some(line) = lines.get(name) else { return };
        if let Some(rate) = group.and_then(|group| attributes::consume_rate(&group.config.attributes)) {
            line.set_rate(rate, self.steady_ms());
            return;
        }
        line.remove_limit();
        lines.remove(name);
    }

    /// Returns a permit for up to `wanted` messages. It is empty if the group would have to wait.
    pub async fn permit_now(self: &Rc<Self>, group: &Arc<str>, wanted: usize) -> Permit {
        if self.consume_rate(group).is_none() {
            return Permit::unlimited(wanted);
        }
        let name = group.clone();
        let granted = self.run_on(0, move |control| async move {
            control.line_of(&name).map_or(wanted, |line| line.take_now(wanted, control.steady_ms()))
        });
        Permit::granted(self, group, granted.await.unwrap_or(0)) // `None` during shutdown
    }

    /// Waits for a permit. It is empty if the deadline passes, the broker stops or `must_end` holds before the grant.
    pub async fn await_permit(self: &Rc<Self>, demand: Demand<'_>, must_end: impl Fn() -> bool) -> Permit {
        let Demand { group, reader, wanted, until_ms } = demand;
        let until_ms = until_ms.unwrap_or_else(|| self.steady_ms() + UNPOLLED_WAIT_MS);
        let name = group.clone();
        // Nothing is ever sent: dropping `waiting` cancels the wait on shard 0.
        let (waiting, cancelled) = flume::bounded::<()>(0);
        let granted = self.run_on(0, move |control| async move {
            let Some(line) = control.line_of(&name) else { return wanted };
            line.wait(&control, reader, wanted, cancelled.recv_async()).await
        });
        let cancel = async {
            while self.steady_ms() < until_ms && !self.stopping.is_closed() && !must_end() {
                self.sleep(Duration::from_millis((until_ms - self.steady_ms()).clamp(1, RECHECK_MS) as u64)).await;
            }
            // Shard 0 may have granted messages just now. Ending here would lose that credit, so this future never
            // ends, and shard 0's response decides: the grant, or 0 for the cancellation.
            drop(waiting);
            future::pending().await
        };
        Permit::granted(self, group, future::or(granted, cancel).await.unwrap_or(0))
    }
}
