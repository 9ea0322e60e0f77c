//! Parses the result line of `rmqload`, an optional load generator that belongs to neither broker.
use super::outcome::Outcome;
use crate::support::error::BenchError;

/// Reads `... msg/s=N ... p99.9=N ... codes={0: N, ...}`. The codes count requests, each of `batch` messages.
pub(super) fn outcome(text: &str, batch: u64) -> Result<Outcome, BenchError> {
    let unread = || BenchError::Process(format!("cannot parse rmqload output: {text}"));
    let line = text.lines().find(|line| line.contains("msg/s=")).ok_or_else(unread)?;
    let field = |name: &str| {
        let value = line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        value.and_then(|value| value.parse::<f64>().ok()).ok_or_else(unread)
    };
    let codes = line.split_once("codes={").and_then(|(_, codes)| codes.split_once('}')).ok_or_else(unread)?.0;
    let (mut acknowledged, mut refused) = (0, 0);
    for code in codes.split(", ").filter(|code| !code.is_empty()) {
        let (code, count) = code.split_once(": ").ok_or_else(unread)?;
        let count: u64 = count.parse().map_err(|_| unread())?;
        *(if code == "0" { &mut acknowledged } else { &mut refused }) += count * batch;
    }
    let [p50_ms, p99_ms, p999_ms, p9999_ms] = [field("p50")?, field("p99")?, field("p99.9")?, field("p99.99")?];
    Ok(Outcome {
        msg_per_s: field("msg/s")?,
        p50_ms,
        p99_ms,
        p999_ms,
        p9999_ms,
        max_ms: field("max")?,
        percentiles_ms: vec![(50.0, p50_ms), (99.0, p99_ms), (99.9, p999_ms), (99.99, p9999_ms)],
        acknowledged,
        refused,
        ..Outcome::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_line_is_read() {
        let line = "send topic=T conns=8 msgs=1000 err=3 secs=10.00 msg/s=53210 MB/s=54.5 ms: p50=3.800 p99=9.000 p99.9=36.100 p99.99=40.0 max=55.1 codes={2: 3, 0: 1234}";
        let wanted = Outcome {
            msg_per_s: 53210.0,
            p50_ms: 3.8,
            p99_ms: 9.0,
            p999_ms: 36.1,
            p9999_ms: 40.0,
            max_ms: 55.1,
            percentiles_ms: vec![(50.0, 3.8), (99.0, 9.0), (99.9, 36.1), (99.99, 40.0)],
            acknowledged: 12_340,
            refused: 30,
            ..Outcome::default()
        };
        assert_eq!(outcome(&format!("no progress for 40 s\n{line}\n"), 10).unwrap(), wanted);
        let all_refused = outcome(&line.replace("{2: 3, 0: 1234}", "{2: 3}"), 1).unwrap();
        assert_eq!((all_refused.acknowledged, all_refused.refused_percent()), (0, 100.0));
        assert!(outcome("connection closed by broker", 1).is_err());
    }
}
