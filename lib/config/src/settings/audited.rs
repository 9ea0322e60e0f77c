//! An update of a server's configuration as the audit trail shows it: only known keys, and no secrets.
use super::listed::Settings;
use super::security::shown;
use super::update::Pending;
use crate::properties;
use std::collections::BTreeMap;

pub type Values = BTreeMap<String, String>;

/// The values that the `body` of a request asks for. An unknown key may be a misplaced secret.
pub fn requested<C: Settings>(body: &[u8]) -> Values {
    let pairs = properties::parse(&String::from_utf8_lossy(body)).unwrap_or_default();
    let known = pairs.into_iter().filter(|pair| C::key(&pair.key).is_some());
    known.map(|pair| (pair.key.clone(), shown(&pair.key, &pair.value).to_owned())).collect()
}

/// The subject of a record about the `requested` keys.
pub fn subject(requested: &Values) -> String {
    if requested.is_empty() {
        return "an unknown setting".to_owned();
    }
    format!("setting {}", Vec::from_iter(requested.keys().cloned()).join(", "))
}

/// The present values of the `requested` keys. One that waits for a restart counts.
pub fn present<C: Settings>(config: &C, pending: &Pending, requested: &Values) -> Values {
    let value = |key: &String| {
        let value = pending.get(key).cloned().or_else(|| Settings::get(config, key))?;
        Some((key.clone(), shown(key, &value).to_owned()))
    };
    requested.keys().filter_map(value).collect()
}
