//! Rate-limits repeated warnings and errors. In each period, the first few lines with the same message are logged and
//! the rest are only counted. The lines' other fields are not compared.
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "shards only try the lock")]
use super::long_lines::clip;
use std::collections::BTreeMap;
use std::fmt::{Debug, Write};
use std::sync::Mutex;
use std::time::Duration;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber, warn};
use tracing_subscriber::layer::{Context, Layer};
use uringmq_base::log_limiter::{LogLimiter, WINDOW_MS};

const PERIOD: Duration = Duration::from_millis(WINDOW_MS as u64);
const PASSED_MAX: u32 = 20;
/// The maximum number of distinct messages tracked per period. Further messages are logged without a limit.
const MESSAGES_MAX: usize = 1000;

static COUNTS: Mutex<Counts> = Mutex::new(Counts(BTreeMap::new()));

#[derive(Default)]
struct Counts(BTreeMap<String, LogLimiter<PASSED_MAX>>);

impl Counts {
    fn passes(&mut self, message: String) -> bool {
        if self.0.len() >= MESSAGES_MAX && !self.0.contains_key(&message) {
            return true;
        }
        // The limiters need no clock, because `summarise` replaces them after each period.
        self.0.entry(message).or_default().admit(0).is_some()
    }

    fn suppressed_counts(self) -> impl Iterator<Item = (String, u64)> {
        self.0.into_iter().map(|(message, limiter)| (message, limiter.suppressed())).filter(|row| row.1 > 0)
    }
}

pub(super) struct RepeatLimiter;

impl<S: Subscriber> Layer<S> for RepeatLimiter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() > Level::WARN || event.metadata().target() == module_path!() {
            return true;
        }
        let mut message = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                let _ = write!(message, "{value:?}");
            }
        });
        let message = clip(&message).into_owned();
        // A shard must not block, so if the lock is contended, log the line without counting it.
        COUNTS.try_lock().map_or(true, |mut counts| counts.passes(message))
    }
}

/// Logs how many lines were suppressed, and starts a new period.
pub fn summarise() {
    let counts = std::mem::take(&mut *COUNTS.lock().expect("a panic ends the process"));
    for (message, times) in counts.suppressed_counts() {
        warn!(times, "suppressed repeated log lines: {message}");
    }
}

/// Starts a thread that calls `summarise` once per period until the process ends.
pub fn summarise_periodically() -> std::io::Result<()> {
    let run = || {
        loop {
            std::thread::sleep(PERIOD);
            summarise();
        }
    };
    std::thread::Builder::new().name("log".to_owned()).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_has_its_own_count_in_a_bounded_table() {
        let mut counts = Counts::default();
        assert_eq!((0..25).filter(|_| counts.passes("disk".to_owned())).count(), 20);
        assert!((0..2 * MESSAGES_MAX).all(|n| counts.passes(n.to_string())));
        assert!(!counts.passes("disk".to_owned()) && counts.0.len() == MESSAGES_MAX);
        assert_eq!(Vec::from_iter(counts.suppressed_counts()), [("disk".to_owned(), 6)]);
    }
}
