//! Reads a configuration from its sources, and remembers where each value came from.
use super::java_options::{self, JavaOption};
use super::key::{Effect, most_similar};
use super::listed::{Fault, Settings, home};
use super::unmet::{self, UnrecognizedSecuritySetting};
use super::{ConfigError, ValueSource, doubt, environment, ignored, readable, security};
use crate::properties;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;

/// The end of the warning about a key that the server does not know.
pub const UNKNOWN: &str = "is not a known key";

/// Builds a configuration from successive sources, such as a file, the environment and command-line flags.
pub struct Reader<C> {
    loaded: Loaded<C>,
    /// The trimmed text of each key that was given.
    given: BTreeMap<String, String>,
    /// True for a server, and false for an offline tool.
    is_server: bool,
}

/// A complete configuration.
pub struct Loaded<C> {
    pub config: C,
    /// Warnings that the caller should log once each.
    pub warnings: Vec<String>,
    places: HashMap<String, ValueSource>,
    cpus: usize,
}

impl<C: Settings> Reader<C> {
    /// Creates a reader for a server on a machine with `cpus` cores.
    pub fn new(cpus: usize) -> Self {
        let loaded = Loaded { config: C::default(), warnings: Vec::new(), places: HashMap::new(), cpus };
        Reader { loaded, given: BTreeMap::new(), is_server: true }
    }

    /// Creates a reader for a tool that works on a stopped store. It skips security keys and does not report ignored or
    /// refused keys. Suspicious values only cause warnings.
    pub fn offline(cpus: usize) -> Self {
        Reader { is_server: false, ..Self::new(cpus) }
    }

    /// Whether any source has set this key.
    pub fn is_given(&self, key: &str) -> bool {
        self.given.contains_key(key)
    }

    /// Whether the value of this key is from one of Apache's variables of Java options, which any file outranks.
    pub fn is_java_option(&self, key: &str) -> bool {
        matches!(self.loaded.place(key), ValueSource::Environment(name) if java_options::VARIABLES.contains(&name))
    }

    /// Warns that `source` is ignored, if the key that it stands for has another value than `value`.
    pub fn warn_if_outranked(&mut self, source: &str, key: &str, value: &str) {
        if self.is_server && self.given.get(key).is_some_and(|given| given != value) {
            self.loaded.warnings.push(format!("{source} has no effect, because {key} is given"));
        }
    }

    /// Like [`Reader::set`], but warns if an earlier source has given another value.
    pub fn overrule(&mut self, key: &str, value: &str, place: ValueSource) -> Result<(), ConfigError> {
        if self.given.get(key).is_some_and(|given| given != value) {
            let before = self.loaded.place(key);
            self.loaded.warnings.push(format!("{before}: {key} has no effect, because {place} makes it {value}"));
        }
        self.set(key, value, place)
    }

    pub fn config(&mut self) -> &mut C {
        &mut self.loaded.config
    }

    /// Applies the keys in `text`, the content of the file at `path`.
    pub fn file(&mut self, path: &Path, text: &str) -> Result<(), ConfigError> {
        let pairs = properties::parse(text).map_err(|source| ConfigError::Syntax { path: path.to_owned(), source })?;
        for pair in pairs {
            self.set(&pair.key, &pair.value, ValueSource::File { path: path.to_owned(), line: pair.line })?;
        }
        let has_secret = self.given.iter().any(|(key, value)| security::is_secret(key) && !value.is_empty());
        if has_secret && self.is_server {
            self.loaded.warnings.extend(security::world_readable_warning(path));
        }
        self.loaded.config.read_from(path, |key| self.given.contains_key(key));
        Ok(())
    }

    /// Applies the keys in this process's environment variables. A variable that names no key only causes a warning,
    /// because the environment is shared with other programs.
    pub fn environment(&mut self) -> Result<(), ConfigError> {
        self.java_options()?;
        for variable in environment::variables() {
            match variable.key::<C>() {
                Some(key) => self.set(key, &variable.value, ValueSource::Environment(&variable.name))?,
                None if !self.is_server || variable.has_other_purpose() => {}
                None => {
                    let warning = unknown(&variable.name, variable.similar::<C>().as_deref());
                    self.loaded.warnings.push(format!("environment variable {warning}"));
                }
            }
        }
        Ok(())
    }

