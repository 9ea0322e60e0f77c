//! Configuration keys in environment variables. `URINGMQ_BROKER_IP1` sets `brokerIP1`: after the prefix, only letters
//! and digits count, in either case.
use super::key::{most_similar, simplified};
use super::{ConfigError, ConfigValue, Settings, ValueSource};
use std::sync::LazyLock;

const PREFIX: &str = "URINGMQ_";
/// The `URINGMQ_` variables that cause no warning in a server that has no such key. The build, the tests or a
/// restarting broker set the first four. `IO_BACKEND` also applies to tools, so it may be set for a whole host.
const NOT_KEYS: [&str; 6] = ["BIN", "COMMIT", "PROFILE", "TEST_ISOLATED", "HEARTBEATS", "IO_BACKEND"];

/// An environment variable whose name starts with `URINGMQ_`.
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
}

impl Variable {
    fn without_prefix(&self) -> &str {
        &self.name[PREFIX.len()..]
    }

    fn sets(&self, key: &str) -> bool {
        simplified(self.without_prefix()) == simplified(key)
    }

    /// Returns the key that this variable sets, which may be an ignored or a refused one.
    pub(super) fn key<C: Settings>(&self) -> Option<&'static str> {
        let declared = C::keys().iter().map(|key| key.name);
        let ignored = C::ACCEPTED.iter().map(|row| row.0).chain(C::ACCEPTED_BY_CORES.iter().map(|row| row.0));
        declared.chain(ignored).chain(C::refused().map(|refused| refused.key)).find(|key| self.sets(key))
    }

    /// Whether this variable has a known use other than setting a key, and so needs no warning.
    pub(super) fn has_other_purpose(&self) -> bool {
        NOT_KEYS.contains(&self.without_prefix())
    }

    /// Returns the variable that this one is probably a misspelling of.
    pub(super) fn similar<C: Settings>(&self) -> Option<String> {
        most_similar(C::keys(), self.without_prefix()).map(|known| name_of(known.name))
    }

    /// Whether this is one of the variables that Kubernetes defines in each pod for a service named `uringmq` or
    /// `uringmq-something`.
    fn is_service_link(&self) -> bool {
        let has = |part| self.name.contains(part);
        has("_SERVICE_HOST")
            || has("_SERVICE_PORT")
            || (has("_PORT_") && has("_TCP"))
            || self.value.starts_with("tcp://")
    }
}

/// Returns this process's `URINGMQ_` variables, sorted by name. Leaves out empty variables and those that Kubernetes
/// defines for a service.
pub(super) fn variables() -> &'static [Variable] {
    static ALL: LazyLock<Vec<Variable>> = LazyLock::new(|| {
        let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let all = std::env::vars_os().map(|(name, value)| Variable { name: lossy(name), value: lossy(value) });
        let is_ours =
            |it: &Variable| it.name.starts_with(PREFIX) && !it.value.trim().is_empty() && !it.is_service_link();
        let mut ours = Vec::from_iter(all.filter(is_ours));
        ours.sort_by(|a, b| a.name.cmp(&b.name));
        ours
    });
    &ALL
}

/// Returns the variable that sets `key`.
pub(super) fn find(key: &str) -> Option<&'static Variable> {
    variables().iter().rfind(|variable| variable.sets(key))
}

/// Reads one key from the environment, for a tool that has no configuration.
pub fn value<T: ConfigValue>(key: &str) -> Result<Option<T>, ConfigError> {
    let read = |Variable { name, value }: &'static Variable| {
        let place = ValueSource::Environment(name);
        let shown = value.escape_debug().to_string();
        T::read(value.trim()).map_err(|why| ConfigError::Value { place, key: key.to_owned(), value: shown, why })
    };
    find(key).map(read).transpose()
}

/// The usual spelling of the variable for `key`.
fn name_of(key: &str) -> String {
    let mut name = PREFIX.to_owned();
    for (before, letter) in std::iter::once('_').chain(key.chars()).zip(key.chars()) {
        if letter.is_ascii_uppercase() && before.is_ascii_lowercase() {
            name.push('_');
        }
        name.push(if letter.is_ascii_alphanumeric() { letter.to_ascii_uppercase() } else { '_' });
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variable(name: &str, value: &str) -> Variable {
        Variable { name: name.to_owned(), value: value.to_owned() }
    }

    #[test]
    fn a_variable_names_its_key_in_any_case_and_with_any_separators() {
        assert_eq!(["brokerIP1", "tls.server.mode"].map(name_of), ["URINGMQ_BROKER_IP1", "URINGMQ_TLS_SERVER_MODE"]);
        for name in ["URINGMQ_BROKER_IP1", "URINGMQ_brokerIP1", "URINGMQ_BROKER_IP_1"] {
            assert!(variable(name, "x").sets("brokerIP1") && !variable(name, "x").sets("brokerIP2"), "{name}");
        }
    }

    #[test]
    fn the_variables_of_a_kubernetes_service_are_recognised() {
        for (name, value) in [
            ("URINGMQ_SERVICE_HOST", "10.0.0.1"),
            ("URINGMQ_SERVICE_PORT_GRPC", "8081"),
            ("URINGMQ_GRPC_PORT", "tcp://10.0.0.1:8081"),
            ("URINGMQ_PORT_9876_TCP_PROTO", "tcp"),
        ] {
            assert!(variable(name, value).is_service_link(), "{name}");
        }
        assert!(!variable("URINGMQ_GRPC_PORT", "8081").is_service_link());
    }
}
