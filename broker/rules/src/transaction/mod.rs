//! The tables and decisions of transactions. The broker's `delivery/transaction.rs` defines the terms, and does the
//! I/O.
//!
//! - [`half`] and [`op`] are the formats of the two queues.
//! - [`ledger`] knows which transactions are open, and lets only one request end each.
//! - [`policy`] and [`lookahead`] decide what a check pass does, and [`stuck`] collects what it could not decide.
//! - [`end_request`] validates an `END_TRANSACTION`.
//! - [`connections`] is what each shard knows of its producers.
pub mod connections;
pub mod end_request;
pub mod half;
pub mod halves;
pub mod ledger;
pub mod lookahead;
pub mod op;
mod passed;
pub mod policy;
pub mod stuck;
