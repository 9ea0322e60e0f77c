//! The keys for metrics, the console and the log. Names and defaults are Apache's unless the description says "UringMQ
//! only".
use crate::log_level::LogLevel;
use crate::watch::Watch;
use uringmq_config::listed_config;
use uringmq_config::settings::ConfigValue;
use uringmq_security::config::Secret;

listed_config! {
    /// The monitoring keys that the broker, the NameServer and the controller share.
    MonitorConfig own {
        /// Connects the server that runs with this configuration to its HTTP port.
        pub watch: Watch = Watch::default();
    }

    ["Metrics and log"]
    /// `PROM` opens the HTTP port, for metrics, health checks and a broker's console. Apache's other exporters do not
    /// exist here.
    "metricsExporterType" => exporter: String = "DISABLE".to_owned(), Restart;
    /// The address that the HTTP port is bound to. Empty: `bindAddress`.
    "metricsPromExporterHost" => http_host: String = String::new(), Restart;
    /// The HTTP port. 0 takes a free port. If it is in use, the server warns and runs without it.
    "metricsPromExporterPort" => http_port: u16 = 5557, Restart;
    /// Labels for every metric, as `zone:east,rack:4`.
    "metricsLabel" => labels: String = String::new(), Restart;
    /// The maximum number of series of one metric. The busiest topics and the largest lags are kept.
    "metricsOtelCardinalityLimit" => series_max: usize = 50_000, Restart;
    /// UringMQ only. A level, and levels for modules, as `warn,uringmq_broker::replication=debug`. Empty: `RUST_LOG`,
    /// or else `info`. The module `openraft` logs only if it is named.
    "logLevel" => log_level: LogLevel = LogLevel::default(), AtOnce;
    /// UringMQ only. `json` writes one object per line.
    "logFormat" => log_format: LogFormat = LogFormat::Text, Restart;
}

listed_config! {
    /// The keys that only a broker has.
    ConsoleConfig own {}

    ["Console (UringMQ only)"]
    /// The HTTP port also serves the web console.
    "consoleEnable" => is_enabled: bool = true;
    /// The password of the console's user `admin`, while ACL is off. Empty: a random one, in `config/consolePassword`
    /// of the store.
    "consolePassword" => password: Secret = Secret::default();
    /// The host names under which the console is served, separated by `,`, besides `localhost` and IP addresses; `*`
    /// allows any. Empty: none on a loopback listener, and any on another.
    "consoleAllowedHosts" => allowed_hosts: String = String::new();
}

impl MonitorConfig {
    pub fn serves_http(&self) -> bool {
        self.exporter.eq_ignore_ascii_case("PROM")
    }

    /// Returns the valid name-value pairs of `metricsLabel`, and warnings about ignored labels or an unsupported
    /// exporter.
    pub fn extra_labels(&self) -> (Vec<(String, String)>, Vec<String>) {
        let mut labels = Vec::<(String, String)>::new();
        let mut warnings = Vec::new();
        if !self.serves_http() && !self.exporter.eq_ignore_ascii_case("DISABLE") {
            warnings.push(format!("metricsExporterType={} is ignored: the only exporter is PROM", self.exporter));
        }
        for item in self.labels.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let is_new_name = |name: &str| {
                name.starts_with(|c: char| c.is_ascii_alphabetic())
                    && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
                    && !crate::metrics::is_label(name)
                    && labels.iter().all(|label| label.0 != name)
            };
            match item.split_once(':').filter(|(name, _)| is_new_name(name.trim())) {
                Some((name, value)) => labels.push((name.trim().to_owned(), value.trim().to_owned())),
                None => warnings.push(format!(
                    "metricsLabel: {item:?} is ignored: write name:value, with a new name of letters, digits and _"
                )),
            }
        }
        (labels, warnings)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

impl ConfigValue for LogFormat {
    fn read(text: &str) -> Result<Self, String> {
        let found = [Self::Text, Self::Json].into_iter().find(|format| format.show().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("is none of {}", Self::values()))
    }

    fn show(&self) -> String {
        if *self == Self::Text { "text" } else { "json" }.to_owned()
    }

    fn values() -> String {
        "text, json".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_level_is_refused() {
        for good in ["", "DEBUG", "warn, uringmq_broker::replication=debug"] {
            assert!(LogLevel::read(good).is_ok(), "{good}");
        }
        for bad in ["verbose", "info,", "a=loud", "a[b]=info"] {
            assert!(LogLevel::read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn labels_that_would_break_a_scrape_are_left_out() {
        let labels = "zone: east,topic:x,a-b:c,zone:west,bare".to_owned();
        let (labels, warnings) = MonitorConfig { labels, ..MonitorConfig::default() }.extra_labels();
        assert_eq!((labels, warnings.len()), (vec![("zone".to_owned(), "east".to_owned())], 4));
    }
}
