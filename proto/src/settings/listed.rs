//! A configuration as a table of keys. The broker, the NameServer and the controller each declare theirs with
//! [`listed_config!`](crate::listed_config) and [`Settings`].
use super::key::{Effect, Key};
use super::reader::{Loaded, Reader};
use super::refused::Refused;
use super::update::{Pending, Update};
use super::{ConfigError, file, ignored, readable, security};
use crate::codes::response;
use crate::properties;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// A key and what is wrong with its value.
pub type Fault = (&'static str, String);

pub(super) const NAMES_A_PATH: &str = "names a path, which only the configuration file may change";
pub(super) const IS_GUARDED: &str = "is a security setting, which only the configuration file may change";

/// Why a run-time update is refused; nothing of it was applied.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum UpdateError {
    #[error("Can not update config in black list.")]
    BlackList,
    #[error("string2Properties error")]
    Syntax,
    #[error("{key} = '{value}' {why}")]
    Value { key: String, value: String, why: String },
}

impl UpdateError {
    /// The response code.
    pub fn code(&self) -> i32 {
        match self {
            UpdateError::BlackList => response::NO_PERMISSION,
            UpdateError::Value { why, .. } if why == NAMES_A_PATH || why == IS_GUARDED => response::NO_PERMISSION,
            UpdateError::Syntax | UpdateError::Value { .. } => response::SYSTEM_ERROR,
        }
    }
}

/// What [`listed_config!`](crate::listed_config) makes of a list of keys.
pub trait Listed: Clone + Default {
    /// Sets a key of the list from trimmed text; `None` when the key is not in it.
    fn assign(&mut self, key: &str, text: &str) -> Option<Result<(), String>>;
    /// Key and value of every row, in the order of the list.
    fn rows(&self) -> Vec<(&'static str, String)>;
    /// Values given for keys that are not in the list.
    fn others(&self) -> &BTreeMap<String, String>;
    fn others_mut(&mut self) -> &mut BTreeMap<String, String>;

    /// The keys of the list, in its order.
    fn keys() -> &'static [Key] {
        &[]
    }

    /// The row of a key that is honoured.
    fn key(name: &str) -> Option<&'static Key> {
        Self::keys().iter().find(|key| key.name == name && key.effect != Effect::Inert)
    }
}

/// An ignored key whose default follows the number of cores.
pub type ByCores = (&'static str, fn(usize) -> usize);

/// A configuration by its list and what is its own.
pub trait Settings: Listed {
    /// No update at run time may name these, whatever the black list says.
    const NEVER_UPDATED: &'static [&'static str];
    /// Apache's keys that are ignored here, with their defaults. Another value is listed back, with a warning.
    const ACCEPTED: &'static [(&'static str, &'static str)];
    const ACCEPTED_BY_CORES: &'static [ByCores] = &[];
    /// Whether an ignored key's value must be of its default's type. Otherwise another type only warns.
    const CHECKS_IGNORED: bool = false;
    /// Values that stop the start, besides [`security::PROMISES`].
    const REFUSED: &'static [Refused] = &[];
    /// Keys of old articles that no release understands, with the right one.
    const MISSPELT: &'static [(&'static str, &'static str)] = &[];

    /// What must hold beyond the limits of single keys: the key that is wrong, and why.
    fn check(&self) -> Result<(), (&'static str, String)>;
    /// Keys, separated by `;`, that a run-time update may not touch, either.
    fn black_list(&self) -> &str;
    /// It was read from this file, which names these keys.
    fn read_from(&mut self, path: &Path, names: impl Fn(&str) -> bool);

    /// Whether a server has stored something under these paths. A doubtful value then only warns.
    fn has_data(&self) -> bool {
        false
    }

    /// Defaults, then the file. The second value holds warnings, to be logged once each.
    ///
    /// # Errors
    /// A file that cannot be read, and a value that cannot be: with key, file and line.
    fn load(file: Option<&Path>) -> Result<(Self, Vec<String>), ConfigError> {
        Self::load_marked(file).map(Loaded::into_parts)
    }

    /// As [`Settings::load`], with the source of each value.
    fn load_marked(file: Option<&Path>) -> Result<Loaded<Self>, ConfigError> {
        Self::read_marked(file, &file.map(file::read).transpose()?.unwrap_or_default())
    }

    /// [`Settings::load`] with the file's text given.
    fn from_text(path: &Path, text: &str) -> Result<(Self, Vec<String>), ConfigError> {
        Self::read_marked(Some(path), text).map(Loaded::into_parts)
    }

    /// [`Settings::load_marked`] with the file's text given.
    fn read_marked(path: Option<&Path>, text: &str) -> Result<Loaded<Self>, ConfigError> {
        let mut reader = Reader::new(1);
        if let Some(path) = path {
            reader.file(path, text)?;
        }
        reader.finish(|_, _| Ok(()))
    }

    /// Sets a key, known or not.
    fn put(&mut self, key: &str, value: &str) -> Result<(), String> {
        self.put_within_limit(key, readable(value)?).map(drop)
    }

    /// Sets a key from trimmed text. Returns the value that was used instead of one that is clamped.
    fn put_within_limit(&mut self, key: &str, text: &str) -> Result<Option<i64>, String> {
        let clamped = Self::key(key).map_or(Ok(None), |key| key.admit(text))?;
        let used = clamped.map(|number| number.to_string());
        if let Some(outcome) = self.assign(key, used.as_deref().unwrap_or(text)) {
            return outcome.map(|()| clamped);
        }
        if let Some(default) = Self::ignored_default(key, 1).filter(|_| Self::CHECKS_IGNORED) {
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

    /// Every value that stops the start.
    fn refused() -> impl Iterator<Item = &'static Refused> {
        security::PROMISES.iter().chain(Self::REFUSED)
    }

    /// The first key with a refused value: the key, the value, and the text that follows it in the message.
    fn refusal(&self) -> Option<(&str, &str, String)> {
        self.others().iter().find_map(|(key, value)| {
            let refused = Self::refused().find(|refused| refused.hits(key, value))?;
            Some((key.as_str(), value.as_str(), format!("is not supported: {}", refused.why)))
        })
    }

    /// Applies an update's text to a copy: all of it or nothing. Keys that nobody knows are left out.
    fn update(&self, text: &str) -> Result<Self, UpdateError> {
        Update::of_request(self, &Pending::new(), text).map(|update| update.next)
    }

    /// Every known key with its value, and the unknown keys of the file, on a machine with so many cores. Secrets are hidden.
    fn values(&self, cpus: usize) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        all.extend(Self::ACCEPTED.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())));
        all.extend(Self::ACCEPTED_BY_CORES.iter().map(|(key, size)| ((*key).to_owned(), size(cpus).to_string())));
        all.extend(self.others().clone());
        all.extend(self.rows().into_iter().map(|(key, text)| (key.to_owned(), text)));
        all.iter_mut().for_each(|(key, value)| security::hide(key, value));
        all
    }

    /// [`Settings::values`] as a list sorted by key.
    fn effective(&self) -> Vec<(String, String)> {
        self.values(1).into_iter().collect()
    }

    /// One value; `None` for a key that nobody knows.
    fn get(&self, key: &str) -> Option<String> {
        self.values(1).remove(key)
    }

    /// A warning about each key that was given a value without effect.
    fn unhonoured(&self, cpus: usize) -> Vec<String> {
        self.others().iter().filter_map(|(key, value)| super::reader::not_honoured::<Self>(key, value, cpus)).collect()
    }

    /// Sorted `key=value` lines.
    fn to_text(&self) -> String {
        properties::write(&mut self.effective())
    }
}

