//! What several suites share. A suite imports only from here, from the kit and from its own modules, unless it reuses a
//! whole scenario of another.
//!
//! There are three set-ups: a [`Server`] is a lone broker and its NameServer in one process; a [`Pair`] is a master and
//! a slave with fixed roles; and a [`group::Group`] is brokers whose master a controller elects. Tests talk to them
//! through the blocking client of `uringmq_kit`, and do not depend on the server's internals.
pub(crate) mod audit;
pub(crate) mod clock;
pub(crate) mod compaction;
pub(crate) mod controllers;
pub(crate) mod disk;
pub(crate) mod extension;
pub(crate) mod files;
pub(crate) mod findings;
pub(crate) mod group;
pub(crate) mod grpc;
pub(crate) mod halves;
pub(crate) mod hosts;
pub(crate) mod http;
pub(crate) mod isolated;
pub(crate) mod keeping;
mod launch;
pub(crate) mod layout;
pub(crate) mod lite;
pub(crate) mod lite_consumer;
pub(crate) mod needs;
mod pair;
mod rings;
pub(crate) mod routes;
pub(crate) mod security;
pub(crate) mod served;
mod server;
pub(crate) mod settings;
pub(crate) mod state;
pub(crate) mod static_topic;
pub(crate) mod terminal;
pub(crate) mod tiering;
pub(crate) mod timers;
pub(crate) mod tool;
pub(crate) mod workloads;

pub(crate) use launch::{binary, uringmq, wrapped};
pub(crate) use pair::{Node, Pair, WAITING, start_slave};
pub(crate) use server::{End, Lease, Process, Server, Shared, copy_dir, memory_kib, test_dir};
