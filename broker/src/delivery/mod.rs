//! Messages that are not simply appended and pulled: light queues, delay levels, transactions, timers, POP and lite
//! topics.
//!
//! Timers, delayed messages, half messages and leased messages all *wait*: they are stored, but their delivery is still
//! to come. Each service keeps what it must not lose as records in the commit log, so that it is replicated and
//! recovered like a message. The log expires a segment at a time, so whatever waits in a segment is first *carried*:
//! stored again at the end of the log. A delayed message is carried as a timer, because a copy would wait behind its
//! level's later messages.
//!
//! Shard 0 decides when a waiting message is stored in its real topic. From 8 shards on, other shards encode those
//! copies, except copies for light queues and copies that wait again.
//!
//! These rules hold:
//!
//! - A message is stored again only through `NewCopy` in `append.rs`. That checks the generations of its topic and
//!   group, and makes its properties fit. Only a message whose topic or group is gone, or that a limit or a purge has
//!   dropped, gets no copy.
//! - While a topic's deletion can be undone, its waiting messages are neither delivered nor dropped.
//! - A new master repeats no delivery (`delivered.rs`). The state log holds each service's progress, and lists what
//!   finished ahead of it. A scan of the log's end finds the rest, because each delivered copy names its source in its
//!   *prepared transaction offset*.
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

pub(crate) mod redriven;

pub(crate) mod owed;

pub(crate) mod limits;