/// The user's home directory, below which Apache's default paths lie.
pub fn home() -> PathBuf {
    std::env::home_dir().unwrap_or_else(|| PathBuf::from("."))
}

/// One row a key: `/// description "key" => field: Type = default, Effect, limit;`. The effect (`AtOnce` if left out) and the limit
/// (a range or a [`Limit`](crate::settings::key::Limit)) are optional. `["Heading"]` before a row starts a section of the manual.
/// From the list come the struct, with its `own` fields behind it, the defaults, reading, printing and the manual. `shared { field: Type; }` adds the
/// keys of other lists, and `guarded { field: Type; }` adds them as keys that only the file may change.
#[macro_export]
macro_rules! listed_config {
    (
        $(#[$about:meta])* $name:ident
        own { $( $(#[$own_doc:meta])* $own_vis:vis $own:ident: $own_kind:ty = $own_default:expr; )* }
        $(shared { $( $common:ident: $common_kind:ty; )* })?
        $(guarded { $( $part:ident: $part_kind:ty; )* })?
        $(
            $([$section:literal])? $(#[doc = $doc:literal])*
            $key:literal => $field:ident: $kind:ty = $default:expr $(, $effect:ident $(, $limit:expr)?)?;
        )*
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug)]
        pub struct $name {
            $( $(#[doc = $doc])* pub $field: $kind, )*
            $( $(#[$own_doc])* $own_vis $own: $own_kind, )*
            $($( pub $common: $common_kind, )*)?
            $($( pub $part: $part_kind, )*)?
            /// Values given for keys that are not in the list.
            others: std::collections::BTreeMap<String, String>,
        }

        impl Default for $name {
            /// The defaults of the table; the paths are below the user's home directory.
            fn default() -> Self {
                $name {
                    $( $field: $default, )*
                    $( $own: $own_default, )*
                    $($( $common: Default::default(), )*)?
                    $($( $part: Default::default(), )*)?
                    others: Default::default(),
                }
            }
        }

        impl $crate::settings::listed::Listed for $name {
            fn assign(&mut self, key: &str, text: &str) -> Option<Result<(), String>> {
                match key {
                    $( $key => Some($crate::settings::read_into(&mut self.$field, text)), )*
                    _ => None
                        $($( .or_else(|| $crate::settings::listed::Listed::assign(&mut self.$common, key, text)) )*)?
                        $($( .or_else(|| $crate::settings::listed::Listed::assign(&mut self.$part, key, text)) )*)?,
                }
            }
            fn rows(&self) -> Vec<(&'static str, String)> {
                let own = vec![$( ($key, $crate::settings::ConfigValue::show(&self.$field)) ),*];
                [
                    own
                    $($(, $crate::settings::listed::Listed::rows(&self.$common) )*)?
                    $($(, $crate::settings::listed::Listed::rows(&self.$part) )*)?
                ].concat()
            }
            fn others(&self) -> &std::collections::BTreeMap<String, String> {
                &self.others
            }
            fn others_mut(&mut self) -> &mut std::collections::BTreeMap<String, String> {
                &mut self.others
            }
            fn keys() -> &'static [$crate::settings::key::Key] {
                use $crate::settings::key::{Effect, Key};
                static KEYS: std::sync::LazyLock<Vec<Key>> = std::sync::LazyLock::new(|| [vec![$(
                    Key::of::<$kind>(
                        [concat!($($section)?), $key, stringify!($field), concat!($($doc),*)],
                        &[$(Effect::$effect)?],
                        &[$($(($limit).into())?)?],
                    )
                ),*]
                    $($(, <$common_kind as $crate::settings::listed::Listed>::keys().to_vec() )*)?
                    $($(, Key::guarded(<$part_kind as $crate::settings::listed::Listed>::keys()) )*)?
                ].concat());
                &KEYS
            }
        }
    };
}
