//! The steps of a chart. Each has its own start and end, so a time that no step covers is known to be unknown.
use serde::Serialize;

/// The times of two responses differ a little even if they mean the same step.
pub(super) const TOLERANCE_MS: i64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Step {
    pub from_time: i64,
    pub to_time: i64,
    /// The mean of each line.
    pub values: [f64; 2],
}

/// Oldest first.
pub(crate) type Steps = Vec<Step>;

/// The discriminant is the place of the period's list in a broker's response.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Period {
    Minute,
    Hour,
    Day,
}

impl Period {
    pub(crate) const NAMES: &str = "minute, hour or day";

    pub(crate) fn named(name: &str) -> Option<Self> {
        let all = [("minute", Period::Minute), ("hour", Period::Hour), ("day", Period::Day)];
        all.into_iter().find_map(|(known, period)| (known == name).then_some(period))
    }

    pub(super) fn length_ms(self) -> i64 {
        [60_000, 3_600_000, 86_400_000][self as usize]
    }
}

/// Each of `starts` lasts until the next, and the last until `end_ms`.
fn until(starts: &[(i64, f64)], end_ms: i64, line: usize) -> Steps {
    let ends = starts.iter().skip(1).map(|(ms, _)| *ms).chain([end_ms]);
    let step = |(&(from_time, value), to_time)| {
        let mut values = [0.0; 2];
        values[line] = value;
        Step { from_time, to_time, values }
    };
    starts.iter().zip(ends).map(step).filter(|step| step.to_time > step.from_time).collect()
}

/// Takes a broker's lists of `(start, rate)`. The steps end where its shortest unfinished one begins, because that has
/// only a part of its messages.
pub(super) fn of_rates(lists: &[Vec<(i64, f64)>], period: Period, line: usize) -> Steps {
    let unfinished = lists.first().and_then(|minute| minute.last());
    let steps = lists.get(period as usize).zip(unfinished).map(|(starts, (end_ms, _))| until(starts, *end_ms, line));
    steps.unwrap_or_default()
}

pub(super) fn of_samples(samples: &[(i64, f64)]) -> Steps {
    until(samples, samples.last().map_or(0, |(ms, _)| ms + TOLERANCE_MS), 0)
}

/// The means of `steps` during `span`, or `None` unless they cover it.
fn mean(steps: &[Step], span: &Step) -> Option<[f64; 2]> {
    let first = steps.partition_point(|step| step.to_time <= span.from_time);
    let (mut sums, mut covered_ms) = ([0.0; 2], 0);
    for step in steps[first..].iter().take_while(|step| step.from_time < span.to_time) {
        let ms = step.to_time.min(span.to_time) - step.from_time.max(span.from_time);
        sums = [0, 1].map(|line| sums[line] + step.values[line] * ms as f64);
        covered_ms += ms;
    }
    let is_covered = covered_ms > 0 && covered_ms + TOLERANCE_MS >= span.to_time - span.from_time;
    is_covered.then(|| sums.map(|sum| sum / covered_ms as f64))
}

/// Adds up series at the steps of the one that has the most. An empty series belongs to a broker without that topic or
/// group. A step that any other lacks is left out, because its sum would be too low.
pub(super) fn sum(series: &[Steps]) -> Steps {
    let add_up = |span: &Step| {
        let mut values = [0.0; 2];
        for steps in series.iter().filter(|steps| !steps.is_empty()) {
            let means = mean(steps, span)?;
            values = [0, 1].map(|line| values[line] + means[line]);
        }
        Some(Step { values, ..*span })
    };
    series.iter().max_by_key(|steps| steps.len()).into_iter().flatten().filter_map(add_up).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Steps of 10 s that begin at these seconds.
    pub(crate) fn steps(starts: &[(i64, f64)]) -> Steps {
        let step = |&(s, rate)| Step { from_time: s * 1000, to_time: s * 1000 + 10_000, values: [rate, 0.0] };
        starts.iter().map(step).collect()
    }

    #[test]
    fn an_unfinished_step_is_not_drawn() {
        let minute = vec![(0, 50.0), (10_000, 50.0), (20_000, 8.0)];
        let lists = [minute.clone(), minute, vec![(0, 50.0)]];
        assert_eq!(of_rates(&lists, Period::Minute, 0), steps(&[(0, 50.0), (10, 50.0)]));
        assert_eq!(of_rates(&lists, Period::Day, 1), [Step { from_time: 0, to_time: 20_000, values: [0.0, 50.0] }]);
        assert_eq!(of_rates(&[], Period::Hour, 0), []);
    }

    #[test]
    fn a_sum_shares_out_shifted_steps_and_leaves_out_what_one_broker_lacks() {
        let whole = steps(&[(0, 1.0), (10, 1.0), (20, 1.0), (30, 1.0), (40, 1.0), (50, 1.0)]);
        let shifted = steps(&[(5, 10.0), (15, 30.0), (35, 4.0), (45, 4.0)]);
        assert_eq!(sum(&[whole.clone(), Steps::new()]), whole);
        assert_eq!(sum(&[shifted, whole]), steps(&[(10, 21.0), (40, 5.0)]));
    }
}
