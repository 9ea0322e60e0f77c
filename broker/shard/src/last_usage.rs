//! The result of a queue's last measurement, which `usage.rs` takes.
use std::cell::{Cell, OnceCell};
use std::time::Instant;

/// What a queue has on this broker's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub bytes: u64,
    /// The store time of the first message. `None` if there is none, or if it is damaged.
    pub first_ms: Option<i64>,
}

#[derive(Clone, Copy)]
pub(crate) struct Measured {
    pub usage: Usage,
    pub first_offset: u64,
    pub at: Instant,
}

/// It is boxed, because there may be millions of light queues, and few of them are ever measured.
#[derive(Default)]
pub(crate) struct LastUsage(OnceCell<Box<Cell<Measured>>>);

impl LastUsage {
    pub(crate) fn get(&self) -> Option<Measured> {
        self.0.get().map(|last| last.get())
    }

    pub(crate) fn set(&self, measured: Measured) {
        self.0.get_or_init(|| Box::new(Cell::new(measured))).set(measured);
    }
}
