//! Reads the requested delivery time from a message's properties and decides how the message is stored. Used by sends
//! on any shard, by transaction commits and by recalls. A delay that overflows or exceeds `timerMaxDelaySec` is
//! rejected. Checked against Apache's broker 5.5.0.
//!
//! A producer gives a delay (`TIMER_DELAY_SEC`, `TIMER_DELAY_MS`) or a date (`TIMER_DELIVER_MS`). The broker adds
//! `TIMER_OUT_MS`, here `out_ms`: the start of the slot in which the timer is due. These are wall times, but the wheel
//! runs on steady time. So the record also states the *skew*, wall time minus steady time, unless that is 0.
use super::skew::slot_of;
use crate::config::{BrokerConfig, TIMER_PRECISION_MAX_MS};
use crate::refusal::Refusal;
use std::borrow::Cow;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, prop};

/// The timer properties of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerProperties<'a> {
    delay_sec: Option<&'a str>,
    delay_ms: Option<&'a str>,
    deliver_ms: Option<&'a str>,
    /// `TIMER_OUT_MS` is set: the message has already passed through the timer service and is being forwarded.
    timed: bool,
    /// `TIMER_DEL_UNIQKEY` is set: the message is a *recall*, which cancels the timer with that key.
    deletes: bool,
}

/// Whether a message is delivered immediately or waits as a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerDecision {
    /// Store the message directly in its real topic.
    Now,
    /// Store the message in the timer topic, with the slot time `out_ms` as its `TIMER_OUT_MS`.
    Waits { out_ms: i64 },
}

impl<'a> TimerProperties<'a> {
    pub fn of(properties: &'a str) -> Self {
        let mut requested = TimerProperties::default();
        message::properties(properties).for_each(|(name, value)| requested.take(name, value));
        requested
    }

    /// Records one property if it is a timer property. An empty value counts as absent.
    pub fn take(&mut self, name: &str, value: &'a str) {
        let value = (!value.is_empty()).then_some(value);
        match name {
            prop::TIMER_DELAY_SEC => self.delay_sec = value,
            prop::TIMER_DELAY_MS => self.delay_ms = value,
            prop::TIMER_DELIVER_MS => self.deliver_ms = value,
            prop::TIMER_OUT_MS => self.timed = value.is_some(),
            prop::TIMER_DEL_UNIQKEY => self.deletes = value.is_some(),
            _ => {}
        }
    }

    pub fn is_timer(&self) -> bool {
        !self.timed && self.has_time()
    }

    /// Whether the message has a delay or a delivery time, even one that has already been applied.
    pub fn has_time(&self) -> bool {
        self.delay_sec.is_some() || self.delay_ms.is_some() || self.deliver_ms.is_some()
    }

    /// The requested delivery time of a message stored at `stored_ms`. A huge negative delay yields a past time.
    ///
    /// Returns `None` if the value is missing or not a number, or if the time overflows.
    pub fn time(&self, stored_ms: i64) -> Option<i64> {
        let number = |text: &str| text.parse::<i64>().ok();
        match (self.delay_sec, self.delay_ms, self.deliver_ms) {
            (Some(text), ..) => {
                let sec = number(text)?;
                let ms = if sec < 0 { sec.saturating_mul(1000) } else { sec.checked_mul(1000)? };
                stored_ms.checked_add(ms)
            }
            (None, Some(text), _) => stored_ms.checked_add(number(text)?),
            (None, None, Some(text)) => number(text),
            (None, None, None) => None,
        }
    }

    pub fn is_recall(&self) -> bool {
        self.deletes
    }

    pub fn is_relative(&self) -> bool {
        self.delay_sec.is_some() || self.delay_ms.is_some()
    }

