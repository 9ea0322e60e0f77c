//! Limits the rate of a repeated log line, and counts the lines that it suppresses.

pub const WINDOW_MS: i64 = 10_000;

/// Admits `LINES_MAX` lines in each window. A window starts with its first line.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogLimiter<const LINES_MAX: u32> {
    window_start_ms: Option<i64>,
    admitted: u32,
    suppressed: u64,
}

impl<const LINES_MAX: u32> LogLimiter<LINES_MAX> {
    /// If a line may be logged now, returns how many were suppressed since the previous one.
    pub fn admit(&mut self, now_ms: i64) -> Option<u64> {
        // A clock that was set back starts a new window too.
        if !self.window_start_ms.is_some_and(|start| (0..WINDOW_MS).contains(&(now_ms - start))) {
            (self.window_start_ms, self.admitted) = (Some(now_ms), 0);
        }
        if self.admitted == LINES_MAX {
            self.suppressed += 1;
            return None;
        }
        self.admitted += 1;
        Some(std::mem::take(&mut self.suppressed))
    }

    /// The number of lines suppressed since the last admitted one.
    pub fn suppressed(&self) -> u64 {
        self.suppressed
    }
}
