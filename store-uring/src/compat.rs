//! Re-exports that give other crates short module paths. Code inside this crate uses the real paths; `./test.sh tree`
//! checks that.
pub(crate) mod renamed_items;
mod renamed_methods;

pub use crate::commit_log::{batch, late_writes, log_reader, retention, segment};
pub use crate::derived::{consume_queue, dispatch, index, index_file};
#[cfg(feature = "seeded-bugs")]
pub use crate::io::seeded;
pub use crate::io::turn;
pub use crate::recovery::{cut, open, refill};
pub use crate::state::{checkpoint, deleted_topics, json_table, lock, queue_ends, rocksdb_tables};
pub use crate::timer::{timer_check, timer_log, timer_wheel};
