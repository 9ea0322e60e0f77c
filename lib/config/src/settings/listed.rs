//! A configuration as a table of keys. The broker, the NameServer and the controller each declare theirs with
//! [`listed_config!`](crate::listed_config) and [`Settings`].
//!
//! A row says when an update applies: `AtOnce`, at a `Restart`, or never (`Inert`). *Guarded* keys are security
//! settings, which only the file may change. *Accepted* keys are Apache's that have no row and no effect.
pub use super::Settings;
use super::key::{Effect, Key};
use std::collections::BTreeMap;
use std::path::PathBuf;
use thiserror::Error;
use uringmq_proto::codes::response;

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

/// Access to a configuration's fields by key name. [`listed_config!`](crate::listed_config) implements it.
pub trait Listed: Clone + Default {
    /// Sets a declared key from trimmed text. Returns `None` if the key is not declared.
    fn assign(&mut self, key: &str, text: &str) -> Option<Result<(), String>>;
    /// Returns every declared key with its value, in declaration order.
    fn rows(&self) -> Vec<(&'static str, String)>;
    /// The values given for undeclared keys, which are ignored or unknown.
    fn others(&self) -> &BTreeMap<String, String>;
    fn others_mut(&mut self) -> &mut BTreeMap<String, String>;

    /// The declared keys, in declaration order.
    fn keys() -> &'static [Key] {
        &[]
    }

    /// Returns the definition of a key, unless the key is undeclared or has no effect.
    fn key(name: &str) -> Option<&'static Key> {
        Self::keys().iter().find(|key| key.name == name && key.effect != Effect::Inert)
    }
}

/// An ignored key, and a function that computes its default from the number of cores.
pub type ByCores = (&'static str, fn(usize) -> usize);

/// The user's home directory, below which Apache's default paths lie.
pub(crate) fn home() -> PathBuf {
    std::env::home_dir().unwrap_or_else(|| PathBuf::from("."))
}

/// The directory in which `entry`, such as `store`, lies by default. It is [`home`], unless Apache's variables give a
/// `user.home` and the entry does not exist yet.
pub fn home_for(entry: &str) -> PathBuf {
    super::java_options::home_for(entry, home())
}

/// Declares a configuration struct with its defaults, parsing, printing and reference documentation.
///
/// Each key is one row: `/// description "key" => field: Type = default, Effect, limit;`. The effect (`AtOnce` by
/// default) and the limit (a range or a [`Limit`](crate::settings::key::Limit)) are optional.
///
/// - `["Heading"]` before a row starts a section of the reference.
/// - `group(Larger)` before the key gives it to the replica group; see [`Keeps`](crate::settings::key::Keeps).
/// - `own { ... }` declares extra fields that have no key.
/// - `shared { field: Type; }` includes the keys of other configuration structs.
/// - `guarded { field: Type; }` includes them as keys that only the file may change.
#[macro_export]
macro_rules! listed_config {
    (
        $(#[$about:meta])* $name:ident
        own { $( $(#[$own_doc:meta])* $own_vis:vis $own:ident: $own_kind:ty = $own_default:expr; )* }
        $(shared { $( $common:ident: $common_kind:ty; )* })?
        $(guarded { $( $part:ident: $part_kind:ty; )* })?
        $(
            $([$section:literal])? $(#[doc = $doc:literal])* $(group($keeps:ident))?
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
            /// The values given for undeclared keys, which are ignored or unknown.
            others: std::collections::BTreeMap<String, String>,
        }

        impl Default for $name {
            /// Returns the declared defaults. Default paths are under the user's home directory.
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
                    )$(.of_group($crate::settings::key::Keeps::$keeps))?
                ),*]
                    $($(, <$common_kind as $crate::settings::listed::Listed>::keys().to_vec() )*)?
                    $($(, Key::guarded(<$part_kind as $crate::settings::listed::Listed>::keys()) )*)?
                ].concat());
                &KEYS
            }
        }
    };
}
