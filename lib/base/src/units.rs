//! Units of time.
pub const HOUR_MS: i64 = 3_600_000;
