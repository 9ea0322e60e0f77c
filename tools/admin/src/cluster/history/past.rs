//! Remembers the series that a console has shown. A master keeps its series in memory and since its own start, so after
//! a change of master only the console has the earlier part.
use super::{STEP_TOLERANCE_MS, Steps};
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Instant;

const KEPT_MS: i64 = 3_600_000;
/// A remembered series that ends longer than this before the present one is dropped, because a chart would draw a line
/// over the time that nobody knows.
const GAP_MAX_MS: i64 = 120_000;
/// A series has at most about 360 steps, so this bounds the memory to 6 MB. The least recently shown one is evicted.
const SERIES_MAX: usize = 1024;

/// A broker group, and the name and key of a statistic.
type Name = [String; 3];

/// Each series, and when it was last shown.
#[derive(Default)]
pub struct PastCharts(Mutex<HashMap<Name, (Steps, Instant)>>);

impl PastCharts {
    /// Returns the series that a master has just sent, preceded by what is remembered from before its beginning.
    pub(super) fn complete(&self, name: [&str; 3], present: Steps) -> Steps {
        let name = name.map(str::to_owned);
        let mut all = self.0.lock().expect("a panic ends the process");
        let past = all.remove(&name).map(|(steps, _)| steps).unwrap_or_default();
        let whole = join(past, present);
        if all.len() >= SERIES_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, (_, shown))| *shown).map(|(name, _)| name.clone())
        {
            all.remove(&oldest);
        }
        all.insert(name, (whole.clone(), Instant::now()));
        whole
    }
}

fn join(mut past: Steps, present: Steps) -> Steps {
    let (Some(&(first_ms, _)), Some(&(last_ms, _))) = (present.first(), present.last()) else { return present };
    if past.last().is_none_or(|&(ms, _)| ms < first_ms - GAP_MAX_MS) {
        return present;
    }
    past.retain(|(ms, _)| (last_ms - KEPT_MS..first_ms - STEP_TOLERANCE_MS).contains(ms));
    past.extend(present);
    past
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_past_fills_only_the_time_before_the_present_series() {
        let steps = |seconds: &[i64], value| Steps::from_iter(seconds.iter().map(|second| (second * 1000, value)));
        for (case, past, present, kept) in [
            ("the same master", &[0, 10][..], &[0, 10, 20][..], &[][..]),
            ("a new master", &[0, 10, 20], &[25, 35], &[0, 10, 20]),
            ("its next response", &[0, 10, 25, 35], &[26, 36], &[0, 10]),
            ("more than an hour", &[0, 10, 3590], &[3600, 3610], &[10, 3590]),
            ("a long gap", &[0, 10], &[200], &[]),
            ("a deleted topic", &[0, 10], &[], &[]),
        ] {
            let wanted = [steps(kept, 1.0), steps(present, 2.0)].concat();
            assert_eq!(join(steps(past, 1.0), steps(present, 2.0)), wanted, "{case}");
        }
    }

    #[test]
    fn the_number_of_series_is_bounded() {
        let charts = PastCharts::default();
        for key in 0..2 * SERIES_MAX {
            charts.complete(["group", "name", &key.to_string()], vec![(0, 1.0)]);
        }
        assert_eq!(charts.0.lock().unwrap().len(), SERIES_MAX);
    }
}
