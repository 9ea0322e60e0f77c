//! Persists, in `config/consumerMembers.json`, the members that the next start awaits. Consumers send their heartbeats
//! to slaves too, so each replica keeps its own file, which also serves it after a failover.
//!
//! The file has a [`Row`] for each group. `members.rs` periodically sets those of the changed groups, and saves.
//! To *await* a member is to keep its share of the queues for a grace period, in which it can reconnect.
use crate::control::Control;
use crate::control::table_file::{self, TableFile};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::subscriptions::Terms;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::OFFSET_ROWS;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::store_files;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

const FILE: &str = store_files::MEMBERS.name();
pub(super) const SAVE: Task = Task::Save(FILE);

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Row {
    pub group: Arc<str>,
    /// The client ids to await.
    pub ids: BTreeSet<Arc<str>>,
    /// The subscriptions that a strict group requires of all its members.
    pub required: Option<Arc<Terms>>,
}

#[derive(Default)]
pub(super) struct MembersFile {
    loaded: RefCell<Vec<Row>>,
    rows: RefCell<BTreeMap<Arc<str>, Arc<Row>>>,
    table: TableFile,
}

fn parse(text: &[u8]) -> Result<Vec<Row>, serde_json::Error> {
    serde_json::from_slice(text)
}

impl MembersFile {
    pub(crate) async fn load(io: &Io, config: &BrokerConfig) -> Result<Self, StoreError> {
        let loaded = table_file::load_if_readable(io, config, FILE, parse).await?.unwrap_or_default();
        Ok(MembersFile { loaded: loaded.into(), ..MembersFile::default() })
    }

    /// Returns the rows that were saved before the restart. The next save keeps only those that were set again.
    pub(crate) fn take_loaded(&self) -> Vec<Row> {
        let loaded = self.loaded.take();
        if !loaded.is_empty() {
            self.table.mark_changed();
        }
        loaded
    }

    /// Replaces a group's row. A single member needs none, because nobody else could take its queues.
    pub(crate) fn set(&self, row: Row) {
        let mut rows = self.rows.borrow_mut();
        let before = rows.remove(&row.group);
        let after = (row.ids.len() > 1 || row.required.is_some()).then(|| Arc::new(row));
        if before != after {
            self.table.mark_changed();
        }
        rows.extend(after.map(|row| (row.group.clone(), row)));
    }

    /// Saves the rows if they have changed. Without them, a restart may rebalance the groups.
    pub(crate) async fn save(&self, control: &Remote<Control>) {
        let saved = self.table.save(control, FILE, async { Ok(self.encode().await) }).await;
        control.shard.report(SAVE, &saved);
    }

    /// Copies the rows a page at a time, so that a large table does not stall the shard. A row that changes meanwhile
    /// marks the file as changed again.
    async fn encode(&self) -> Vec<u8> {
        let mut all: Vec<Arc<Row>> = Vec::new();
        let mut entries = 0;
        loop {
            let page = self.page_after(all.last().map_or("", |last| &last.group));
            if page.is_empty() {
                return run_off_shard(entries, move || serde_json::to_vec(&all).expect("texts")).await;
            }
            entries += page.iter().map(|row| 1 + row.ids.len()).sum::<usize>();
            all.extend(page);
            yield_to_io().await;
        }
    }

    fn page_after(&self, group: &str) -> Vec<Arc<Row>> {
        let rows = self.rows.borrow();
        let later = rows.range::<str, _>((Bound::Excluded(group), Bound::Unbounded));
        later.take(OFFSET_ROWS).map(|(_, row)| row.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_read_and_written() {
        let text = br#"[{"group":"g","ids":["a","b"],"required":{"filters":{"T":"A"},"text":"T (A)"}}]"#;
        assert_eq!(serde_json::to_vec(&parse(text).unwrap()).unwrap(), text);
    }
}
