//! What the gateway knows about the brokers that may have messages of a topic for a group.
//! `calls/receive/any_broker.rs` uses it to wait for several brokers at once.
//!
//! A broker without messages is *watched* by one `NOTIFICATION` request, which takes no message. All receives of the
//! group on this gateway share that request, and its end wakes only one of them. So a message costs the same however
//! many consumers are idle.
use crate::base::fault::Fault;
use crate::base::lock;
use hashbrown::HashMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// What a receive must do next about one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// The broker may have messages.
    Pop,
    /// The broker has not responded. A pop would hold the receive up, so it must respond to a watch first.
    Watch,
    /// The broker is being watched.
    Wait,
}

struct Source {
    address: Box<str>,
    next: Next,
    /// The latest failure since a pop last succeeded.
    fault: Option<Fault>,
}

/// The masters of one topic, for one group.
#[derive(Default)]
pub(crate) struct Sources {
    all: Mutex<Vec<Source>>,
    /// Wakes the receive that has waited longest.
    pub changed: Notify,
}

impl Sources {
    /// Follows the route. `first_step` decides about a master that is new here.
    pub(crate) fn set_masters(&self, addresses: &[&str], first_step: impl Fn(&str) -> Next) {
        let mut all = lock(&self.all);
        all.retain(|source| addresses.contains(&&*source.address));
        for &address in addresses {
            if all.iter().all(|source| &*source.address != address) {
                all.push(Source { address: address.into(), next: first_step(address), fault: None });
            }
        }
    }

    /// Returns `None` if another receive has seen a route without this master.
    fn with<T>(&self, address: &str, action: impl FnOnce(&mut Source) -> T) -> Option<T> {
        lock(&self.all).iter_mut().find(|source| &*source.address == address).map(action)
    }

    pub(crate) fn next(&self, address: &str) -> Next {
        self.with(address, |source| source.next).unwrap_or(Next::Wait)
    }

    pub(crate) fn is_failing(&self, address: &str) -> bool {
        self.with(address, |source| source.fault.is_some()).unwrap_or(false)
    }

    pub(crate) fn record_pop(&self, address: &str, fault: Option<Fault>) {
        self.with(address, |source| source.fault = fault);
    }

    /// Returns false if the broker is being watched already. Otherwise the caller must call `end_watch` later.
    pub(crate) fn begin_watch(&self, address: &str) -> bool {
        self.with(address, |source| std::mem::replace(&mut source.next, Next::Wait) != Next::Wait).unwrap_or(false)
    }

    /// `silence` is the fault of a watch that got no response.
    pub(crate) fn end_watch(&self, address: &str, silence: Option<Fault>) {
        self.with(address, |source| {
            source.next = if silence.is_some() { Next::Watch } else { Next::Pop };
            source.fault = silence.or(source.fault.take());
        });
        self.changed.notify_one();
    }

    /// Wakes another receive if a broker needs one. Each receive calls this when it ends.
    pub(crate) fn pass_on(&self) {
        if lock(&self.all).iter().any(|source| source.next != Next::Wait) {
            self.changed.notify_one();
        }
    }

    /// A failure, if all brokers fail.
    pub(crate) fn common_fault(&self) -> Option<Fault> {
        let all = lock(&self.all);
        if all.iter().all(|source| source.fault.is_some()) { all.first()?.fault.clone() } else { None }
    }
}

#[derive(Default)]
pub(crate) struct Watches(Mutex<HashMap<String, Arc<Sources>>>);

impl Watches {
    pub(crate) fn of(&self, group: &str, topic: &str) -> Arc<Sources> {
        lock(&self.0).entry([group, topic].join(" ")).or_default().clone()
    }

    /// Drops the entries that neither a receive nor a watch uses.
    pub(crate) fn sweep(&self) {
        lock(&self.0).retain(|_, sources| Arc::strong_count(sources) > 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn of_two_masters() -> Sources {
        let sources = Sources::default();
        sources.set_masters(&["a", "b"], |_| Next::Pop);
        sources
    }

    #[test]
    fn a_broker_has_one_watch_and_is_popped_only_after_a_response() {
        let sources = of_two_masters();
        for (silence, next) in [(Some(Fault::internal("silent")), Next::Watch), (None, Next::Pop)] {
            assert_eq!([sources.begin_watch("a"), sources.begin_watch("a")], [true, false]);
            assert_eq!([sources.next("a"), sources.next("b")], [Next::Wait, Next::Pop]);
            sources.end_watch("a", silence);
            assert_eq!(sources.next("a"), next);
        }
    }

    #[test]
    fn a_receive_that_ends_wakes_another_only_if_a_broker_is_not_watched() {
        let sources = of_two_masters();
        for (address, wakes) in [("a", true), ("b", false)] {
            sources.begin_watch(address);
            sources.pass_on();
            assert_eq!(sources.changed.notified().now_or_never().is_some(), wakes);
        }
    }

    #[test]
    fn a_fault_is_reported_only_while_all_masters_fail() {
        let sources = of_two_masters();
        sources.record_pop("a", Some(Fault::internal("down")));
        assert!(sources.common_fault().is_none());
        sources.set_masters(&["a"], |_| Next::Pop);
        assert!(sources.common_fault().is_some());
        sources.record_pop("a", None);
        assert!(sources.common_fault().is_none());
    }
}
