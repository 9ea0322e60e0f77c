//! Keeps the released names of items that were renamed, for programs outside this workspace.
use crate::epochs::Epochs;
use crate::receipt::Source;

impl Epochs {
    #[doc(hidden)]
    #[deprecated(note = "use `common_prefix_end`")]
    pub fn agree(&self, own: u64, other: &Epochs, end: u64) -> Option<u64> {
        self.common_prefix_end(own, other, end)
    }
}

impl Source {
    #[doc(hidden)]
    #[deprecated(note = "use `retry_flag`")]
    pub fn mark(self) -> &'static str {
        self.retry_flag()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `from_retry_flag`")]
    pub fn of_mark(flag: &str) -> Option<Self> {
        Self::from_retry_flag(flag)
    }
}

pub(crate) mod in_in_sync {
    #[doc(hidden)]
    #[deprecated(note = "use `SyncStateVersion`")]
    pub type Stamp = crate::in_sync::SyncStateVersion;

    #[doc(hidden)]
    #[deprecated(note = "use `next_confirm_offset`")]
    pub fn next_mark(before: u64, lowest: Option<u64>, shown: u64) -> u64 {
        crate::in_sync::next_confirm_offset(before, lowest, shown)
    }
}

pub(crate) mod in_settings {
    // A re-export, because variants cannot be imported through a type alias.
    #[doc(hidden)]
    #[deprecated(note = "use `ValueSource`")]
    pub use crate::settings::ValueSource as Place;
}

pub(crate) mod in_settings_security {
    use crate::settings::refused::Refused;
    use std::path::Path;

    #[doc(hidden)]
    #[deprecated(note = "use `REFUSED_SECURITY_SETTINGS`")]
    pub const PROMISES: &[Refused] = crate::settings::security::REFUSED_SECURITY_SETTINGS;

    #[doc(hidden)]
    #[deprecated(note = "use `world_readable_warning`")]
    pub fn exposure(path: &Path) -> Option<String> {
        crate::settings::security::world_readable_warning(path)
    }
}
