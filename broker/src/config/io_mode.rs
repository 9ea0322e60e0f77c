//! The I/O back end and write mode that were selected at startup, from `ioBackend` and what the machine supports.
use uringmq_runtime::Selection;

#[derive(Clone, Debug, Default)]
pub(crate) struct IoMode {
    pub selection: Selection,
    /// A warning for each filesystem of the store that has no direct I/O.
    pub buffered: Vec<String>,
}

impl IoMode {
    /// Returns a warning, with cause and remedy, for each fallback to epoll or to buffered writes.
    pub(crate) fn fallbacks(&self) -> impl Iterator<Item = String> {
        self.selection.fallback_warning().into_iter().chain(self.buffered.iter().cloned())
    }
}
