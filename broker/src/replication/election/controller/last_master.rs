//! `config/lastMaster.json`: the master that a slave last knew, for a restart while the controllers are down. It is only a
//! hint, which that master must confirm, so a lost, old or damaged file at worst makes the start wait for a controller.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use uringmq_broker_rules::replication::view::View;
use uringmq_broker_shard::Shard;
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::store_files::LAST_MASTER;
use uringmq_store::StoreError;
use uringmq_store::state::small_file::SmallFile;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::replication) struct LastMaster {
    /// The slave's own id and address. A copy of its store at another address must not act under that id.
    pub own_id: i64,
    pub own_address: String,
    pub id: i64,
    pub address: String,
    pub sync_state_set: BTreeSet<i64>,
}

impl LastMaster {
    /// Returns `None` unless `view` names another broker as master.
    pub(crate) fn of(view: &View, own_id: i64, own_address: String) -> Option<Self> {
        let master = view.master.clone().filter(|master| master.id != own_id)?;
        Some(LastMaster {
            own_id,
            own_address,
            id: master.id,
            address: master.address,
            sync_state_set: view.set.clone(),
        })
    }

    #[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
    pub(crate) fn read(root: &Path) -> Option<Self> {
        LAST_MASTER.read_copy(&LAST_MASTER.path(root)).ok()
    }

    pub(crate) async fn save(&self, shard: &Shard) -> Result<(), StoreError> {
        LAST_MASTER.save(&shard.io, &shard.config().store_root, self).await
    }
}
