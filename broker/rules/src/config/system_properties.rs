//! Applies those of Apache's system properties that stand for a key. The key takes precedence, so that a run-time update
//! of it survives a restart.
use super::BrokerConfig;
use uringmq_config::settings::listed::{Fault, Settings};
use uringmq_config::settings::reader::Reader;
use uringmq_config::settings::{ConfigError, ValueSource};

/// A property, its key, and its value in the form of that key.
type Alias = (&'static str, &'static str, Result<String, String>);

/// Returns the properties that are set.
fn aliases(config: &BrokerConfig) -> Vec<Alias> {
    let fractions = [
        ("rocketmq.broker.diskSpaceWarningLevelRatio", "diskSpaceWarningLevelRatio", &config.disk_full_property),
        ("rocketmq.broker.diskSpaceCleanForciblyRatio", "diskSpaceCleanForciblyRatio", &config.disk_force_property),
    ];
    let texts = [
        ("rocketmq.namesrv.addr", "namesrvAddr", &config.namesrv_addr_property),
        ("rocketmq.namesrv.domain", "rmqAddressServerDomain", &config.address_server_property),
        ("rocketmq.namesrv.domain.subgroup", "rmqAddressServerSubGroup", &config.address_server_group_property),
    ];
    let is_set = |(_, _, text): &(&str, &str, &String)| !text.is_empty();
    let fractions = fractions.into_iter().filter(is_set).map(|(property, key, text)| (property, key, percent(text)));
    let texts = texts.into_iter().filter(is_set).map(|(property, key, text)| (property, key, Ok(text.clone())));
    fractions.chain(texts).collect()
}

fn percent(text: &str) -> Result<String, String> {
    let fraction = text.parse::<f64>().ok().filter(|fraction| (0.0..=1.0).contains(fraction));
    fraction
        .map(|fraction| format!("{:.0}", fraction * 100.0))
        .ok_or_else(|| "is not a fraction from 0 to 1".to_owned())
}

/// Returns the value that a property gives its key, if the key accepts it.
fn value_of(config: &BrokerConfig, (property, key, value): Alias) -> Result<String, Fault> {
    let value = value.map_err(|why| (property, why))?;
    config.clone().put_within_limit(key, &value).map_err(|why| (property, why))?;
    Ok(value)
}

/// Sets the keys that only their properties give. [`check`] reports an invalid value afterwards, with its source.
pub(super) fn apply(reader: &mut Reader<BrokerConfig>) -> Result<(), ConfigError> {
    for alias @ (property, key, _) in aliases(reader.config()) {
        let Ok(value) = value_of(reader.config(), alias) else { continue };
        if reader.is_given(key) {
            reader.warn_if_outranked(property, key, &value);
        } else {
            reader.set(key, &value, ValueSource::Flag(property))?;
        }
    }
    Ok(())
}

pub(super) fn check(config: &BrokerConfig) -> Result<(), Fault> {
    aliases(config).into_iter().try_for_each(|alias| value_of(config, alias).map(drop))
}

#[cfg(test)]
mod tests;
