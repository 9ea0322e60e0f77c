//! Tiered storage as clients and operators see it. `lib/tier/src/tests` injects faults into the bucket, and
//! `bench-harness/interop/tiering` runs Apache's client against a group with failovers.
//!
//! `common/tiering.rs` starts the brokers and defines the terms. The submodules get the imports below by `use
//! super::*`.
mod backup;
mod operating;
mod owed;
mod owner;
mod packs;
mod pair;
mod proxy;
mod reading;
mod replay;
mod restoring;
mod s3;
mod undo;

use crate::common::files::files_in;
use crate::common::tiering::{
    SEGMENT_BYTES, SETTINGS, admin, assert_replays, await_snapshot, await_upload, expire_log, expire_log_of, fails,
    fill, identities, leave_only_in_tier, lose_and_restore, objects, restore_command, send, start, start_with_clock,
    status, stopped, succeeds, try_restore,
};
use crate::common::tool::{Ran, Run, run_admin};
use crate::common::{Process, Server, tool};
use serde_json::Value;
use std::ops::Range;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, Clock, Message, props, until, wait_for};

/// Replaces the stopped server's store with a restored one, and starts it. Returns all that the tool printed.
fn restore_with(server: &mut Server, flags: &str) -> String {
    std::fs::remove_dir_all(server.store()).unwrap();
    let ran = try_restore(server, &Vec::from_iter(flags.split(' ')));
    ran.succeeds();
    server.start_stopped();
    ran.said()
}

/// The header fields of a pull at offset 0 of queue 0, for tests that expect an error response without offsets.
fn pull_header(topic: &str) -> Vec<(&str, &str)> {
    let mut ext =
        vec![("consumerGroup", "g"), ("topic", topic), ("subscription", "*"), ("sysFlag", "4"), ("maxMsgNums", "32")];
    ext.extend(
        ["queueId", "queueOffset", "commitOffset", "suspendTimeoutMillis", "subVersion"].map(|name| (name, "0")),
    );
    ext
}
