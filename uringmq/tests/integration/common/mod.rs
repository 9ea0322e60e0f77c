//! What several suites share. A suite imports only from here and from its own modules, unless it reuses a whole
//! scenario of another.
//!
//! There are three set-ups: a [`Server`] is a lone broker and its NameServer in one process; a [`Pair`] is a master and
//! a slave with fixed roles; and a [`group::Group`] is brokers whose master a controller elects. Tests talk to them
//! through a blocking, frame-level [`Client`], and do not depend on the server's internals.
//!
//! Other crates include `generated.rs` and `skip.rs` by their paths, so those two import nothing from here.
#[path = "../../../../lib/remoting/tests/integration/common/client.rs"]
mod client;
pub(crate) mod clock;
pub(crate) mod compaction;
pub(crate) mod controllers;
pub(crate) mod disk;
pub(crate) mod extension;
mod fields;
pub(crate) mod files;
pub(crate) mod findings;
pub(crate) mod generated;
pub(crate) mod group;
pub(crate) mod grpc;
pub(crate) mod halves;
pub(crate) mod hosts;
pub(crate) mod http;
pub(crate) mod isolated;
mod launch;
pub(crate) mod layout;
pub(crate) mod lite;
pub(crate) mod lite_consumer;
mod messages;
pub(crate) mod needs;
mod pair;
mod pop;
pub(crate) mod relay;
pub(crate) mod requests;
mod rings;
pub(crate) mod routes;
pub(crate) mod security;
pub(crate) mod send_field;
mod server;
mod skip;
pub(crate) mod state;
pub(crate) mod static_topic;
pub(crate) mod tap;
pub(crate) mod tiering;
pub(crate) mod timers;
pub(crate) mod tool;
mod wait;
pub(crate) mod workloads;

pub(crate) use client::{Client, binary_frame, frame_of_parts, json_frame};
pub(crate) use fields::{assert_remark, number_field, topic_ext, with_fields};
pub(crate) use launch::{Running, binary, uringmq, wrapped};
pub(crate) use messages::{Message, Pull, Sent, batch_of, longest_accepted, props, send_ext, texts};
pub(crate) use pair::{Node, Pair, WAITING, start_slave};
pub(crate) use pop::{Pop, Popped, now_ms, popped_offsets, stored_topic};
pub(crate) use server::{End, Lease, Process, Server, Shared, copy_dir, free_port, memory_kib, test_dir};
pub(crate) use skip::{Lack, skip};
pub(crate) use wait::{eventually, pause, stays, stays_until, until, wait_for};
