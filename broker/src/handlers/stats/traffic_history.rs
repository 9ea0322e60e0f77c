//! Collects the traffic of all shards on shard 0: the totals, the counts of the last minute, hour and day by topic and
//! group, and the recent send latencies.
use super::by_topic::ByTopic;
use super::lag_history::LagHistory;
use super::samples::{Sample, Samples};
use crate::handlers::Services;
use hashbrown::DefaultHashBuilder;
use hdrhistogram::Histogram;
use indexmap::IndexMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::measures::SERIES_MAX;
use uringmq_broker_shard::traffic::{Count, Counted, Counters, Distributions, Series, Totals, empty_histogram};
use uringmq_monitor::report::Traffic;
use uringmq_proto::names;
use uringmq_store::io::turn::AsyncLock;

/// The duration of the shortest bucket. Time is measured in ticks since startup.
const TICK: Duration = Duration::from_secs(10);

/// A sliding time window of equal buckets. The newest bucket is still being filled.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    /// Its place in [`SeriesHistory::buckets`].
    index: usize,
    bucket_ticks: u32,
    buckets: u32,
}

pub(crate) const MINUTE: Window = Window { index: 0, bucket_ticks: 1, buckets: 6 };
pub(crate) const HOUR: Window = Window { index: 1, bucket_ticks: 12, buckets: 30 };
pub(crate) const DAY: Window = Window { index: 2, bucket_ticks: 360, buckets: 24 };
/// The last hour for a chart, which must show a pause of a minute.
const FINE_HOUR: Window = Window { index: 3, bucket_ticks: 1, buckets: 360 };
/// A series that is added to this many others has no [`FINE_HOUR`]. That bounds those windows to 32 MiB.
const FINE_SERIES_MAX: usize = 2048;

impl Window {
    fn first_tick(self, now: u32) -> u32 {
        (now / self.bucket_ticks).saturating_sub(self.buckets - 1) * self.bucket_ticks
    }
}

fn tick_of(uptime: Duration) -> u32 {
    (uptime.as_secs() / TICK.as_secs()) as u32
}

/// The history of one traffic series. Only buckets with traffic are stored, so an idle series needs no updates.
#[derive(Default)]
struct SeriesHistory {
    /// The tick of its first traffic.
    since: u32,
    total: Count,
    /// The buckets of each window, as `(start time in ticks, traffic)` pairs.
    buckets: [VecDeque<(u32, Count)>; 4],
    lacks_fine_hour: bool,
}

impl SeriesHistory {
    fn charted_hour(&self) -> Window {
        if self.lacks_fine_hour { HOUR } else { FINE_HOUR }
    }

    fn add(&mut self, tick: u32, count: Count) {
        self.total += count;
        let windows: &[Window] =
            if self.lacks_fine_hour { &[MINUTE, HOUR, DAY] } else { &[MINUTE, HOUR, DAY, FINE_HOUR] };
        for window in windows {
            let buckets = &mut self.buckets[window.index];
            let start = tick - tick % window.bucket_ticks;
            buckets.drain(..buckets.partition_point(|bucket| bucket.0 < window.first_tick(tick)));
            match buckets.back_mut().filter(|bucket| bucket.0 == start) {
                Some(bucket) => bucket.1 += count,
                None => buckets.push_back((start, count)),
            }
        }
    }

    /// Returns the window's sum and the seconds that it covers. The duration is at least one tick, so that a first
    /// message does not show as a spike.
    fn within(&self, window: Window, uptime: Duration) -> (Count, f64) {
        let first = window.first_tick(tick_of(uptime));
        let mut sum = Count::default();
        self.buckets[window.index].iter().filter(|bucket| bucket.0 >= first).for_each(|bucket| sum += bucket.1);
        (sum, uptime.saturating_sub(TICK * first.max(self.since)).max(TICK).as_secs_f64())
    }

    fn traffic(&self, uptime: Duration) -> Traffic {
        let (minute, seconds) = self.within(MINUTE, uptime);
        let (day, _) = self.within(DAY, uptime);
        let rate = minute.messages as f64 / seconds;
        Traffic { messages: self.total.messages, bytes: self.total.bytes, rate, day: day.messages }
    }

