//! Loads and saves the file of one table in `<root>/config/`.
use crate::control::{Control, stamps};
use serde_json::Value;
use std::cell::Cell;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use tracing::warn;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole};
use uringmq_broker_shard::Io;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::state::json_table::{self, Broken};

pub(crate) fn path(store_root: &Path, file: &str) -> PathBuf {
    store_root.join("config").join(file)
}

/// Whether this broker shares its state log with other replicas, or is configured to. `position` is the text of
/// `stateLog.json`.
pub(crate) fn is_member(config: &BrokerConfig, position: &[u8]) -> bool {
    let position: Value = serde_json::from_slice(position).unwrap_or_default();
    let is_followed = position["next"].is_u64() && position["isAlone"] != true;
    config.replicate_state && (is_followed || config.role == BrokerRole::Slave)
}

/// Reads a table; `None` when it was never written. An unreadable table without a backup stops the start, unless the
/// group has its rows or `startWithoutBrokenTables` is set.
pub(crate) async fn load<T, E: Display>(
    io: &Io,
    config: &BrokerConfig,
    file: &str,
    parse: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, StoreError> {
    match load_or(io, config, file, Broken::Refuse, &parse).await {
        Err(StoreError::Refused { .. }) if may_lack_tables(io, config).await? => {
            load_or(io, config, file, Broken::StartWithout, &parse).await
        }
        loaded => loaded,
    }
}

async fn may_lack_tables(io: &Io, config: &BrokerConfig) -> Result<bool, StoreError> {
    let position = load_if_readable(io, config, stamps::POSITION, |text| Ok::<_, String>(text.to_vec())).await?;
    Ok(config.start_without_broken_tables || is_member(config, &position.unwrap_or_default()))
}

/// As [`load`], for a table that the broker can do without: an unreadable one counts as missing.
pub(crate) async fn load_if_readable<T, E: Display>(
    io: &Io,
    config: &BrokerConfig,
    file: &str,
    parse: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, StoreError> {
    load_or(io, config, file, Broken::StartWithout, &parse).await
}

async fn load_or<T, E: Display>(
    io: &Io,
    config: &BrokerConfig,
    file: &str,
    broken: Broken,
    parse: &impl Fn(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, StoreError> {
    let path = path(&config.store_root, file);
    let parse = |text: &[u8]| parse(text).map_err(|error| error.to_string());
    if stamps::is_editable(file) {
        json_table::load_or(io, &path, broken, parse).await
    } else {
        json_table::load_private(io, &path, broken, parse).await
    }
}

/// Detects that another process changed a table's file since it was loaded or saved. An Apache broker that is started
/// on this store by mistake rewrites tables, and empties some, even though its startup fails.
#[derive(Default)]
pub(crate) struct Watch {
    /// The file's modification time in ms and size in bytes; `None` if the file does not exist.
    seen: Cell<Option<(i64, u64)>>,
}

impl Watch {
    async fn look(shard: &Shard, file: &str) -> Option<(i64, u64)> {
        let meta = shard.io.metadata(&path(&shard.config().store_root, file)).await.ok()?;
        Some((meta.modified_ms, meta.bytes))
    }

    /// Records the file's modification time and size as the baseline for `is_foreign`.
    pub(crate) async fn note(&self, shard: &Shard, file: &str) {
        self.seen.set(Watch::look(shard, file).await);
    }

    /// Whether another process has modified the file since the last call of `note`. Logs a warning if so.
    pub(crate) async fn is_foreign(&self, shard: &Shard, file: &str) -> bool {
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

    /// Whether another process has modified the file since this broker saved it.
    pub(super) async fn is_foreign(&self, service: &Remote<Control>, file: &str) -> bool {
        let is_stale = service.try_local().is_some_and(|control| control.files.is_stale(file));
        is_stale || (self.watched.get() && self.watch.is_foreign(&service.shard, file).await)
    }

    /// Saves `text` if the file is out of date, and returns whether it did. It first waits for a save in progress, so
    /// every change that was marked before the call is durable on return.
    pub(crate) async fn save(
        &self,
        service: &Remote<Control>,
        file: &str,
        text: impl Future<Output = Result<Vec<u8>, StoreError>>,
    ) -> Result<bool, StoreError> {
        let shard = &service.shard;
        let _turn = self.lock.take().await;
        let is_due = self.changed.replace(false) || self.is_foreign(service, file).await;
        if !is_due {
            return Ok(false);
        }
        let path = path(&shard.config().store_root, file);
        let saved = async { json_table::save_stamped(&shard.io, &path, &text.await?).await }.await;
        match (&saved, service.try_local()) {
            (Ok(stamp), Some(control)) => control.files.record_save(file, *stamp),
            (Ok(_), None) => {}
            (Err(_), _) => self.mark_changed(),
        }
        self.note(shard, file).await;
        saved.map(|_| true)
    }
}
