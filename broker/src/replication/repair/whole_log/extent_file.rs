//! `config/logExtent.json`: what a replica's log should contain, so that a start can tell a loss from expiry. A broker
//! that has never had a peer has no such file. Without it, the log is taken as it is until a peer says more.
use std::path::PathBuf;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::repair::extent::Extent;
use uringmq_broker_shard::Io;
use uringmq_proto::store_files::LOG_EXTENT;
use uringmq_store::StoreError;
use uringmq_store::state::small_file::SmallFile;

pub(super) fn path(config: &BrokerConfig) -> PathBuf {
    LOG_EXTENT.path(&config.store_root)
}

/// Returns `None` if the file is missing, damaged, or describes another log.
pub(super) async fn load(io: &Io, config: &BrokerConfig) -> Option<Extent> {
    let extent: Extent = LOG_EXTENT.load(io, &config.store_root).await.ok()??;
    extent.fits(config).then_some(extent)
}

pub(super) async fn save(io: &Io, config: &BrokerConfig, extent: &Extent) -> Result<(), StoreError> {
    if extent.peers.is_empty() {
        return Ok(());
    }
    LOG_EXTENT.save(io, &config.store_root, extent).await
}