    /// The exact due time of a stored timer, whose slot begins at `out_ms`. It can lie past the slot's end, because the
    /// broker that stored the timer may have had wider slots.
    ///
    /// A `rolled` timer has been stored in the timer topic again. The store time from which its delay counts is then
    /// lost, so `TIMER_DELIVER_MS` is used. Falls back to the end of the slot, so that delivery is never early.
    pub fn due_ms(&self, out_ms: i64, stored_ms: i64, rolled: bool, precision_ms: i64) -> i64 {
        let (first, last) = (out_ms.saturating_add(1), out_ms.saturating_add(precision_ms));
        let asked = if rolled && self.is_relative() {
            self.deliver_ms.and_then(|text| text.parse().ok()).filter(|ms| (first..=last).contains(ms))
        } else {
            self.time(stored_ms)
        };
        asked.filter(|ms| *ms >= first).unwrap_or(last).min(out_ms.saturating_add(TIMER_PRECISION_MAX_MS))
    }

    /// Decides whether a message stored at `now_ms` is delivered immediately or waits as a timer.
    ///
    /// # Errors
    /// Fails if timers are disabled, the time is invalid or too far ahead, or a recall's time has passed.
    pub fn decide(&self, config: &BrokerConfig, now_ms: i64) -> Result<TimerDecision, Refusal> {
        if !self.is_timer() {
            return Ok(TimerDecision::Now);
        }
        if !config.timer_wheel {
            let remark = "accurate timer message is not enabled, timerWheelEnable is false";
            return Err(Refusal::new(code::SYSTEM_ERROR, remark));
        }
        self.decide_within(config.timer_max_delay_sec, config, now_ms)
    }

    /// Like [`TimerProperties::decide`], but ignores `timerWheelEnable` and `timerMaxDelaySec`. Used for transaction
    /// commits and POP acknowledgements, which must not fail because these settings changed after the send or pop was
    /// accepted.
    pub fn decide_without_limits(&self, config: &BrokerConfig, now_ms: i64) -> Result<TimerDecision, Refusal> {
        if self.is_timer() { self.decide_within(i32::MAX.into(), config, now_ms) } else { Ok(TimerDecision::Now) }
    }

    fn decide_within(&self, max_sec: i64, config: &BrokerConfig, now_ms: i64) -> Result<TimerDecision, Refusal> {
        let max_ms = max_sec.saturating_mul(1000);
        let illegal = || {
            let remark = format!(
                "timer message illegal, the delay time should not be bigger than the max delay {max_ms}ms; or if set del msg, the \
                 delay time should be bigger than the current time"
            );
            Refusal::new(code::MESSAGE_ILLEGAL, remark)
        };
        let deliver_ms = self.time(now_ms).ok_or_else(illegal)?;
        if deliver_ms <= now_ms {
            return if self.deletes { Err(illegal()) } else { Ok(TimerDecision::Now) };
        }
        if deliver_ms - now_ms > max_ms {
            return Err(illegal());
        }
        Ok(TimerDecision::Waits { out_ms: slot_of(deliver_ms, config.timer_precision_ms) })
    }
}

/// Returns the properties with the date of `__STARTDELIVERTIME` as their `TIMER_DELIVER_MS`. A received message that is
/// sent again can have both. The later one then holds, or one that is not a number, so that the send is refused.
pub fn with_start_time(sent: &str) -> Cow<'_, str> {
    let Some(start) = message::property(sent, prop::START_DELIVER_TIME) else { return sent.into() };
    let rank = |date: &str| date.parse::<i64>().unwrap_or(i64::MAX);
    let other = message::property(sent, prop::TIMER_DELIVER_MS).filter(|other| rank(other) > rank(start));
    let mut text = message::without(sent, &[prop::TIMER_DELIVER_MS]);
    message::push_property(&mut text, prop::TIMER_DELIVER_MS, other.unwrap_or(start));
    text.into()
}

/// Appends the properties that a message needs in the timer topic: its slot time and its real destination.
pub fn push_times(text: &mut String, out_ms: i64, topic: &str, queue: u32) {
    message::push_property(text, prop::TIMER_OUT_MS, &out_ms.to_string());
    message::push_property(text, prop::REAL_TOPIC, topic);
    message::push_property(text, prop::REAL_QID, &queue.to_string());
}

/// Whether `timerCongestNumEachSlot` limits the number of messages per slot.
pub fn has_limit(config: &BrokerConfig) -> bool {
    config.timer_congest_each_slot < i64::from(i32::MAX)
}

