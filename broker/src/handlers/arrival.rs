//! Removes from an arriving message what earlier brokers wrote on it, by the table in [`prop`]. A consumer may send a
//! received message again, and that send must do only what its sender asks for.
//!
//! Each property has an [`Owner`]. Those of `Owner::Broker` are always removed. Those of `Owner::Delivery` describe one
//! delivery, and stay only if the send *passes on* the message, as a retry does. `send/properties.rs` calls this only
//! for a message with a property for which [`shows_earlier_broker`] holds.
use crate::delivery::escape;
use uringmq_broker_rules::timer::request::TimerProperties;
use uringmq_broker_shard::Shard;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::prop::{self, Owner};
use uringmq_proto::{message, names};

/// The producer group of Apache's escape bridge, for a message that has no `PGROUP`.
const BRIDGE_GROUP_PREFIX: &str = "InnerProducerGroup_";
/// A remoting consumer adds one of these to each message that it pulls or pops.
const OF_CONSUMERS: [&str; 2] = ["MAX_OFFSET", prop::POP_CK];
const DELAYS: [&str; 4] = [prop::DELAY, prop::TIMER_DELAY_SEC, prop::TIMER_DELAY_MS, prop::TIMER_DELIVER_MS];

/// The sender and destination of a message, and the clock by which its delays are compared.
pub(super) struct Arrival<'a> {
    topic: &'a str,
    producer_group: &'a str,
    now_ms: i64,
    delay_levels_ms: &'a [u64],
}

/// Whether [`Arrival::cleaned`] may change a message that has this property.
pub(super) fn shows_earlier_broker(name: &str) -> bool {
    matches!(prop::owner(name), Owner::Broker | Owner::Delivery) || OF_CONSUMERS.contains(&name)
}

impl<'a> Arrival<'a> {
    pub(crate) fn of(shard: &'a Shard, header: &SendMessage<'a>) -> Self {
        Arrival {
            topic: header.topic,
            producer_group: header.producer_group,
            now_ms: shard.cached_now_ms(),
            delay_levels_ms: shard.appends.delay_levels_ms(),
        }
    }

    /// Returns the properties to store, given those that were `sent`.
    pub(crate) fn cleaned(&self, sent: &str) -> String {
        if self.is_passed_on(sent) {
            return message::with_only(sent, |name| prop::owner(name) != Owner::Broker);
        }
        let has_waited = message::property(sent, prop::REAL_TOPIC).is_some();
        let only_delay = if has_waited { self.longest_delay(sent) } else { None };
        let is_finished_transaction = self.is_finished_transaction(sent);
        message::with_only(sent, |name| match prop::owner(name) {
            Owner::Broker | Owner::Delivery => false,
            _ if name == prop::TRAN_MSG => !is_finished_transaction,
            _ if DELAYS.contains(&name) => only_delay.is_none_or(|only| only == name),
            _ => true,
        })
    }

    /// Whether this send only moves a message that is due, as a consumer's retry and Apache's escape bridge do. The
    /// bridge sends in the name of the message's own producer group, if it has one.
    fn is_passed_on(&self, sent: &str) -> bool {
        self.topic.starts_with(names::RETRY_PREFIX)
            || self.topic.starts_with(names::DLQ_PREFIX)
            || self.producer_group.starts_with(BRIDGE_GROUP_PREFIX)
            || (self.is_of_sender(sent) && !was_received(sent))
    }

    fn is_of_sender(&self, sent: &str) -> bool {
        message::property(sent, prop::PGROUP) == Some(self.producer_group)
    }

    /// Whether `TRAN_MSG` is left from another producer's transaction. A client that begins one sets `PGROUP` too.
    fn is_finished_transaction(&self, sent: &str) -> bool {
        was_received(sent) && !self.is_of_sender(sent) && self.producer_group != escape::PRODUCER
    }

