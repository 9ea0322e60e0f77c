//! The tables of the control role. Each has a *registry*: the only code that changes the table, with the file that
//! saves it. Other code reads a table through `borrow`, and never holds that across an await.
//!
//! While a table is *tracked*, it remembers which of its rows have changed, for the state log.
pub(crate) mod clients;
pub(crate) mod filters;
pub(crate) mod groups;
pub(crate) mod locks;
pub(crate) mod mappings;
pub(crate) mod modes;
pub(crate) mod thresholds;
pub(crate) mod topics;
