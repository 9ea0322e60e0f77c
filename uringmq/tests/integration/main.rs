//! Tests of the `uringmq` binary: each starts its own server processes. They form one binary, so that shared code is
//! compiled and linked once.
mod cluster;
mod commands;
mod common;
mod compaction;
mod consumers;
mod controllers;
mod dedup;
mod differential;
mod failover;
mod faults;
mod grpc;
mod immediate;
mod kill;
mod lagging;
mod limits;
mod one_fault;
mod operating;
mod parsers;
mod release;
mod replication;
mod ring;
mod security;
mod several;
mod sleeping_shards;
mod store_tools;
mod tiering;
