//! Messages that are not simply appended and pulled: light queues, delay levels, transactions, timers, POP and lite
//! topics.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it.
pub mod light_queues;

pub mod escape;

pub mod append;

pub(crate) mod carry;

pub(crate) mod system_queue;

pub(crate) mod delivered;

pub mod transaction;

pub mod timer;

pub(crate) mod dedup;

pub mod delay;

pub mod pop;

pub mod lite;
