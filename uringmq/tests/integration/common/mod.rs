//! Shared code for tests of the running binary: a server process per test, a blocking frame-level client, and the most
//! common requests. It does not depend on the server's internals.
#[path = "../../../../remoting/tests/integration/common/client.rs"]
mod client;
mod fields;
pub mod files;
pub mod findings;
pub mod generated;
pub mod halves;
mod launch;
pub mod lite;
mod messages;
pub mod needs;
mod pair;
mod pop;
pub mod requests;
mod rings;
mod server;
mod skip;
pub mod state;
pub mod tap;
pub mod tool;
mod wait;

pub use client::{Client, binary_frame, frame_of_parts, json_frame};
pub use fields::{assert_remark, number_field, topic_ext, with_fields};
pub use launch::{Running, binary, uringmq, wrapped};
pub use messages::{Message, Pull, Sent, batch_of, longest_accepted, props, send_ext, texts};
pub use pair::{Node, Pair};
pub use pop::{Pop, Popped, now_ms, popped_offsets, stored_topic};
pub use server::{Lease, Process, Server, Shared, copy_dir, free_port, memory_kib, test_dir};
pub use skip::{Lack, skip};
pub use wait::{eventually, pause, stays, stays_until, until, wait_for};
