//! Keeps the released names of items that were renamed, for programs outside this workspace.
use crate::support::clock::Clock;

impl Clock {
    #[doc(hidden)]
    #[deprecated(note = "use `command_prefix`")]
    pub fn through(&self) -> Vec<String> {
        self.command_prefix()
    }
}
