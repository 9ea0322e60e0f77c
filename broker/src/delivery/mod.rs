//! Messages that are not simply appended and pulled: light queues, delay levels, transactions, timers, POP and lite
//! topics.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it.
pub(crate) mod light_queues;

pub(crate) mod escape;

pub(crate) mod append;

pub(crate) mod carry;

pub(crate) mod system_queue;

pub(crate) mod delivered;

pub(crate) mod transaction;

pub(crate) mod timer;

pub(crate) mod dedup;

pub(crate) mod delay;

pub(crate) mod pop;

pub(crate) mod lite;
