//! What the tests of several crates and the rigs share. It is never shipped, and does not depend on the broker.
//!
//! A test starts a process as [`Running`], on ports from [`free_port`], and talks to it through a blocking [`Client`].
//! It injects faults with a [`Relay`] or a [`Clock`], and awaits their effect with [`wait_for`] and its relatives.
//! Helpers panic on what a test does not expect.
mod client;
mod clock;
mod fields;
pub mod frames;
pub mod generated;
pub mod relay;
mod running;
pub mod send_field;
mod skip;
mod tap;
mod unlisted;
mod wait;

pub use client::messages::{Message, Pull, Pulled, Sent, batch_of, longest_accepted, props, send_ext, texts};
pub use client::pop::{Pop, PopResponse, Popped, popped_offsets, stored_topic};
pub use client::{Client, Login, Reply};
pub use clock::Clock;
pub use fields::{assert_remark, number_field, topic_ext, with_fields};
pub use relay::Relay;
pub use running::{Running, free_port, read_log};
pub use skip::{Lack, skip};
pub use tap::Tap;
pub use unlisted::unlisted_files;
pub use uringmq_bench::support::peer::now_ms;
pub use wait::{CLUSTER_TIMEOUT, eventually, pause, stays, stays_until, until, wait_for, within};
