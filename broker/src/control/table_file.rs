//! Loads and saves the file of one table in `<root>/config/`.
use crate::Io;
use crate::config::BrokerConfig;
use crate::shard::Shard;
use std::cell::Cell;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use tracing::warn;
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::json_table::{self, Broken};
use uringmq_store::turn::AsyncLock;

pub fn path(store_root: &Path, file: &str) -> PathBuf {
    store_root.join("config").join(file)
}

/// Reads a table; `None` when it was never written, or is not readable and `startWithoutBrokenTables` is set.
pub(crate) async fn load<T, E: Display>(
    io: &Io,
    config: &BrokerConfig,
    file: &str,
    parse: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, StoreError> {
    let broken = if config.start_without_broken_tables { Broken::StartWithout } else { Broken::Refuse };
    json_table::load_or(io, &path(&config.store_root, file), broken, |text| {
        parse(text).map_err(|error| error.to_string())
    })
    .await
}

/// As [`load`], for a table that the broker can do without: an unreadable one counts as missing.
pub(crate) async fn load_if_readable<T, E: Display>(
    io: &Io,
    config: &BrokerConfig,
    file: &str,
    parse: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, StoreError> {
    json_table::load_or(io, &path(&config.store_root, file), Broken::StartWithout, |text| {
        parse(text).map_err(|error| error.to_string())
    })
    .await
}

/// Detects that another process changed a table's file since it was loaded or saved. An Apache broker that is started
/// on this store by mistake rewrites tables, and empties some, even though its startup fails.
#[derive(Default)]
pub struct Watch {
    /// The file's modification time in ms and size in bytes; `None` if the file does not exist.
    seen: Cell<Option<(i64, u64)>>,
}

impl Watch {
    async fn look(shard: &Shard, file: &str) -> Option<(i64, u64)> {
        let meta = shard.io.metadata(&path(&shard.config().store_root, file)).await.ok()?;
        Some((meta.modified_ms, meta.bytes))
    }

    /// Records the file's modification time and size as the baseline for `is_foreign`.
    pub async fn note(&self, shard: &Shard, file: &str) {
        self.seen.set(Watch::look(shard, file).await);
    }

    /// Whether another process has modified the file since the last call of `note`. Logs a warning if so.
    pub async fn is_foreign(&self, shard: &Shard, file: &str) -> bool {
        let foreign = Watch::look(shard, file).await != self.seen.get();
        if foreign {
            warn!(file, "table file was modified by another process while the store is open; overwriting it");
        }
        foreign
    }
}

/// The file of one metadata table. Saves never overlap, the next save retries a failed one, and a file that another
/// process rewrote is restored.
#[derive(Default)]
pub(crate) struct TableFile {
    lock: AsyncLock,
    changed: Cell<bool>,
    watch: Watch,
    /// Whether the file was loaded or saved, so that `watch` has a baseline.
    watched: Cell<bool>,
}

impl TableFile {
    /// Records the file's modification time and size as the baseline for `is_foreign`.
    pub(crate) async fn note(&self, shard: &Shard, file: &str) {
        self.watch.note(shard, file).await;
        self.watched.set(true);
    }

    pub(crate) fn mark_changed(&self) {
        self.changed.set(true);
    }

    /// Whether another process has modified the file since it was loaded or saved.
    pub(super) async fn is_foreign(&self, shard: &Shard, file: &str) -> bool {
        self.watched.get() && self.watch.is_foreign(shard, file).await
    }

    /// Saves `text` if the file is out of date, and returns whether it did. It first waits for a save in progress, so
    /// every change that was marked before the call is durable on return.
    pub(crate) async fn save(
        &self,
        shard: &Shard,
        file: &str,
        text: impl Future<Output = Result<Vec<u8>, StoreError>>,
    ) -> Result<bool, StoreError> {
        let _turn = self.lock.take().await;
        let is_due = self.changed.replace(false) || self.is_foreign(shard, file).await;
        if !is_due {
            return Ok(false);
        }
        let path = path(&shard.config().store_root, file);
        let saved = async { json_table::save(&shard.io, &path, &text.await?).await }.await;
        if saved.is_err() {
            self.mark_changed();
        }
        self.note(shard, file).await;
        saved.map(|()| true)
    }
}
