//! Remembers the charts that a console has shown. A master keeps its series in memory and since it took that role, so
//! after a change of master only the console has the earlier part.
use super::steps::{Period, Steps, TOLERANCE_MS};
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Instant;

/// A part has at most about 360 steps, so this bounds the memory to 6 MB. The least recently shown one is evicted.
const PARTS_MAX: usize = 512;

/// The names of a user, a broker group and a chart, and the chart's period.
type Key = ([String; 3], Period);

/// Each broker group's part of a chart, and when it was last shown.
#[derive(Default)]
pub struct PastCharts(Mutex<HashMap<Key, (Steps, Instant)>>);

impl PastCharts {
    /// Returns the steps that a master has just sent, preceded by what is remembered from before them.
    pub(super) fn complete(&self, key: Key, present: Steps, now_ms: i64) -> Steps {
        let mut all = self.0.lock().expect("a panic ends the process");
        let past = all.remove(&key).map(|(steps, _)| steps).unwrap_or_default();
        let whole = join(past, present, now_ms - key.1.length_ms());
        if all.len() >= PARTS_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, (_, shown))| *shown).map(|(key, _)| key.clone())
        {
            all.remove(&oldest);
        }
        all.insert(key, (whole.clone(), Instant::now()));
        whole
    }
}

fn join(mut past: Steps, present: Steps, kept_from_ms: i64) -> Steps {
    let present_ms = present.first().map_or(i64::MAX, |step| step.from_time);
    past.retain(|step| {
        let is_before = step.from_time + TOLERANCE_MS / 2 < present_ms && step.to_time - TOLERANCE_MS <= present_ms;
        step.from_time >= kept_from_ms && is_before
    });
    if let Some(last) = past.last_mut() {
        last.to_time = last.to_time.min(present_ms);
    }
    past.extend(present);
    past
}

#[cfg(test)]
mod tests {
    use super::super::steps::tests::steps;
    use super::*;

    #[test]
    fn the_past_fills_only_the_time_before_the_present_series() {
        let at = |seconds: &[i64], value| steps(&Vec::from_iter(seconds.iter().map(|second| (*second, value))));
        for (case, past, present, kept) in [
            ("the same master", &[0, 10][..], &[0, 10, 20][..], &[][..]),
            ("a new master", &[0, 10], &[45, 55], &[0, 10]),
            ("its next response", &[0, 10, 45, 55], &[46, 56], &[0, 10]),
            ("no master", &[0, 10], &[], &[0, 10]),
            ("beyond the period", &[-10, 0], &[10], &[0]),
        ] {
            assert_eq!(join(at(past, 1.0), at(present, 2.0), 0), [at(kept, 1.0), at(present, 2.0)].concat(), "{case}");
        }
    }

    #[test]
    fn the_number_of_parts_is_bounded() {
        let charts = PastCharts::default();
        for name in 0..2 * PARTS_MAX {
            charts.complete(([""; 3].map(|_| name.to_string()), Period::Hour), steps(&[(0, 1.0)]), 0);
        }
        assert_eq!(charts.0.lock().unwrap().len(), PARTS_MAX);
    }
}
