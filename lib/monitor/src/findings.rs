//! The form in which a broker's runtime info carries its findings: `finding.KIND` is `LEVEL: TEXT`. A *finding* is
//! a problem that a broker reports about itself. The broker writes these rows, and `uringmq admin doctor` reads them.

const KEY_PREFIX: &str = "finding.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The broker has looked, and found nothing wrong.
    Fine,
    Warning,
    Fault,
    /// The replica lacks something that a peer may have, so it leads only if no complete member can.
    Incomplete,
}

impl Level {
    pub fn name(self) -> &'static str {
        match self {
            Level::Fine => "Fine",
            Level::Warning => "Warning",
            Level::Fault => "Fault",
            Level::Incomplete => "Incomplete",
        }
    }
}

pub fn runtime_info_row(kind: &str, level: Level, text: &str) -> (String, String) {
    (format!("{KEY_PREFIX}{kind}"), format!("{}: {text}", level.name()))
}

/// The level and text of a row of the runtime info, if it is a finding. An unknown level counts as a fault.
pub fn parse<'a>(key: &str, value: &'a str) -> Option<(Level, &'a str)> {
    key.strip_prefix(KEY_PREFIX)?;
    let (name, text) = value.split_once(": ").unwrap_or(("", value));
    let known = [Level::Fine, Level::Warning, Level::Incomplete].into_iter().find(|level| level.name() == name);
    Some((known.unwrap_or(Level::Fault), text))
}
