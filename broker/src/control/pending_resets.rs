//! Persists, in `config/pendingResets.json`, the offset resets that no consumer has received yet. Otherwise a consumer
//! that keeps running across a broker restart would overwrite the reset with its old offset.
use super::Control;
use super::table_file::{self, TableFile};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::offsets::PendingReset;
use uringmq_proto::store_files;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

const FILE: &str = store_files::PENDING_RESETS.name();

#[derive(Default)]
pub(super) struct PendingResetsFile {
    table: TableFile,
    has_rows: Cell<bool>,
}

fn parse(text: &[u8]) -> Result<Vec<PendingReset>, serde_json::Error> {
    serde_json::from_slice(text)
}

/// Restores each pending reset whose group is still at the reset offset. Call after the consumer offsets are loaded.
pub(super) async fn load(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let stored = table_file::load_if_readable(&shard.io, &shard.config(), FILE, parse).await?.unwrap_or_default();
    control.pending_resets_file.has_rows.set(!stored.is_empty());
    let stored = Arc::new(stored);
    let restore = move |owner: Rc<Shard>| {
        for reset in stored.iter() {
            let key = owner.topic(&reset.topic).map(|topic| QueueKey { topic: topic.id, queue: reset.queue });
            if let Some(key) = key.filter(|key| owner.offsets.get(*key, &reset.group) == Some(reset.offset)) {
                owner.offsets.reset(key, &reset.group, reset.offset);
            }
        }
        async {}
    };
    shard.run_on_all(restore).await;
    Ok(())
}

/// Saves the pending resets. Call before saving the consumer offsets that were collected together with them.
pub(super) async fn save(control: &Control, resets: Vec<PendingReset>) -> Result<(), StoreError> {
    let file = &control.pending_resets_file;
    if file.has_rows.replace(!resets.is_empty()) || !resets.is_empty() {
        file.table.mark_changed();
    }
    let text = run_off_shard(resets.len(), move || Ok(serde_json::to_vec(&resets).expect("numbers and texts")));
    file.table.save(&control.remote, FILE, text).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_3_is_read_and_written() {
        let text = br#"[{"topic":"T","group":"g","queue":3,"offset":90}]"#;
        assert_eq!(serde_json::to_vec(&parse(text).unwrap()).unwrap(), text);
    }
}