/// Whether a slot with `num` messages rejects another: never up to `limit`, and always from twice that. In between, the
/// probability of rejection falls as `num` grows, as in the Apache broker. `dice` is a random number in `0..1000`.
pub fn is_congested(num: i64, limit: i64, dice: i64) -> bool {
    num > limit
        && (num >= limit.saturating_mul(2) || dice as f64 > 1000.0 * (num - limit) as f64 / (limit as f64 + 0.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000_250;

    fn decide(pairs: &[(&str, &str)]) -> Result<TimerDecision, i32> {
        let mut text = String::new();
        for (name, value) in pairs {
            message::push_property(&mut text, name, value);
        }
        TimerProperties::of(&text).decide(&BrokerConfig::default(), NOW).map_err(|refusal| refusal.code)
    }

    /// An overflowing or excessive delay must fail with `MESSAGE_ILLEGAL` (13), and not wrap into the past. All other
    /// results match the Apache broker 5.5.0.
    #[test]
    fn odd_times_are_refused_or_past() {
        let waits = |out_ms| Ok(TimerDecision::Waits { out_ms });
        let second = NOW - 250;
        for (name, value, want) in [
            ("TIMER_DELAY_SEC", "2", waits(second + 2000)),
            ("TIMER_DELAY_SEC", "+3", waits(second + 3000)),
            ("TIMER_DELAY_SEC", "259200", waits(second + 259_200_000)),
            ("TIMER_DELAY_SEC", "259201", Err(13)),
            ("TIMER_DELAY_SEC", "9007199254740992", Err(13)),
            ("TIMER_DELAY_SEC", "9223372036854775807", Err(13)),
            ("TIMER_DELAY_SEC", "9223372036854775808", Err(13)),
            ("TIMER_DELAY_SEC", "-1", Ok(TimerDecision::Now)),
            ("TIMER_DELAY_SEC", "0", Ok(TimerDecision::Now)),
            ("TIMER_DELAY_SEC", "-9223372036854775808", Ok(TimerDecision::Now)),
            ("TIMER_DELAY_SEC", "1e3", Err(13)),
            ("TIMER_DELAY_SEC", " 5", Err(13)),
            ("TIMER_DELAY_SEC", "", Ok(TimerDecision::Now)),
            ("TIMER_DELAY_MS", "2500", waits(second + 2000)),
            ("TIMER_DELAY_MS", "750", waits(second)),
            ("TIMER_DELAY_MS", "751", waits(second + 1000)),
            ("TIMER_DELAY_MS", "259200000", waits(second + 259_200_000)),
            ("TIMER_DELAY_MS", "259200001", Err(13)),
            ("TIMER_DELAY_MS", "9223372036854775807", Err(13)),
            ("TIMER_DELIVER_MS", "1800000004000", waits(second + 3000)),
            ("TIMER_DELIVER_MS", "1800000004001", waits(second + 4000)),
            ("TIMER_DELIVER_MS", "1800000000250", Ok(TimerDecision::Now)),
            ("TIMER_DELIVER_MS", "1800000000251", waits(second)),
            ("TIMER_DELIVER_MS", "0", Ok(TimerDecision::Now)),
            ("TIMER_DELIVER_MS", "-9223372036854775808", Ok(TimerDecision::Now)),
            ("TIMER_DELIVER_MS", "9223372036854775807", Err(13)),
        ] {
            assert_eq!(decide(&[(name, value)]), want, "{name} = '{value}'");
        }
    }

    #[test]
    fn delay_sec_overrides_delay_ms_which_overrides_deliver_ms() {
        let three = [("TIMER_DELIVER_MS", "5"), ("TIMER_DELAY_MS", "100000"), ("TIMER_DELAY_SEC", "3")];
        let at = |out_ms| Ok(TimerDecision::Waits { out_ms });
        assert_eq!(decide(&three), at(NOW - 250 + 3000));
        assert_eq!(decide(&three[..2]), at(NOW - 250 + 100_000));
        assert_eq!(decide(&three[..1]), Ok(TimerDecision::Now));
        assert_eq!(decide(&[("TIMER_DELAY_SEC", "x"), ("TIMER_DELAY_MS", "5")]), Err(13));
        assert_eq!(
            decide(&[("TIMER_DELAY_SEC", "5"), ("TIMER_OUT_MS", "7")]),
            Ok(TimerDecision::Now),
            "it has its time already"
        );
        assert_eq!(decide(&[]), Ok(TimerDecision::Now));
        assert_eq!(decide(&[("TIMER_DEL_UNIQKEY", "k")]), Ok(TimerDecision::Now));
        assert_eq!(decide(&[("TIMER_DEL_UNIQKEY", "k"), ("TIMER_DELIVER_MS", "5")]), Err(13));
    }

    #[test]
    fn the_vendors_start_time_is_a_date_of_delivery() {
        for (sent, date) in [
            ("TAGS=a", None),
            ("__STARTDELIVERTIME=", None),
            ("__STARTDELIVERTIME=900", Some("900")),
            ("__STARTDELIVERTIME=900 TIMER_DELIVER_MS=80", Some("900")),
            ("TIMER_DELIVER_MS=1000 __STARTDELIVERTIME=900", Some("1000")),
            ("__STARTDELIVERTIME=soon TIMER_DELIVER_MS=80", Some("soon")),
            ("__STARTDELIVERTIME=900 TIMER_DELIVER_MS=soon", Some("soon")),
        ] {
            let encoded = sent.replace('=', "\u{1}").replace(' ', "\u{2}");
            let stored = with_start_time(&encoded);
            assert_eq!(message::property(&stored, prop::TIMER_DELIVER_MS), date, "{sent}");
            assert_eq!(with_start_time(&stored), stored, "{sent}");
        }
    }

    #[test]
    fn timers_are_refused_if_the_wheel_is_disabled() {
        let mut config = BrokerConfig::default();
        config.timer_wheel = false;
        let refused = TimerProperties::of("TIMER_DELAY_SEC\u{1}5\u{2}").decide(&config, NOW).unwrap_err();
        assert!(refused.to_string().starts_with("accurate timer message is not enabled"), "{refused}");
        assert_eq!(TimerProperties::of("").decide(&config, NOW).unwrap(), TimerDecision::Now);
    }

    #[test]
    fn the_due_time_is_exact_to_the_ms_and_never_early() {
        let due =
            |text: &str, out_ms, stored_ms, rolled| TimerProperties::of(text).due_ms(out_ms, stored_ms, rolled, 1000);
        let (sec, at) = ("TIMER_DELAY_SEC\u{1}5\u{2}", "TIMER_DELIVER_MS\u{1}9300\u{2}");
        assert_eq!(due(at, 9000, 77, false), 9300);
        assert_eq!(due(sec, 9000, 4250, false), 9250);
        assert_eq!(due(sec, 9000, 5250, false), 10_250, "it was stored a second after its time was set");
        assert_eq!(due("TIMER_DELIVER_MS\u{1}11967\u{2}", 9000, 77, false), 11_967, "stored with slots of 3 s");
        assert_eq!(due("TIMER_DELIVER_MS\u{1}99000\u{2}", 9000, 77, false), 69_000, "no slot is that wide");
        assert_eq!(due(sec, 9000, 1, false), 10_000, "the clock was set back before it was stored");
        assert_eq!(due(sec, 9000, 4250, true), 10_000, "rolled by Apache's broker: only the slot is known");
        assert_eq!(due(&format!("{sec}{at}"), 9000, 4250, true), 9300);
        assert_eq!(due("", 9000, 4250, false), 10_000);
    }

    #[test]
    fn congestion_refuses_some_then_all() {
        for (num, dice, want) in
            [(10, 999, false), (11, 0, false), (11, 999, true), (19, 999, true), (19, 850, false), (20, 0, true)]
        {
            assert_eq!(is_congested(num, 10, dice), want, "{num} {dice}");
        }
        assert!(is_congested(1, 0, 0));
    }
}
