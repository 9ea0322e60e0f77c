//! The I/O back end and write mode that were selected at startup, from `ioBackend` and what the machine supports.

#[derive(Clone, Debug, Default)]
pub struct IoMode {
    pub uses_epoll: bool,
    /// The cause and the remedy, if `auto` fell back to epoll.
    pub epoll_warning: Option<String>,
    /// A warning for each filesystem of the store that has no direct I/O.
    pub buffered: Vec<String>,
}

impl IoMode {
    /// Returns a warning, with cause and remedy, for each fallback to epoll or to buffered writes.
    pub fn fallbacks(&self) -> impl Iterator<Item = String> {
        self.epoll_warning.iter().chain(&self.buffered).cloned()
    }
}
