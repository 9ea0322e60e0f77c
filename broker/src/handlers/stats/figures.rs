//! The totals of all shards, and the samples from which the rates of the runtime info are computed.
use super::expiring::{self, Risks};
use super::history::History;
use crate::shard::Shard;
use crate::shard::components::{Component, Slot};
use chrono::{Local, TimeZone};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use uringmq_proto::body::topic::DataVersion;

/// Sums of all shards' counters at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub put_messages: u64,
    pub put_bytes: u64,
    pub put_failed: u64,
    pub get_messages: u64,
    pub get_bytes: u64,
    pub get_missed: u64,
    pub bits_excluded: u64,
}

/// Adds up the counters of all shards.
pub async fn totals(shard: &Rc<Shard>) -> Totals {
    let each = shard.run_on_all(|s| async move {
        let c = &s.counters;
        Totals {
            put_messages: c.put_messages.get(),
            put_bytes: c.put_bytes.get(),
            put_failed: c.put_failed.get(),
            get_messages: c.get_messages.get(),
            get_bytes: c.get_bytes.get(),
            get_missed: c.get_missed.get(),
            bits_excluded: c.bits_excluded.get(),
        }
    });
    each.await.into_iter().fold(Totals::default(), |a, b| Totals {
        put_messages: a.put_messages + b.put_messages,
        put_bytes: a.put_bytes + b.put_bytes,
        put_failed: a.put_failed + b.put_failed,
        get_messages: a.get_messages + b.get_messages,
        get_bytes: a.get_bytes + b.get_bytes,
        get_missed: a.get_missed + b.get_missed,
        bits_excluded: a.bits_excluded + b.bits_excluded,
    })
}

/// One reading of the counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sample {
    at_ms: i64,
    totals: Totals,
}

/// Readings at equal distances, the newest last; one more than the span has steps.
struct Ring {
    every_ms: i64,
    steps: usize,
    samples: VecDeque<Sample>,
}

impl Ring {
    fn new(every_ms: i64, steps: usize) -> Self {
        Ring { every_ms, steps, samples: VecDeque::new() }
    }

    fn push(&mut self, sample: Sample) {
        let due = self.samples.back().is_none_or(|last| {
            // The sampler's pauses are not exact. A clock set back begins anew.
            sample.at_ms >= last.at_ms + self.every_ms - SAMPLE_MS as i64 / 2 || sample.at_ms < last.at_ms
        });
        if due {
            self.samples.push_back(sample);
            while self.samples.len() > self.steps + 1 {
                self.samples.pop_front();
            }
        }
    }

    /// What was counted over the last `steps` (fewer while the process is young), and over how many ms.
    fn span(&self, steps: usize, count: impl Fn(&Totals) -> u64) -> (u64, i64) {
        let Some(last) = self.samples.back() else { return (0, 0) };
        let first = self.samples.get(self.samples.len().saturating_sub(steps + 1)).unwrap_or(last);
        (count(&last.totals).saturating_sub(count(&first.totals)), last.at_ms - first.at_ms)
    }

    /// Counted per second over the last `steps`; `None` until there are so many readings.
    fn rate(&self, steps: usize, count: impl Fn(&Totals) -> u64) -> Option<f64> {
        if self.samples.len() <= steps {
            return None;
        }
        let (counted, ms) = self.span(steps, count);
        Some(if ms > 0 { counted as f64 * 1000.0 / ms as f64 } else { 0.0 })
    }
}

/// Pause between two readings of the counters.
const SAMPLE_MS: u64 = 10_000;

/// What shard 0 keeps for operators beside the counters.
pub struct Figures {
    /// For 10 s, 60 s and 600 s.
    seconds: RefCell<Ring>,
    /// Number of the local day, and the totals at its beginning and at that of the day before.
    day: Cell<(i64, Totals, Totals)>,
    pub started_ms: Cell<i64>,
    /// Of the broker's configuration: raised by each code 25.
    pub config_version: Cell<DataVersion>,
    /// A code 25 is being written.
    pub config_saving: Cell<bool>,
    /// As of the last check.
    pub(super) expiring: RefCell<Risks>,
}

