//! The group's value of each of its keys.
//!
//! The master changes this table through `control/settings.rs`, and the state log carries it to the slaves. It also
//! holds the few other facts on which all masters of a group must agree: the delay levels, and the tier.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use uringmq_base::units::HOUR_MS;
use uringmq_config::settings::key::Keeps;

pub type Values = BTreeMap<String, String>;
/// The keys that belong to the group.
pub type Keys = BTreeMap<&'static str, Keeps>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// The configuration of the broker at this address.
    Configuration(String),
    Request,
    /// The running value of the master at this address, which does not share its settings.
    Polled(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Configuration(address) => write!(f, "the configuration of {address}"),
            Source::Request => write!(f, "updateBrokerConfig"),
            Source::Polled(address) => write!(f, "the master at {address}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    pub value: String,
    pub source: Source,
    /// The version of the table that set this row.
    pub version: u64,
    /// A request may have overruled the members' files, so a file that nobody has edited since does not show consent.
    pub overrules_files: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Table {
    /// Counts the changes.
    pub version: u64,
    pub rows: BTreeMap<String, Row>,
    /// The delay of each level in ms, and the log offset since which every master has run with these delays.
    pub delays_since: Option<(Vec<u64>, u64)>,
    /// The tier that has the group's history, as `URL/CLUSTER/BROKER_NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<String>,
    /// Whether the group has ever left a tier, to which it may return.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_left_tier: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier_grace: Option<TierGrace>,
}

/// The tier's grace period that is in force. A lower setting could be a mistake too, so it waits for that period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TierGrace {
    pub hours: u32,
    /// The lower setting, and the tier's elapsed time in ms when it was made.
    pub lowered: Option<(u32, i64)>,
}

impl TierGrace {
    /// Returns the period in force, given the present `setting` in hours and the tier's elapsed time.
    pub fn follow(self, setting: u32, elapsed_ms: i64) -> Self {
        let lowered = self.lowered.filter(|(hours, _)| *hours <= setting);
        // The time of a new tier begins at 0.
        let since_ms = lowered.map_or(elapsed_ms, |(_, since_ms)| since_ms.min(elapsed_ms));
        let has_waited = elapsed_ms - since_ms >= i64::from(self.hours) * HOUR_MS;
        if setting >= self.hours || has_waited {
            return TierGrace { hours: setting, lowered: None };
        }
        TierGrace { lowered: Some((setting, since_ms)), ..self }
    }
}

impl Table {
    pub fn value(&self, key: &str) -> Option<&String> {
        self.rows.get(key).map(|row| &row.value)
    }

    pub fn set(&mut self, key: &str, value: &str, source: Source, overrules_files: bool) {
        self.version += 1;
        let row = Row { value: value.to_owned(), source, version: self.version, overrules_files };
        self.rows.insert(key.to_owned(), row);
    }

    /// Gives the keys that have no value yet those of the master at `address`.
    pub fn complete(&mut self, values: &Values, address: &str) {
        for (key, value) in values {
            if !self.rows.contains_key(key) {
                self.set(key, value, Source::Configuration(address.to_owned()), false);
            }
        }
    }

    /// Records the delays of a master that starts at `log_end`.
    pub fn run_with_delays(&mut self, delays_ms: &[u64], log_end: u64) {
        if self.delays_since.as_ref().is_none_or(|(known, _)| known != delays_ms) {
            self.delays_since = Some((delays_ms.to_vec(), log_end));
            self.version += 1;
        }
    }

    /// Takes the running values of a master that does not share its settings. Such a master knows only its own file, so
    /// it cannot lower what the group has decided, nor a value in `floor`.
    pub fn follow_polled(&mut self, keys: &Keys, values: &Values, address: &str, floor: &Values) {
        self.delays_since = None;
        for (key, polled) in values {
            let decided = self.rows.get(key).filter(|row| !matches!(row.source, Source::Polled(_)));
            let least = decided.map(|row| &row.value).or(floor.get(key));
            let value = match least {
                Some(least) if keys[key.as_str()].keeps_more(least, polled) => least.clone(),
                _ => polled.clone(),
            };
            if self.value(key) != Some(&value) {
                self.set(key, &value, Source::Polled(address.to_owned()), true);
            }
        }
    }
}

#[cfg(test)]
mod tests;
