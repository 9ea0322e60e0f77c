//! How a running broker does its I/O, as decided at the start by `ioBackend` and the machine.
use uringmq_runtime::Selection;

#[derive(Clone, Debug, Default)]
pub(crate) struct IoMode {
    pub selection: Selection,
    /// A warning for each filesystem of the store that has no direct I/O.
    pub buffered: Vec<String>,
}

impl IoMode {
    /// The warnings about what the broker fell back to, each with its cause and remedy.
    pub fn fallbacks(&self) -> impl Iterator<Item = String> {
        self.selection.fallback_warning().into_iter().chain(self.buffered.iter().cloned())
    }
}
