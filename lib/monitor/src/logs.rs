//! The process's log on standard error: its format, its level, the length of its lines, and the summaries of repeated
//! warnings.
mod long_lines;
mod repeats;

use crate::config::{LogFormat, MonitorConfig};
use crate::log_level::LogLevel;
use std::io::{IsTerminal, stderr};
use std::sync::OnceLock;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, reload};

pub use repeats::{summarise, summarise_periodically};

static LEVEL: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

fn filter(level: &LogLevel) -> Targets {
    let text = if level.0.is_empty() { std::env::var("RUST_LOG").unwrap_or_default() } else { level.0.clone() };
    let directives = Vec::from_iter(text.split(',').map(str::trim).filter(|item| !item.is_empty())).join(",");
    let parsed = Some(directives).filter(|text| !text.is_empty()).and_then(|text| text.parse().ok());
    let targets = parsed.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    // The Raft library logs several errors for each message to an absent peer. The controller reports failures itself.
    if text.contains("openraft") { targets } else { targets.with_target("openraft", LevelFilter::OFF) }
}

/// Sets up logging for a command-line tool: text format, without rate limiting.
pub fn start_plain() {
    start_with(&MonitorConfig::default(), None);
}

/// Sets up logging for a server, with rate limiting of repeated warnings. Starts no thread; see
/// `summarise_periodically`.
pub fn start(config: &MonitorConfig) {
    start_with(config, Some(repeats::RepeatLimiter));
}

fn start_with(config: &MonitorConfig, limiter: Option<repeats::RepeatLimiter>) {
    let (filter, handle) = reload::Layer::new(filter(&config.log_level));
    let format = config.log_format;
    let lines = fmt::layer().with_writer(move || long_lines::Clipping { out: stderr(), format });
    let lines = match format {
        LogFormat::Text => lines.with_ansi(stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
    };
    if tracing_subscriber::registry().with(filter).with(limiter).with(lines).try_init().is_ok() {
        LEVEL.get_or_init(|| handle);
    }
}

/// Applies a change of `logLevel`. Does nothing if the program has installed its own subscriber.
pub fn follow(old: &MonitorConfig, new: &MonitorConfig) {
    if old.log_level != new.log_level
        && let Some(handle) = LEVEL.get()
    {
        handle.reload(filter(&new.log_level)).expect("the global subscriber is never dropped");
    }
}