    /// Applies those system properties in Apache's variables that are keys, unless an earlier source has set them. Any
    /// other option is named in a warning, or stops the start if it asks for security.
    fn java_options(&mut self) -> Result<(), ConfigError> {
        let mut unused = Vec::new();
        for JavaOption { variable, name, value } in java_options::all().iter().rev() {
            let place = ValueSource::Environment(variable);
            // Apache reads only the keys with a dot from system properties.
            let is_key = name.contains('.') && C::key(name).is_some();
            match value {
                Some(_) if name == java_options::USER_HOME => {}
                Some(value) if is_key && !self.is_given(name) => self.set(name, value, place)?,
                Some(value) if is_key && self.given[name] == *value => {}
                Some(value) if self.is_server => {
                    if let Some(UnrecognizedSecuritySetting { key, value, .. }) = unmet::find::<C>(name, value) {
                        let why = "asks for security, but is not applied; set it in the configuration file alone";
                        return Err(ConfigError::Value { place, key, value, why: why.to_owned() });
                    }
                    unused.push(format!("-D{}", name.escape_debug()));
                }
                _ => unused.push(name.escape_debug().to_string()),
            }
        }
        if !self.is_server {
            return Ok(());
        }
        if !unused.is_empty() {
            unused.reverse();
            self.loaded.warnings.push(format!(
                "these options in JAVA_OPT or JAVA_OPT_EXT have no effect on this server: {}. It is no Java program; \
                 give keys in the configuration file, and limit a broker's memory with memoryLimitBytes",
                unused.join(" ")
            ));
        }
        for path in java_options::kept_in(&home()) {
            let path = path.display();
            self.loaded.warnings.push(format!("{path} exists, so it stays the default in spite of -Duser.home"));
        }
        Ok(())
    }

    /// Sets one key, overriding earlier sources.
    pub fn set(&mut self, key: &str, value: &str, place: ValueSource) -> Result<(), ConfigError> {
        if !self.is_server && C::key(key).is_some_and(|row| row.is_guarded) {
            return Ok(());
        }
        let Loaded { config, warnings, places, .. } = &mut self.loaded;
        if let Some((_, right)) = C::MISSPELT.iter().find(|row| row.0 == key) {
            warnings.push(format!("{place}: {key} is not a key and was not applied; the right one is {right}"));
            return Ok(());
        }
        let bad = |why| value_error(place.clone(), key, value.trim(), why);
        let text = readable(value).map_err(bad)?;
        if let Some(before) = places.insert(key.to_owned(), place.clone())
            && matches!(
                (&before, &place),
                (_, ValueSource::File { .. }) | (ValueSource::Environment(_), ValueSource::Environment(_))
            )
        {
            warnings.push(format!("{place}: {key} was already given at {before}; the later value counts"));
        }
        if let Some(used) = config.put_within_limit(key, text).map_err(bad)? {
            warnings.push(format!("{place}: {key} = {text} is outside its range; {used} is used"));
        }
        self.given.insert(key.to_owned(), text.to_owned());
        Ok(())
    }

