//! A store from `store restore --read-only`. It has production's names and is often started with production's file, so
//! the store itself keeps its broker away from production.
#![expect(clippy::disallowed_methods, reason = "runs on the main thread")]
use std::io;
use std::path::Path;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole};
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::store_files::{COMMIT_LOG, READ_ONLY};

pub(super) const NOTICE: &str = "this store is from `store restore --read-only`: it never writes to the tier, has no \
     controller or master, and registers only with readOnlyNamesrvAddr or the NameServer of `standalone`";

pub fn is_read_only_store(root: &Path) -> bool {
    READ_ONLY.exists(root)
}

pub(super) fn mark(root: &Path) -> io::Result<()> {
    READ_ONLY.copies(root).iter().try_for_each(|path| std::fs::write(path, format!("{NOTICE}\n")))
}

pub(super) fn unmark(root: &Path) -> io::Result<()> {
    READ_ONLY.copies(root).iter().filter(|path| path.exists()).try_for_each(std::fs::remove_file)
}

/// Keeps the commit log inside the store, because the configured directories are production's.
pub(super) fn use_own_log(config: &mut BrokerConfig) {
    config.commit_log_dir = COMMIT_LOG.path(&config.store_root);
    config.read_only_log_dirs.clear();
}

/// Makes the broker of a read-only store a lone master. `has_namesrv` says whether this process runs a NameServer,
/// which has the port of the first address.
pub(super) fn isolate(config: &mut BrokerConfig, has_namesrv: bool) {
    if !is_read_only_store(&config.store_root) {
        return;
    }
    config.tier.is_read_only = true;
    use_own_log(config);
    config.operation_log_path.clear();
    config.controller_mode = false;
    config.role = BrokerRole::AsyncMaster;
    config.broker_id = 0;
    config.total_replicas = 1;
    // A run-time update must not be written to production's file.
    config.path = None;
    config.namesrv_by_address_server = false;
    config.namesrv_by_dns = false;
    let bound = config.listen_addr().ip();
    let configured = std::mem::replace(&mut config.namesrv_addr, config.tier.read_only_namesrv.clone());
    if has_namesrv && let Some(mut own) = configured.0.into_iter().next() {
        // Any other host may be production's NameServer.
        let is_this_host = own.host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback() || ip == bound);
        if !is_this_host {
            "127.0.0.1".clone_into(&mut own.host);
        }
        config.namesrv_addr.0.push(own);
    }
}
