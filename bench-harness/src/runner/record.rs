//! Keeps the samples of one side, and converts those that count to the form in which results are saved.
use super::job::Job;
use super::metric::Metric;
use super::rounds::Rounds;
use super::sample::Sample;
use uringmq_bench_report::numbers::median_of;
use uringmq_bench_report::result::{LoadResult, ServerFacts, Side};

pub(crate) struct Record {
    pub name: String,
    pub server: ServerFacts,
    /// The server's warnings about keys that it does not know.
    pub unknown_keys: Vec<String>,
    /// In the order in which they were first measured.
    pub series: Vec<Series>,
    rounds: Rounds,
}

/// All samples of one job on one side.
pub(crate) struct Series {
    pub key: String,
    /// In the order of the rounds, the disturbed ones included.
    pub samples: Vec<Sample>,
    /// The job's result before any round.
    blank: LoadResult,
    rounds: Rounds,
}

impl Record {
    pub(crate) fn new(name: String, rounds: Rounds) -> Record {
        Record { name, server: ServerFacts::default(), unknown_keys: Vec::new(), series: Vec::new(), rounds }
    }

    pub(crate) fn add(&mut self, job: &Job, sample: Sample) {
        let blank = LoadResult {
            name: job.title.clone(),
            offered_per_s: job.load.offered_per_s(),
            is_on_load_curve: job.is_on_load_curve,
            ends_at_receipt: job.load.ends_at_receipt(),
            waits_for: sample.waits_for,
            ..LoadResult::default()
        };
        self.push(&job.key, blank, sample);
    }

    /// Adds a sample that is not a job's, such as the time of a start.
    pub(crate) fn add_titled(&mut self, key: &str, title: &str, sample: Sample) {
        self.push(key, LoadResult { name: title.to_owned(), ..LoadResult::default() }, sample);
    }

    fn push(&mut self, key: &str, blank: LoadResult, sample: Sample) {
        match self.series.iter_mut().find(|series| series.blank.name == blank.name) {
            Some(series) => series.samples.push(sample),
            None => self.series.push(Series { key: key.to_owned(), samples: vec![sample], blank, rounds: self.rounds }),
        }
    }

    pub(crate) fn titled(&self, title: &str) -> Option<&Series> {
        self.series.iter().find(|series| series.blank.name == title)
    }

    pub(crate) fn keyed(&self, key: &str) -> Option<&Series> {
        self.series.iter().find(|series| series.key == key)
    }

    /// Whether the jobs with this key must run in `attempt`, as a regular round or to repeat a disturbed one.
    pub(crate) fn is_due(&self, key: &str, attempt: u32) -> bool {
        let is_disturbed = |series: &Series| self.rounds.is_due(attempt, series.samples.iter().map(Sample::steal));
        self.rounds.is_due(attempt, []) || self.series.iter().filter(|series| series.key == key).any(is_disturbed)
    }

    pub(crate) fn to_side(&self) -> Side {
        let loads = self.series.iter().map(Series::to_result).collect();
        Side { name: self.name.clone(), server: self.server.clone(), is_yardstick: false, loads }
    }
}

impl Series {
    pub(crate) fn is_timed(&self) -> bool {
        self.samples[0].noise.is_some()
    }

    /// The quietest rounds. If a figure does not depend on timing, all count, so that no lost message is hidden.
    pub(crate) fn counted(&self) -> Vec<&Sample> {
        if self.is_timed() && self.samples.len() > self.rounds.wanted as usize {
            self.rounds.counted(&self.samples, Sample::steal)
        } else {
            self.samples.iter().collect()
        }
    }

    /// The counted values of a metric, in ascending order.
    pub(crate) fn values(&self, metric: Metric) -> Vec<f64> {
        let mut values = Vec::from_iter(self.counted().iter().filter_map(|sample| sample.get(metric)));
        values.sort_by(f64::total_cmp);
        values
    }

    pub(crate) fn median(&self, metric: Metric) -> Option<f64> {
        median_of(&self.values(metric))
    }

    pub(crate) fn paused_rounds(&self) -> usize {
        self.counted().iter().filter(|sample| sample.has_paused()).count()
    }

    /// The number of counted rounds whose steal time was within the limit.
    pub(crate) fn quiet_rounds(&self) -> usize {
        self.counted().iter().filter(|sample| self.rounds.is_quiet(sample.steal())).count()
    }

    pub(crate) fn to_result(&self) -> LoadResult {
        let mut result = LoadResult { paused_rounds: self.paused_rounds(), ..self.blank.clone() };
        let is_open = result.offered_per_s.is_some();
        for sample in self.counted() {
            result.failed += sample.failed;
            for (&metric, &value) in &sample.figures {
                // The rate of an open loop is given, and the latency of a closed one only mirrors its rate.
                let better = match metric {
                    Metric::MsgPerS if is_open => continue,
                    Metric::P50 | Metric::P99 | Metric::P999 if !is_open && !sample.curve.is_empty() => None,
                    _ => metric.better(),
                };
                result.record(metric.figure(), &metric.unit().replace("us", "µs"), better, value);
            }
            if !sample.curve.is_empty() {
                result.curves.push(sample.curve.clone());
                result.record_stages(&sample.stages);
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::super::rounds::Noise;
    use super::*;
    use uringmq_bench_report::result::{Better, DiskWait, P50, RATE, StageTime};

    /// Three rounds of a load, of which the first is disturbed.
    fn result_of(name: &str) -> LoadResult {
        let mut record = Record::new("a".to_owned(), Rounds { wanted: 2, steal_max: 3.0 });
        for (p50_ms, steal) in [(9.0, 50.0), (1.0, 0.0), (2.0, 0.0)] {
            let mut sample = Sample::of_figure(Metric::P50, p50_ms, Some(Noise::of_steal(steal)));
            sample.set(Metric::MsgPerS, 100.0);
            sample.curve = vec![(50.0, p50_ms)];
            sample.stages = vec![StageTime { key: "4-write".to_owned(), count: 1, p50_ms, p99_ms: 0.0 }];
            sample.waits_for = DiskWait::Write;
            record.add(&Job::example(name), sample);
        }
        record.to_side().loads.remove(0)
    }

    #[test]
    fn a_result_has_its_counted_rounds_with_their_stages_and_its_floor() {
        let load = result_of("open-10k");
        assert_eq!((load.offered_per_s, load.waits_for), (Some(10_000.0), DiskWait::Write));
        assert_eq!(load.figure(P50).unwrap().rounds, [1.0, 2.0]);
        assert_eq!(load.stages["4-write"].p50_ms, [1.0, 2.0]);
    }

    #[test]
    fn an_open_loop_is_judged_by_its_latency_and_a_closed_one_by_its_rate() {
        let judged = |load: LoadResult| [RATE, P50].map(|name| load.figure(name).and_then(|figure| figure.better));
        assert_eq!(judged(result_of("open-10k")), [None, Some(Better::Lower)]);
        assert_eq!(judged(result_of("closed")), [Some(Better::Higher), None]);
    }
}
