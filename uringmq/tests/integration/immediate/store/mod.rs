//! Probes of the keys for retention, tiered storage, light queues and lite topics.
mod lite;
mod retention;
mod tier;

pub(crate) const KEYS: &[&[&str]] = &[lite::KEYS, retention::KEYS, tier::KEYS];