    /// Returns `(ms since the bucket began, messages per second)` for each bucket of `window`, oldest first.
    fn steps(&self, window: Window, uptime: Duration) -> impl Iterator<Item = (i64, f64)> {
        (window.first_tick(tick_of(uptime))..=tick_of(uptime)).step_by(window.bucket_ticks as usize).map(move |start| {
            let buckets = &self.buckets[window.index];
            let found = buckets.binary_search_by_key(&start, |bucket| bucket.0);
            let messages = found.map_or(0, |index| buckets[index].1.messages);
            let ago = uptime - TICK * start;
            (ago.as_millis() as i64, messages as f64 / ago.clamp(TICK, TICK * window.bucket_ticks).as_secs_f64())
        })
    }
}

pub(crate) struct TrafficHistory {
    started: Instant,
    /// The broker's uptime when the shards' counters were last collected. All statistics refer to that moment.
    as_of: Cell<Duration>,
    latest: Cell<Sample>,
    pub samples: RefCell<Samples>,
    series: RefCell<IndexMap<Series, SeriesHistory, DefaultHashBuilder>>,
    /// The distributions of latencies and read sources since startup.
    pub distributions: RefCell<Distributions>,
    pub by_topic: ByTopic,
    pub lags: LagHistory,
    /// A send latency histogram for each tick of the last minute.
    send_times: RefCell<VecDeque<(u32, Histogram<u64>)>>,
    /// The highest send latency since startup.
    pub longest_send: Cell<Duration>,
    pub longest_read: Cell<Duration>,
    has_warned: Cell<bool>,
    /// The value of `Shard::deleted_names` when obsolete series were last removed.
    deleted_names: Cell<u64>,
    /// An async lock, held during a collection.
    collecting: AsyncLock,
    /// An async lock, held while a report is built, so that only one copy of the tables is in memory.
    pub surveying: AsyncLock,
}

impl Default for TrafficHistory {
    fn default() -> Self {
        TrafficHistory {
            started: Instant::now(),
            as_of: Cell::default(),
            latest: Cell::default(),
            samples: RefCell::default(),
            series: RefCell::default(),
            distributions: RefCell::default(),
            by_topic: ByTopic::default(),
            lags: LagHistory::default(),
            send_times: RefCell::default(),
            longest_send: Cell::default(),
            longest_read: Cell::default(),
            has_warned: Cell::default(),
            deleted_names: Cell::default(),
            collecting: AsyncLock::default(),
            surveying: AsyncLock::default(),
        }
    }
}

impl TrafficHistory {
    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn until_next_tick(&self) -> Duration {
        let uptime = self.started.elapsed();
        TICK * (tick_of(uptime) + 1) - uptime
    }

    /// Returns a series' counts in `window` and the seconds that they cover. `None` for an unknown series.
    pub(crate) fn within(&self, series: &Series, window: Window) -> Option<(Count, f64)> {
        Some(self.series.borrow().get(series)?.within(window, self.as_of.get()))
    }

    pub(crate) fn series_count(&self) -> usize {
        self.series.borrow().len()
    }

    pub(crate) fn traffic(&self, series: &Series) -> Traffic {
        self.series.borrow().get(series).map(|past| past.traffic(self.as_of.get())).unwrap_or_default()
    }

    /// Yields all series. It holds no borrow, so the caller may wait between two of them.
    pub(crate) fn each_series(&self) -> impl Iterator<Item = Series> {
        (0..).map_while(|index| self.series.borrow().get_index(index).map(|(series, _)| series.clone()))
    }

    /// Returns `(bucket start in ms, messages per second)` points for the last minute, hour and day. The last bucket of
    /// each is unfinished, and its rate is too low until it has lasted a tick.
    pub(crate) fn chart(&self, series: &Series, now_ms: i64) -> Vec<Vec<(i64, f64)>> {
        let all = self.series.borrow();
        let idle = SeriesHistory::default();
        let past = all.get(series).unwrap_or(&idle);
        let steps = |window| past.steps(window, self.as_of.get());
        [MINUTE, past.charted_hour(), DAY]
            .map(|window| steps(window).map(|(ago_ms, rate)| (now_ms - ago_ms, rate)).collect())
            .into()
    }

