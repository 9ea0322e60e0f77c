//! The value of `logLevel`.
use tracing_subscriber::filter::{LevelFilter, Targets};
use uringmq_config::settings::ConfigValue;

/// A log filter in the syntax of tracing's `Targets`, such as `warn,uringmq_broker=debug`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogLevel(pub(crate) String);

impl ConfigValue for LogLevel {
    fn read(text: &str) -> Result<Self, String> {
        // Validate levels here, because `Targets` parses a misspelt level as a module name and then logs nothing.
        let is_directive = |item: &str| {
            let (module, level) = item.trim().rsplit_once('=').unwrap_or(("", item.trim()));
            module.chars().all(|c| c.is_ascii_alphanumeric() || "_:".contains(c))
                && !level.is_empty()
                && level.parse::<LevelFilter>().is_ok()
        };
        let directives = text.replace(' ', "");
        if text.is_empty() || (text.split(',').all(is_directive) && directives.parse::<Targets>().is_ok()) {
            Ok(LogLevel(directives))
        } else {
            Err("is not a list of error, warn, info, debug, trace or module=level".to_owned())
        }
    }

    fn show(&self) -> String {
        self.0.clone()
    }
}
