//! Applies those of Apache's system properties that stand for a key. The key takes precedence, so that a run-time update
//! of it survives a restart.
use super::BrokerConfig;
use uringmq_proto::settings::listed::{Fault, Settings};
use uringmq_proto::settings::reader::Reader;
use uringmq_proto::settings::{ConfigError, ValueSource};

type Convert = fn(&str) -> Result<String, String>;

/// Each property, its key, and the conversion of its value.
const ALIASES: [(&str, &str, Convert); 5] = [
    ("rocketmq.broker.diskSpaceWarningLevelRatio", "diskSpaceWarningLevelRatio", percent),
    ("rocketmq.broker.diskSpaceCleanForciblyRatio", "diskSpaceCleanForciblyRatio", percent),
    ("rocketmq.namesrv.addr", "namesrvAddr", |text| Ok(text.to_owned())),
    ("rocketmq.namesrv.domain", "rmqAddressServerDomain", |text| Ok(text.to_owned())),
    ("rocketmq.namesrv.domain.subgroup", "rmqAddressServerSubGroup", |text| Ok(text.to_owned())),
];

fn percent(text: &str) -> Result<String, String> {
    let fraction = text.parse::<f64>().ok().filter(|fraction| (0.0..=1.0).contains(fraction));
    fraction
        .map(|fraction| format!("{:.0}", fraction * 100.0))
        .ok_or_else(|| "is not a fraction from 0 to 1".to_owned())
}

/// Returns the value that a property gives its key, or `None` if the property is not set.
fn value_of(
    config: &BrokerConfig,
    (property, key, convert): (&'static str, &str, Convert),
) -> Result<Option<String>, Fault> {
    let Some(text) = Settings::get(config, property).filter(|text| !text.is_empty()) else { return Ok(None) };
    let value = convert(&text).map_err(|why| (property, why))?;
    config.clone().put_within_limit(key, &value).map_err(|why| (property, why))?;
    Ok(Some(value))
}

/// Sets the keys that only their properties give. [`check`] reports an invalid value afterwards, with its source.
pub(super) fn apply(reader: &mut Reader<BrokerConfig>) -> Result<(), ConfigError> {
    for alias @ (property, key, _) in ALIASES {
        if !reader.is_given(key)
            && let Ok(Some(value)) = value_of(reader.config(), alias)
        {
            reader.set(key, &value, ValueSource::Flag(property))?;
        }
    }
    Ok(())
}

pub(super) fn check(config: &BrokerConfig) -> Result<(), Fault> {
    ALIASES.into_iter().try_for_each(|alias| value_of(config, alias).map(drop))
}
