//! Loads the TLS and access control settings at startup, and warns about what they leave unprotected.
use crate::control::{stamps, table_file};
use crate::server::error::RunError;
use crate::server::kept_config;
use std::path::PathBuf;
use std::sync::Arc;
use uringmq_base::kept_files;
use uringmq_base::store_reads;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_config::settings::listed::Settings;
use uringmq_security::Transport;
use uringmq_security::acl::AclStore;

/// Loads the TLS settings into `config.transport`, and loads the users. Blocking; the caller must hold the store lock.
pub(super) fn open(config: &mut BrokerConfig) -> Result<Arc<AclStore>, RunError> {
    kept_config::take_over(); // in case the program that embeds the broker has not called `kept_config::load`
    kept_files::load(|| read(config))
}

/// Fails if a start would refuse the TLS settings or the users. Writes nothing, and needs no lock. Blocking.
pub fn check(config: &BrokerConfig) -> Result<(), Box<dyn std::error::Error>> {
    Transport::load(&config.security)?.check_outgoing(config.listen_addr().ip())?;
    Ok(AclStore::check(&config.security, &config.acl, &config.store_root, rocketmq_home(config).as_deref())?)
}

fn rocketmq_home(config: &BrokerConfig) -> Option<PathBuf> {
    let given = Settings::get(config, "rocketmqHome").filter(|home| !home.is_empty()).map(PathBuf::from);
    given.or_else(|| std::env::var_os("ROCKETMQ_HOME").map(PathBuf::from))
}

fn read(config: &mut BrokerConfig) -> Result<Arc<AclStore>, RunError> {
    config.transport = Transport::load(&config.security)?;
    let home = rocketmq_home(config);
    #[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
    let position = store_reads::read(table_file::path(&config.store_root, stamps::POSITION)).unwrap_or_default();
    let is_shared = table_file::is_member(config, &position);
    let acl_store = AclStore::load(&config.security, &config.acl, &config.store_root, home.as_deref(), is_shared)?;
    let risk = (!acl_store.needs_login()).then_some("read, write and reconfigure everything");
    config.transport.review_exposure("broker", config.listen_addr().ip(), risk)?;
    Ok(Arc::new(acl_store))
}
