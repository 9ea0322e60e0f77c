//! Counts what the transaction checks have done since startup.
use super::Transactions;
use std::cell::Cell;
use tracing::info;

#[derive(Default)]
pub(super) struct Totals {
    passes: Cell<u64>,
    checks: Cell<u64>,
    discarded: Cell<u64>,
}

impl Totals {
    /// The number of check passes, including the one that runs.
    pub(super) fn passes(&self) -> u64 {
        self.passes.get()
    }

    pub(super) fn add_pass(&self) {
        self.passes.update(|passes| passes + 1);
    }

    pub(super) fn add_check(&self) {
        self.checks.update(|checks| checks + 1);
    }

    pub(super) fn add_discarded(&self) {
        self.discarded.update(|discarded| discarded + 1);
    }
}

/// The number of half messages discarded since startup.
pub(crate) fn discarded(transactions: &Transactions) -> u64 {
    transactions.totals.discarded.get()
}

/// Logs the totals of checks and discards. Called once at shutdown.
pub(crate) fn log_totals(transactions: &Transactions) {
    let checks = transactions.totals.checks.get();
    let discarded = transactions.totals.discarded.get();
    if checks + discarded > 0 {
        info!(checks, discarded, "transaction check totals since startup");
    }
}
