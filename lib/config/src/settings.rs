//! Configuration handling shared by the broker, the NameServer and the controller. This file defines [`Settings`],
//! typed values, the source of a value, and the error that reports both.
//! Apache's servers ignore a value that they cannot parse; UringMQ reports an error.
pub mod audited;
mod doubt;
pub mod environment;
pub mod file;
mod ignored;
mod java_options;
pub mod key;
pub mod listed;
pub mod manual;
pub mod reader;
pub mod refused;
pub mod security;
pub mod unmet;
pub mod update;

use crate::properties::{self, PropertiesError};
use key::Effect;
use listed::{ByCores, Listed, UpdateError};
use reader::{Loaded, Reader};
use refused::Refused;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use thiserror::Error;
use update::{Pending, Update};

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueSource {
    File {
        path: PathBuf,
        line: usize,
    },
    Flag(&'static str),
    Environment(&'static str),
    /// No source set the key, so it has its default value.
    Default,
}

impl fmt::Display for ValueSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValueSource::File { path, line } => write!(f, "{} line {line}", path.display()),
            ValueSource::Flag(flag) => write!(f, "flag {flag}"),
            ValueSource::Environment(name) => write!(f, "environment variable {name}"),
            ValueSource::Default => write!(f, "default"),
        }
    }
}

/// A configuration error that prevents startup.
#[derive(Debug, Error)]
pub enum ConfigError {
    #[error("configuration file {path} cannot be read: {source}")]
    Read { path: PathBuf, source: std::io::Error },
    #[error("configuration file {path}, {source}")]
    Syntax { path: PathBuf, source: PropertiesError },
    /// An invalid value. `why` continues the sentence after the value, as in "is not a whole number".
    #[error("{place}: {key} = '{value}' {why}")]
    Value { place: ValueSource, key: String, value: String, why: String },
}

/// A type that a configuration key may have.
pub trait ConfigValue: Sized {
    /// Parses trimmed text. The error is a phrase that follows the value in a message, such as "is not a whole number".
    fn read(text: &str) -> Result<Self, String>;
    /// Formats the value so that `read` can parse it back.
    fn show(&self) -> String;
    /// Describes the accepted values, for the configuration reference.
    fn values() -> String {
        "text".to_owned()
    }
}

/// Parses `text` into `field`. A helper for [`listed_config!`](crate::listed_config).
pub fn read_into<T: ConfigValue>(field: &mut T, text: &str) -> Result<(), String> {
    T::read(text).map(|value| *field = value)
}

macro_rules! whole_numbers {
    ($($number:ty),*) => {$(
        impl ConfigValue for $number {
            fn read(text: &str) -> Result<Self, String> {
                text.parse().map_err(|_| {
                    format!("is not a whole number from {} to {}", <$number>::MIN, <$number>::MAX)
                })
            }
            fn show(&self) -> String {
                self.to_string()
            }
            fn values() -> String {
                match (Self::read("-1"), Self::read("65536")) {
                    (Ok(_), _) => "whole number".to_owned(),
                    (_, Err(_)) => format!("0 to {}", <$number>::MAX),
                    (_, Ok(_)) => "0 or more".to_owned(),
                }
            }
        }
    )*};
}
whole_numbers!(u8, u16, u32, u64, usize, i32, i64);

impl ConfigValue for bool {
    fn read(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("true") {
            Ok(true)
        } else if text.eq_ignore_ascii_case("false") {
            Ok(false)
        } else {
            Err("is neither true nor false".to_owned())
        }
    }
    fn show(&self) -> String {
        self.to_string()
    }
    fn values() -> String {
        "true, false".to_owned()
    }
}

impl ConfigValue for String {
    fn read(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }
    fn show(&self) -> String {
        self.clone()
    }
}

impl ConfigValue for PathBuf {
    fn read(text: &str) -> Result<Self, String> {
        Ok(PathBuf::from(text))
    }
    fn show(&self) -> String {
        self.display().to_string()
    }
}

