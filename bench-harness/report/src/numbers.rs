//! Medians, curves of latency, and the formats of numbers.

/// Pairs of a percentile and its latency in ms, in ascending order.
pub type Curve = Vec<(f64, f64)>;

pub fn latency_at(curve: &Curve, percentile: f64) -> Option<f64> {
    curve.iter().find(|(at, _)| (at - percentile).abs() < 1e-6).map(|(_, ms)| *ms)
}

/// Returns the median of sorted values. For an even count, that is the mean of the middle two.
pub fn median(sorted: &[f64]) -> f64 {
    assert!(!sorted.is_empty(), "a median needs at least one value");
    let half = sorted.len() / 2;
    if sorted.len() % 2 == 1 { sorted[half] } else { (sorted[half - 1] + sorted[half]) / 2.0 }
}

/// Like [`median`], for values in any order.
pub fn median_of(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    (!sorted.is_empty()).then(|| median(&sorted))
}

/// Formats a whole number with commas between its thousands.
pub fn grouped(value: f64) -> String {
    let mut text = format!("{:.0}", value.abs());
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    if value < 0.0 { format!("-{text}") } else { text }
}

/// Formats a measurement with about three significant digits.
pub fn rounded(value: f64) -> String {
    match value.abs() {
        0.0 | 100.0.. => grouped(value),
        10.0.. => format!("{value:.1}"),
        1.0.. => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let texts = [0.0, 0.1234, 1.234, 12.34, 999.4, 1000.0, 123_456.7, 1_234_567.0].map(rounded);
        assert_eq!(texts, ["0", "0.123", "1.23", "12.3", "999", "1,000", "123,457", "1,234,567"]);
    }
}