    /// The last minute's send latencies, in microseconds.
    pub(crate) fn send_times(&self) -> Histogram<u64> {
        let mut sum = empty_histogram();
        self.send_times.borrow().iter().for_each(|(_, times)| sum += times);
        sum
    }

    /// The broker's traffic totals, as of the last call of `collect`.
    pub(crate) fn totals(&self) -> Totals {
        self.latest.get().totals
    }

    /// Collects the shards' counters and records the totals as a sample. Called once per tick.
    pub(crate) async fn sample(&self, shard: &Rc<Shard>) {
        self.collect(shard).await;
        self.samples.borrow_mut().push(self.latest.get(), shard.skew_ms());
    }

    /// Merges the traffic that all shards have counted since the last call.
    pub(crate) async fn collect(&self, shard: &Rc<Shard>) {
        let _turn = self.collecting.take().await;
        // The traffic counts for the tick of the previous collection, in which its period began.
        let tick = tick_of(self.as_of.get());
        let uptime = self.started.elapsed();
        let taken = shard.run_on_all(|each| async move { each.take_traffic() }).await;
        self.add_totals(tick, shard.steady_ms(), &taken);
        for (_, counted) in taken {
            self.add_times(tick, &counted);
            self.by_topic.add(shard, counted.measures).await;
            for (nth, (series, count)) in counted.series.into_iter().enumerate() {
                if is_kept(shard, &series) {
                    self.add(tick, series, count);
                }
                yield_periodically(nth, STATISTICS_ROWS).await;
            }
        }
        self.as_of.set(uptime);
        let now = tick_of(uptime);
        self.send_times.borrow_mut().retain(|(tick, _)| *tick >= MINUTE.first_tick(now));
        let has_deletions = self.deleted_names.replace(shard.deleted_names.get()) != shard.deleted_names.get();
        let is_new_hour = now / DAY.bucket_ticks != tick / DAY.bucket_ticks;
        if has_deletions || is_new_hour {
            self.forget_obsolete(shard, now).await;
            self.by_topic.forget_deleted(shard).await;
        }
    }

    /// Removes the series of deleted topics and groups, and those without traffic for a day.
    async fn forget_obsolete(&self, shard: &Shard, now: u32) {
        let is_recent =
            |past: &SeriesHistory| past.buckets[DAY.index].back().is_some_and(|last| last.0 >= DAY.first_tick(now));
        let count = self.series.borrow().len();
        for index in (0..count).rev() {
            yield_periodically(index, STATISTICS_ROWS).await;
            let mut all = self.series.borrow_mut();
            let stays =
                |(series, past): (&Series, _)| series.topic().is_none() || (is_recent(past) && is_kept(shard, series));
            if !all.get_index(index).is_some_and(stays) {
                all.swap_remove_index(index);
            }
        }
    }

    fn add_totals(&self, tick: u32, at_ms: i64, taken: &[(Counters, Counted)]) {
        let mut totals = Totals::default();
        let mut requests = 0;
        let mut delivered = Count::default();
        for (counters, counted) in taken {
            totals.include(counters);
            requests += counted.send_times.as_ref().map_or(0, Histogram::len);
            delivered += counted.delivered;
        }
        // The totals can shrink during shutdown, when some shards no longer respond.
        let before = self.latest.replace(Sample { at_ms, totals }).totals;
        let messages = totals.put_messages.saturating_sub(before.put_messages);
        let bytes = totals.put_bytes.saturating_sub(before.put_bytes);
        self.add(tick, Series::Sent, Count { requests, messages, bytes });
        self.add(tick, Series::Delivered, delivered);
    }

    fn add_times(&self, tick: u32, counted: &Counted) {
        self.distributions.borrow_mut().add(&counted.distributions);
        self.longest_read.set(self.longest_read.get().max(counted.longest_read));
        let Some(times) = &counted.send_times else { return };
        self.longest_send.set(self.longest_send.get().max(Duration::from_micros(times.max())));
        let mut recent = self.send_times.borrow_mut();
        match recent.back_mut().filter(|last| last.0 == tick) {
            Some(last) => last.1 += times,
            None => recent.push_back((tick, times.clone())),
        }
    }

