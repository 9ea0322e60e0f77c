//! The definition of one key in a server's table of configuration keys.
use super::ConfigValue;
use std::ops::{RangeFrom, RangeInclusive};

/// When a run-time update of a key takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Immediately, from the next request that reads the value.
    AtOnce,
    /// When the server starts again.
    Restart,
    /// Never: the key is Apache's and has no meaning here.
    Inert,
}

/// The value with which a key leaves the choice to the server.
pub const AUTO: &str = "auto";
/// How long `fileReservedTime=auto` keeps a message that is not owed.
pub const AUTO_HOURS: u32 = 72;

/// For a key that belongs to a replica group, which values keep more data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeps {
    Larger,
    /// Larger values. [`AUTO`] keeps more than [`AUTO_HOURS`] or less, and no number keeps all that it does.
    Hours,
    /// Larger values, and above all 0, which means no limit.
    Cap,
    /// Larger values, but one that is too large stops all sends.
    Quorum,
    On,
    /// `false`, and then [`AUTO`].
    Off,
    /// No value keeps more than another.
    Unordered,
}

impl Keeps {
    pub fn keeps_more(self, value: &str, than: &str) -> bool {
        let rank = |text: &str| match self {
            Keeps::Cap if text == "0" => u64::MAX,
            Keeps::Hours if text == AUTO => u64::from(AUTO_HOURS) + 1,
            Keeps::Larger | Keeps::Hours | Keeps::Cap | Keeps::Quorum => text.parse().unwrap_or(0),
            Keeps::On => (text == "true").into(),
            Keeps::Off if text == "false" => 2,
            Keeps::Off => (text == AUTO).into(),
            Keeps::Unordered => 0,
        };
        let gives_up_auto = self == Keeps::Hours && than == AUTO;
        rank(value) > rank(than) && !gives_up_auto
    }
}

/// A constraint on a value, in addition to its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    None,
    AtLeast(i64),
    Between(i64, i64),
    /// A value outside the range is clamped to the nearer bound, with a warning.
    Clamped(i64, i64),
    /// A smaller value is refused; a larger one is replaced by the maximum, with a warning.
    Capped(i64, i64),
    /// A name with this maximum length in bytes. Such names are embedded in receipt handles, file names and routes.
    Name(usize),
}

impl From<RangeFrom<i64>> for Limit {
    fn from(range: RangeFrom<i64>) -> Self {
        Limit::AtLeast(range.start)
    }
}

impl From<RangeInclusive<i64>> for Limit {
    fn from(range: RangeInclusive<i64>) -> Self {
        Limit::Between(*range.start(), *range.end())
    }
}

/// Describes a configuration key that is backed by a field of a server's configuration struct.
#[derive(Clone, Debug)]
pub struct Key {
    pub name: &'static str,
    /// The field of the configuration that holds the value.
    pub field: &'static str,
    pub effect: Effect,
    pub limit: Limit,
    pub description: &'static str,
    /// The heading of the section that starts at this key in the configuration reference, or empty.
    pub section: &'static str,
    /// A security setting, which no request may change.
    pub is_guarded: bool,
    /// Set if the value belongs to the replica group, and not to one broker.
    pub keeps: Option<Keeps>,
    /// A description of the values that the key's type accepts.
    type_values: String,
}

impl Key {
    /// Builds a key from one row of [`listed_config!`](crate::listed_config).
    pub fn of<T: ConfigValue>(
        [section, name, field, description]: [&'static str; 4],
        effect: &[Effect],
        limit: &[Limit],
    ) -> Self {
        Key {
            name,
            field,
            effect: effect.first().copied().unwrap_or(Effect::AtOnce),
            limit: limit.first().copied().unwrap_or(Limit::None),
            description: description.trim(),
            section,
            is_guarded: false,
            keeps: None,
            type_values: T::values(),
        }
    }

    /// Marks a key of the replica group. A helper for [`listed_config!`](crate::listed_config).
    pub fn of_group(self, keeps: Keeps) -> Self {
        Key { keeps: Some(keeps), ..self }
    }

    /// Copies `keys` as security settings that only the file can change. A helper for
    /// [`listed_config!`](crate::listed_config).
    pub fn guarded(keys: &[Key]) -> Vec<Key> {
        keys.iter().map(|key| Key { is_guarded: true, effect: Effect::Restart, ..key.clone() }).collect()
    }

    /// Describes the accepted values, for documentation and error messages.
    pub fn values(&self) -> String {
        match self.limit {
            Limit::None if names_path(self.name) => "path".to_owned(),
            Limit::None => self.type_values.clone(),
            Limit::AtLeast(least) => format!("{least} or more"),
            Limit::Between(least, most) => format!("{least} to {most}"),
            Limit::Clamped(least, most) => format!("clamped to {least} to {most}"),
            Limit::Capped(least, most) => format!("{least} or more, capped at {most}"),
            Limit::Name(bytes) => format!("name of at most {bytes} bytes"),
        }
    }

    /// Checks a value against the key's limit. If the value must be clamped, returns the clamped value.
    pub(super) fn admit(&self, text: &str) -> Result<Option<i64>, String> {
        let Ok(number) = text.parse::<i128>() else {
            return match self.limit {
                Limit::None | Limit::Name(_) => Ok(None),
                _ => Err(format!("is not a whole number ({})", self.values())),
            };
        };
        match self.limit {
            Limit::AtLeast(1) | Limit::Capped(1, _) if number < 1 => Err("must be above 0".to_owned()),
            Limit::AtLeast(least) | Limit::Capped(least, _) if number < least.into() => {
                Err(format!("must be at least {least}"))
            }
            Limit::Between(least, most) if !(least.into()..=most.into()).contains(&number) => {
                Err(format!("must be from {least} to {most}"))
            }
            Limit::Clamped(least, _) if number < least.into() => Ok(Some(least)),
            Limit::Clamped(_, most) | Limit::Capped(_, most) if number > most.into() => Ok(Some(most)),
            _ => Ok(None),
        }
    }
}

/// Returns only the letters and digits of `name`, in lower case.
pub(super) fn simplified(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "").to_ascii_lowercase()
}

/// The key that `name` is probably a misspelling of.
pub(super) fn most_similar<'a>(keys: &'a [Key], name: &str) -> Option<&'a Key> {
    // Allow an edit distance of one per eight characters, and at most two. Compare lengths first, because `name` may be
    // huge.
    let text = simplified(name);
    let most = (name.len() / 8).min(2);
    let near = keys.iter().filter(|known| simplified(known.name).len().abs_diff(text.len()) <= most);
    let distances = near.map(|known| (strsim::osa_distance(&simplified(known.name), &text), known));
    distances.filter(|pair| pair.0 <= most).min_by_key(|pair| pair.0).map(|pair| pair.1)
}

/// Whether the key's value is a file or a directory. Only the name is examined, so that the test also covers ignored
/// and unknown keys, which another server may read from the same file.
pub(crate) fn names_path(key: &str) -> bool {
    (key.contains("Path") && !key.starts_with("use")) || key == "rocketmqHome" || key == "tls.config.file"
}
