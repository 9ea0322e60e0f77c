//! Reads the tier's access key from the configuration file again, after a rotation.
use std::path::Path;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_config::settings::file;
use uringmq_config::settings::reader::Reader;
use uringmq_tier::{Settings, Tier};

pub(super) fn follow_file(tier: &Tier, settings: &Settings, config: &BrokerConfig) {
    if let Some(path) = config.path.clone() {
        tier.renew_keys(settings, move || read(&path));
    }
}

/// Returns the access key and the secret key, from the file and the environment.
fn read(path: &Path) -> Option<[String; 2]> {
    let mut reader = Reader::<BrokerConfig>::new(1);
    reader.file(path, &file::read(path).ok()?).and_then(|()| reader.environment()).ok()?;
    let tier = &reader.config().tier;
    Some([tier.access_key.clone(), tier.secret_key.expose().to_owned()])
}
