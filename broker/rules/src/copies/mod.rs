//! The tables and decisions for messages that the broker stores or sends a second time, such as due timers and commits.
//!
//! - [`destination`] and [`light_queues`] say where a copy goes, and [`edits`] what its properties become.
//! - [`deliveries`] remembers which sources are finished, for a new master.
//! - [`forwarding`] chooses another broker for a copy, and [`done`] records what an acting slave has sent there.
pub mod deliveries;
pub mod destination;
pub mod done;
pub mod edits;
pub mod forwarding;
pub mod light_queues;
