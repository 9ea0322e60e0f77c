//! Divides the process's file descriptor limit. A quarter is for store files that stay open. A reserve covers table
//! files, io_uring rings, replication and files opened for a single operation. The rest is for client connections.
use crate::base::machine;

/// The maximum number of concurrent consume queue file reads per shard.
pub(crate) const COLD_READS_MAX: usize = 32;
/// File descriptors that client connections may not use. `RESERVE_PER_SHARD` is added per shard, for the consume queue
/// files that it reads and the consume queue and extension files that it flushes concurrently.
const RESERVE: usize = 64;
const RESERVE_PER_SHARD: usize = 4 * COLD_READS_MAX;

/// The maximum number of store files that stay open between uses.
pub fn kept_files() -> usize {
    machine::open_files_max() / 4
}

/// Sets the limits on open store files and client connections. Pass 0 as `shards` for a process without a store.
pub fn share_out(shards: usize) {
    let limit = machine::open_files_max();
    let files = if shards > 0 { kept_files() } else { 0 };
    let reserve = (RESERVE + RESERVE_PER_SHARD * shards).min(limit / 2);
    uringmq_store::io::glommio::limit_kept_files(files);
    uringmq_remoting::listener::limit_connections(limit - files - reserve);
}