    /// A message that has waited keeps its delay, and its consumer may add one of another kind. Nothing shows which is
    /// the new one, so the longest holds: a message is never early. Returns `None` if there is none, or an invalid one.
    fn longest_delay(&self, sent: &str) -> Option<&'static str> {
        let mut longest = None;
        for name in DELAYS {
            let Some(value) = message::property(sent, name) else { continue };
            longest = longest.max(Some((self.due_ms(name, value)?, name)));
        }
        longest.map(|(_, name)| name)
    }

    fn due_ms(&self, name: &str, value: &str) -> Option<i64> {
        if name != prop::DELAY {
            let mut timer = TimerProperties::default();
            timer.take(name, value);
            return timer.time(self.now_ms);
        }
        let level = value.trim().parse::<i32>().ok()?.max(0) as usize;
        // Levels count from 1, and one beyond the table means the last.
        let delay_ms = self.delay_levels_ms.iter().take(level).next_back().copied().unwrap_or(0);
        Some(self.now_ms.saturating_add_unsigned(delay_ms))
    }
}

fn was_received(sent: &str) -> bool {
    OF_CONSUMERS.into_iter().any(|name| message::property(sent, name).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cleaned(topic: &str, producer_group: &str, sent: &str) -> String {
        let arrival = Arrival { topic, producer_group, now_ms: 100_000, delay_levels_ms: &[1000, 10_000] };
        let kept = arrival.cleaned(&sent.replace('=', "\u{1}").replace(' ', "\u{2}"));
        kept.replace('\u{1}', "=").replace('\u{2}', " ").trim().to_owned()
    }

    #[test]
    fn only_a_message_that_is_passed_on_keeps_the_properties_of_its_delivery() {
        let sent = "TAGS=a RETRY_TOPIC=U TIMER_OUT_MS=5 CLUSTER=c mine=1";
        assert_eq!(cleaned("T", "p", sent), "TAGS=a mine=1");
        for (topic, group) in [("%RETRY%g", "p"), ("%DLQ%g", "p"), ("T", "InnerProducerGroup_b_1")] {
            assert_eq!(cleaned(topic, group, sent), "TAGS=a RETRY_TOPIC=U TIMER_OUT_MS=5 mine=1", "{topic} {group}");
        }
        assert_eq!(cleaned("T", "p", "PGROUP=p TIMER_OUT_MS=5"), "PGROUP=p TIMER_OUT_MS=5");
        assert_eq!(cleaned("T", "p", "PGROUP=p TIMER_OUT_MS=5 MAX_OFFSET=9"), "PGROUP=p MAX_OFFSET=9");
    }

    #[test]
    fn a_received_message_is_transactional_only_for_its_sender() {
        let received = "TRAN_MSG=true PGROUP=p MAX_OFFSET=9";
        assert_eq!(cleaned("T", "other", received), "PGROUP=p MAX_OFFSET=9");
        assert_eq!(cleaned("T", "p", received), received);
        assert_eq!(cleaned("T", escape::PRODUCER, received), received);
        assert_eq!(cleaned("T", "other", "TRAN_MSG=true PGROUP=p"), "TRAN_MSG=true PGROUP=p");
    }

    #[test]
    fn the_longest_delay_of_a_message_that_has_waited_holds() {
        for (delays, kept) in [
            ("DELAY=2 TIMER_DELAY_SEC=1800", "TIMER_DELAY_SEC=1800"),
            ("DELAY=9 TIMER_DELAY_SEC=5", "DELAY=9"),
            ("DELAY=0 TIMER_DELAY_MS=5", "TIMER_DELAY_MS=5"),
            ("TIMER_DELAY_SEC=5 TIMER_DELIVER_MS=200000", "TIMER_DELIVER_MS=200000"),
            ("TIMER_DELAY_SEC=x TIMER_DELAY_MS=5", "TIMER_DELAY_SEC=x TIMER_DELAY_MS=5"),
        ] {
            assert_eq!(cleaned("T", "p", &format!("REAL_TOPIC=T {delays}")), kept);
            assert_eq!(cleaned("T", "p", delays), delays);
        }
    }
}