    fn add(&self, tick: u32, series: Series, count: Count) {
        let mut all = self.series.borrow_mut();
        if all.len() < SERIES_MAX || all.contains_key(&series) {
            let lacks_fine_hour = all.len() >= FINE_SERIES_MAX;
            all.entry(series)
                .or_insert_with(|| SeriesHistory { since: tick, lacks_fine_hour, ..SeriesHistory::default() })
                .add(tick, count);
        } else if !self.has_warned.replace(true) {
            warn!("statistics limit of {SERIES_MAX} topics and subscriptions reached; further ones show no rates");
        }
    }
}

/// Whether history is kept for `series`. Its topic and its group must exist. Light queues are excluded, because millions
/// of them would crowd out the topics.
fn is_kept(shard: &Shard, series: &Series) -> bool {
    if let Series::Get(_, group) | Series::SendBack(_, group) = series
        && shard.groups.borrow().get(group).is_none()
    {
        return false;
    }
    series
        .topic()
        .is_none_or(|id| shard.topics.borrow().by_id(id).is_some_and(|topic| !names::is_light_queue(&topic.name)))
}

/// Collects the traffic of all shards and returns its totals. Callable on any shard.
pub(crate) async fn totals(services: &Services) -> Totals {
    let collected = services.shards.run_on(0, |services| async move {
        let history = &services.admin.history;
        history.collect(&services.shard).await;
        history.totals()
    });
    collected.await.unwrap_or_default()
}

/// Returns messages per second over the minute before the last collection. Callable on any shard.
pub(crate) async fn rate(services: &Services, series: Series) -> f64 {
    let rate = services.shards.run_on(0, |services| async move { services.admin.history.traffic(&series).rate });
    rate.await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(past: &SeriesHistory, uptime_s: u64) -> [(u64, f64); 3] {
        let within = |window| past.within(window, Duration::from_secs(uptime_s));
        [MINUTE, HOUR, DAY].map(within).map(|(sum, seconds)| (sum.messages, sum.messages as f64 / seconds))
    }

    #[test]
    fn a_steady_load_has_its_rate_in_every_window_and_then_ages_out() {
        let mut past = SeriesHistory { since: 100, ..SeriesHistory::default() };
        (100..103).for_each(|tick| past.add(tick, Count::of(90, 0)));
        assert_eq!(rates(&past, 1030), [(270, 9.0); 3]);
        let steps = Vec::from_iter(past.steps(MINUTE, Duration::from_secs(1029)));
        assert_eq!(steps[2..], [(39_000, 0.0), (29_000, 9.0), (19_000, 9.0), (9_000, 9.0)]);
        (103..20_000).for_each(|tick| past.add(tick, Count::of(90, 0)));
        assert_eq!(rates(&past, 200_000), [(450, 9.0), (32_040, 9.0), (763_200, 9.0)]);
        assert_eq!(past.buckets.each_ref().map(VecDeque::len), [6, 30, 24, 360]);
        let sums = |later_s: u64| rates(&past, 200_000 + later_s).map(|(sum, _)| sum > 0);
        assert_eq!([60, 3600, 86_400].map(sums), [[false, true, true], [false, false, true], [false; 3]]);
    }

    #[test]
    fn a_pause_of_a_minute_shows_in_the_chart_of_the_hour() {
        let mut past = SeriesHistory::default();
        (3..18).for_each(|tick| past.add(tick, Count::of(1000, 0)));
        (24..30).for_each(|tick| past.add(tick, Count::of(400, 0)));
        let rates = Vec::from_iter(past.steps(past.charted_hour(), Duration::from_secs(3000)).map(|step| step.1));
        assert_eq!(rates[..31], [&[0.0; 3][..], &[100.0; 15], &[0.0; 6], &[40.0; 6], &[0.0]].concat());
    }

    #[test]
    fn a_first_message_is_spread_over_a_tick() {
        let mut past = SeriesHistory { since: 5, ..SeriesHistory::default() };
        past.add(5, Count::of(1, 0));
        assert_eq!(rates(&past, 50), [(1, 0.1); 3]);
    }
}
