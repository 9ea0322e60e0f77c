//! Values that prevent startup, because ignoring them would break a security or durability guarantee.
use super::doubt;

/// A rule that rejects certain values of a key, with the reason.
#[derive(Clone, Copy, Debug)]
pub struct Refused {
    pub(super) key: &'static str,
    value: &'static str,
    /// If true, `value` is the only rejected value. If false, it is the only accepted value.
    is_only: bool,
    pub(super) why: &'static str,
}

impl Refused {
    /// Refuses this one value.
    pub const fn when(key: &'static str, value: &'static str, why: &'static str) -> Self {
        Refused { key, value, is_only: true, why }
    }

    /// Refuses every value but this one.
    pub const fn unless(key: &'static str, value: &'static str, why: &'static str) -> Self {
        Refused { key, value, is_only: false, why }
    }

    /// Whether the rule rejects this key and value. Case, invisible characters around the key, quotes and trailing
    /// comments are ignored.
    pub(super) fn hits(&self, key: &str, value: &str) -> bool {
        key.trim_matches(|c: char| !c.is_ascii_graphic()).eq_ignore_ascii_case(self.key)
            && doubt::bare(value).eq_ignore_ascii_case(self.value) == self.is_only
    }

    /// Describes the rejected values, such as "if true" or "unless empty".
    pub(super) fn values(&self) -> String {
        match (self.is_only, self.value) {
            (true, value) => format!("if {value}"),
            (false, "") => "unless empty".to_owned(),
            (false, value) => format!("unless {value}"),
        }
    }
}