/// Trims a value. Rejects invalid UTF-8, and control characters, which could add lines when the value is saved.
pub fn readable(value: &str) -> Result<&str, String> {
    let value = value.trim();
    if value.contains(char::is_control) {
        return Err("contains a control character".to_owned());
    }
    if value.contains(char::REPLACEMENT_CHARACTER) {
        return Err("is not UTF-8".to_owned());
    }
    Ok(value)
}

/// Loading, validating and updating a server's configuration. It combines the key table from `Listed` with the server's
/// own rules.
pub trait Settings: Listed {
    /// Keys that can never be updated at run time, regardless of `configBlackList`.
    const NEVER_UPDATED: &'static [&'static str];
    /// Apache's keys that this server ignores, with their defaults. A non-default value causes a warning, but still
    /// appears in the reported configuration.
    const ACCEPTED: &'static [(&'static str, &'static str)];
    const ACCEPTED_BY_CORES: &'static [ByCores] = &[];
    /// Whether an ignored key's value must have the same type as its default. If false, a wrong type only causes a
    /// warning.
    const CHECKS_IGNORED: bool = false;
    /// Values that prevent startup, in addition to [`security::REFUSED_SECURITY_SETTINGS`].
    const REFUSED: &'static [Refused] = &[];
    /// Wrong key names that appear in old tutorials and that no release understands, each paired with the correct name.
    const MISSPELT: &'static [(&'static str, &'static str)] = &[];

    /// Validates constraints that the per-key limits cannot express. The error has the offending key and the reason.
    fn check(&self) -> Result<(), (&'static str, String)>;
    /// Additional keys, separated by `;`, that cannot be updated at run time.
    fn black_list(&self) -> &str;
    /// Called after the file at `path` has been read. `names` reports whether a key was set explicitly.
    fn read_from(&mut self, path: &Path, names: impl Fn(&str) -> bool);

    /// Called when all sources have been read. `is_given` reports whether any of them set a key.
    fn record_given_keys(&mut self, is_given: impl Fn(&str) -> bool) {
        let _ = is_given;
    }

    /// Whether the configured paths already hold data. If so, a suspicious value causes a warning instead of preventing
    /// startup.
    fn has_data(&self) -> bool {
        false
    }

    /// Loads the defaults, overridden by `file` and then by the [environment]. Also returns warnings, which the caller
    /// should log once each.
    ///
    /// # Errors
    /// Fails if the file cannot be read or a value is invalid. The error for a value names its key, file and line.
    fn load(file: Option<&Path>) -> Result<(Self, Vec<String>), ConfigError> {
        Self::load_marked(file).map(Loaded::into_parts)
    }

    /// As [`Settings::load`], with the source of each value.
    fn load_marked(file: Option<&Path>) -> Result<Loaded<Self>, ConfigError> {
        Self::read_marked(file, &file.map(file::read).transpose()?.unwrap_or_default())
    }

    /// Like [`Settings::load`], but parses `text` instead of reading the file.
    fn from_text(path: &Path, text: &str) -> Result<(Self, Vec<String>), ConfigError> {
        Self::read_marked(Some(path), text).map(Loaded::into_parts)
    }

    /// Like [`Settings::load_marked`], but parses `text` instead of reading the file.
    fn read_marked(path: Option<&Path>, text: &str) -> Result<Loaded<Self>, ConfigError> {
        let mut reader = Reader::new(1);
        if let Some(path) = path {
            reader.file(path, text)?;
        }
        reader.environment()?;
        reader.finish(|_, _| Ok(()))
    }

    /// Sets a key. The value of an unknown key is kept in `others`.
    fn put(&mut self, key: &str, value: &str) -> Result<(), String> {
        self.put_within_limit(key, readable(value)?).map(drop)
    }

    /// Sets a key from trimmed text. If the value was clamped to the key's range, returns the clamped value.
    fn put_within_limit(&mut self, key: &str, text: &str) -> Result<Option<i64>, String> {
        let clamped = Self::key(key).map_or(Ok(None), |key| key.admit(text))?;
        let used = clamped.map(|number| number.to_string());
        if let Some(outcome) = self.assign(key, used.as_deref().unwrap_or(text)) {
            return outcome.map(|()| clamped);
        }
        if Self::CHECKS_IGNORED
            && let Some(default) = Self::ignored_default(key, 1)
        {
            ignored::check_kind(&default, text)?;
        }
        self.others_mut().insert(key.to_owned(), text.to_owned());
        Ok(None)
    }

    /// The default of an ignored key; `None` for any other key.
    fn ignored_default(key: &str, cpus: usize) -> Option<String> {
        if Self::keys().iter().any(|row| row.name == key && row.effect == Effect::Inert) {
            return Settings::get(&Self::default(), key);
        }
        let fixed = Self::ACCEPTED.iter().find(|row| row.0 == key).map(|row| row.1.to_owned());
        fixed.or_else(|| Self::ACCEPTED_BY_CORES.iter().find(|row| row.0 == key).map(|row| row.1(cpus).to_string()))
    }

    /// All rules for values that prevent startup.
    fn refused() -> impl Iterator<Item = &'static Refused> {
        security::REFUSED_SECURITY_SETTINGS.iter().chain(Self::REFUSED)
    }

    /// Finds the first value that prevents startup. Returns the key, the value and the reason for the error message.
    fn refusal(&self) -> Option<(&str, &str, String)> {
        self.others().iter().find_map(|(key, value)| {
            let refused = Self::refused().find(|refused| refused.hits(key, value))?;
            Some((key.as_str(), value.as_str(), format!("is not supported: {}", refused.why)))
        })
    }

    /// Returns a copy with the properties in `text` applied, all or nothing. Unknown keys are skipped.
    fn update(&self, text: &str) -> Result<Self, UpdateError> {
        Update::of_request(self, &Pending::new(), text).map(|update| update.next)
    }

    /// Returns the values of all known keys and of the file's unknown keys, with secrets masked. `cpus` determines the
    /// defaults that depend on the core count.
    fn values(&self, cpus: usize) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        all.extend(Self::ACCEPTED.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())));
        all.extend(Self::ACCEPTED_BY_CORES.iter().map(|(key, size)| ((*key).to_owned(), size(cpus).to_string())));
        all.extend(self.others().clone());
        all.extend(self.rows().into_iter().map(|(key, text)| (key.to_owned(), text)));
        for (key, value) in &mut all {
            security::hide(key, value);
        }
        all
    }

    /// [`Settings::values`] as a list sorted by key.
    fn effective(&self) -> Vec<(String, String)> {
        self.values(1).into_iter().collect()
    }

    /// Returns the value of `key`, or `None` if the key is neither known nor set.
    fn get(&self, key: &str) -> Option<String> {
        self.values(1).remove(key)
    }

    /// A warning about each key that was given a value without effect.
    fn unhonoured(&self, cpus: usize) -> Vec<String> {
        self.others().iter().filter_map(|(key, value)| reader::not_honoured::<Self>(key, value, cpus)).collect()
    }

    /// Sorted `key=value` lines.
    fn to_text(&self) -> String {
        properties::write(&mut self.effective())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round<T: ConfigValue + PartialEq + fmt::Debug>(text: &str, want: T) {
        let value = T::read(text).unwrap();
        assert_eq!(T::read(&value.show()).as_ref(), Ok(&want), "{text} shown");
        assert_eq!(value, want, "{text}");
    }

    #[test]
    fn numbers_are_ascii_digits_and_nothing_else() {
        round("10911", 10911u16);
        round("-1", -1i64);
        for bad in ["", "1 2", "1_000", "１２", "0x10", "1.5", "65536", "-1", "10911 # port", "yes"] {
            assert!(u16::read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn booleans_are_true_or_false_in_any_case() {
        for (text, want) in [("true", true), ("True", true), ("FALSE", false)] {
            round(text, want);
        }
        for bad in ["", "yes", "1", "on", "t", "true x"] {
            assert!(bool::read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn values_with_control_characters_or_invalid_utf8_are_rejected() {
        assert_eq!(readable(" a b \r"), Ok("a b"));
        assert!(readable("a\nb=c").is_err());
        assert!(readable("\u{fffd}").is_err());
    }
}
