//! The name of this build. Only the binary knows its commit, so it supplies the name at its start.
use std::sync::OnceLock;

static NAME: OnceLock<String> = OnceLock::new();

/// `version` is what `--version` prints after the program's name.
pub fn set_version(version: &str) {
    NAME.get_or_init(|| format!("UringMQ {version}"));
}

pub fn name() -> &'static str {
    NAME.get().map_or(concat!("UringMQ ", env!("CARGO_PKG_VERSION")), String::as_str)
}