    /// Validates and returns the configuration. `complete` first fills in the values that depend on other keys or on
    /// the machine.
    pub fn finish(
        mut self,
        complete: impl FnOnce(&mut C, &mut Vec<String>) -> Result<(), Fault>,
    ) -> Result<Loaded<C>, ConfigError> {
        let loaded = &mut self.loaded;
        loaded.config.record_given_keys(|key| self.given.contains_key(key));
        if self.is_server
            && let Some((key, value, why)) = loaded.config.refusal()
        {
            return Err(value_error(loaded.place(key), key, value, why));
        }
        let is_unknown = |key: &str| C::key(key).is_none() && C::ignored_default(key, 1).is_none();
        for (given, text) in self.given.iter().filter(|(key, _)| self.is_server && is_unknown(key)) {
            if let Some(UnrecognizedSecuritySetting { key, value, why }) = unmet::find::<C>(given, text) {
                return Err(ConfigError::Value { place: loaded.place(given), key, value, why });
            }
        }
        let checked = complete(&mut loaded.config, &mut loaded.warnings).and_then(|()| loaded.config.check());
        if let Err((key, why)) = checked {
            let value = Settings::get(&loaded.config, key).unwrap_or_default();
            return Err(value_error(loaded.place(key), key, &value, why));
        }
        for (key, value) in &self.given {
            let place = loaded.place(key);
            let warning = match C::key(key) {
                Some(_) if security::is_secret(key) => continue,
                Some(row) => match doubt::of(row, value) {
                    Some(why) if self.is_server && !loaded.config.has_data() => {
                        return Err(ConfigError::Value { place, key: key.clone(), value: value.clone(), why });
                    }
                    Some(why) => format!("{key} = '{value}' {why}; it is used as written, since the store exists"),
                    None => continue,
                },
                None if !self.is_server => continue,
                None => match not_honoured::<C>(key, value, loaded.cpus) {
                    Some(warning) => warning,
                    None => continue,
                },
            };
            loaded.warnings.push(format!("{place}: {warning}"));
        }
        Ok(self.loaded)
    }
}

/// The warning about an unknown key, or an ignored one that is not at its default. Leaves out the value, which may be a
/// secret.
pub(super) fn not_honoured<C: Settings>(key: &str, value: &str, cpus: usize) -> Option<String> {
    match C::ignored_default(key, cpus) {
        Some(default) if ignored::is_default(&default, value) => None,
        Some(_) => Some(format!("{key} is ignored: {}", ignored::reason(key))),
        None => Some(unknown(key, most_similar(C::keys(), key).map(|known| known.name))),
    }
}

fn unknown(name: &str, similar: Option<&str>) -> String {
    let hint = similar.map(|known| format!("; did you mean {known}?")).unwrap_or_default();
    format!("{} {UNKNOWN}{hint}", name.escape_debug())
}

/// Appends the likely cause, such as a trailing comment, to the error text `why` about `value`.
pub(super) fn with_cause(value: &str, why: String) -> String {
    if value.contains(['\t', '\n', '\r', '\u{c}']) {
        return format!("{why}; a backslash starts an escape, so write a path with '/'");
    }
    match doubt::of_text(value) {
        Some(cause) if readable(value).is_ok() && cause != why => format!("{why}; the value {cause}"),
        _ => why,
    }
}

fn value_error(place: ValueSource, key: &str, value: &str, why: String) -> ConfigError {
    let value = security::shown(key, value);
    ConfigError::Value { place, key: key.to_owned(), value: value.replace('\r', "\\r"), why: with_cause(value, why) }
}

impl<C: Settings> Loaded<C> {
    fn place(&self, key: &str) -> ValueSource {
        self.places.get(key).cloned().unwrap_or(ValueSource::Default)
    }

    /// What `-p` prints: sorted `key=value` lines, each below a comment with the key's state and the value's source. It
    /// is a valid configuration file.
    pub fn to_marked_text(&self) -> String {
        let mut text = String::new();
        for (key, value) in self.config.values(self.cpus) {
            let refused = C::refused().find(|refused| refused.key == key);
            let state = match (C::key(&key).map(|key| key.effect), refused) {
                (Some(Effect::AtOnce), _) => "honoured at once".to_owned(),
                (Some(_), _) => "honoured at restart".to_owned(),
                (None, Some(refused)) => format!("refused {}", refused.values()),
                (None, None) if C::ignored_default(&key, self.cpus).is_some() => "ignored".to_owned(),
                (None, None) => "unknown, ignored".to_owned(),
            };
            let source = self.place(&key).to_string().replace(char::is_control, "?");
            text += &format!("# {state}; source: {source}\n{}", properties::write(&mut vec![(key, value)]));
        }
        text
    }

    pub fn into_parts(self) -> (C, Vec<String>) {
        (self.config, self.warnings)
    }
}