impl Component for Figures {
    const SLOT: Slot = Slot::Figures;
}

impl Default for Figures {
    fn default() -> Self {
        Figures {
            seconds: RefCell::new(Ring::new(SAMPLE_MS as i64, 60)),
            day: Cell::default(),
            started_ms: Cell::new(0),
            config_version: Cell::default(),
            config_saving: Cell::new(false),
            expiring: RefCell::default(),
        }
    }
}

impl Figures {
    fn take(&self, at_ms: i64, day: i64, totals: Totals) {
        self.seconds.borrow_mut().push(Sample { at_ms, totals });
        let (known, today, _) = self.day.get();
        if known != day {
            let first = self.started_ms.get() == 0 || known == 0;
            self.day.set(if first { (day, Totals::default(), Totals::default()) } else { (day, totals, today) });
        }
    }

    /// Totals when this day began and when the last one did, as far as the process was up.
    pub fn mornings(&self) -> (Totals, Totals) {
        let (_, today, yesterday) = self.day.get();
        (today, yesterday)
    }

    /// `10s 60s 600s` rates as Java writes them: a window without enough readings is an empty piece.
    pub fn rates(&self, count: impl Fn(&Totals) -> u64 + Copy) -> String {
        let ring = self.seconds.borrow();
        let piece = |steps| ring.rate(steps, count).map(|rate| format!("{rate:?}")).unwrap_or_default();
        [piece(1), piece(6), piece(60)].join(" ")
    }
}

/// Reads the counters every 10 s until the doors close, and starts a master's check for expiring messages; on shard 0.
pub async fn sample(shard: Rc<Shard>) {
    if !shard.follows() {
        glommio::spawn_local(expiring::watch(shard.clone())).detach();
    }
    while !shard.doors.is_closed() {
        let totals = totals(&shard).await;
        let now_ms = shard.now_ms();
        shard.get::<Figures>().take(now_ms, local_day(now_ms), totals);
        if shard.get::<Figures>().started_ms.get() == 0 {
            shard.get::<Figures>().started_ms.set(now_ms);
        }
        let history = shard.get::<History>();
        history.collect(&shard).await;
        shard.sleep(history.until_next_tick()).await;
    }
}

/// Number of the local day.
fn local_day(now_ms: i64) -> i64 {
    Local
        .timestamp_millis_opt(now_ms)
        .single()
        .map_or(0, |now| now.naive_local().and_utc().timestamp().div_euclid(86_400))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_empty_until_there_are_enough_readings() {
        let figures = Figures::default();
        let totals = |n: u64| Totals { put_messages: n * 1000, ..Totals::default() };
        figures.take(0, 1, totals(0));
        assert_eq!(figures.rates(|t| t.put_messages), "  ");
        figures.take(10_000, 1, totals(1));
        assert_eq!(figures.rates(|t| t.put_messages), "100.0  ");
        for n in 2..=60 {
            figures.take(n * 10_000, 1, totals(n as u64));
        }
        assert_eq!(figures.rates(|t| t.put_messages), "100.0 100.0 100.0");
        assert_eq!(figures.rates(|t| t.get_messages), "0.0 0.0 0.0");
    }

    #[test]
    fn mornings_move_with_the_day() {
        let figures = Figures::default();
        figures.started_ms.set(1);
        let totals = |n| Totals { put_messages: n, ..Totals::default() };
        figures.take(1, 10, totals(5));
        assert_eq!(figures.mornings(), (Totals::default(), Totals::default()));
        figures.take(2, 11, totals(50));
        figures.take(3, 11, totals(60));
        assert_eq!(figures.mornings(), (totals(50), Totals::default()));
        figures.take(4, 12, totals(70));
        assert_eq!(figures.mornings(), (totals(70), totals(50)));
    }
}
