//! Updates the configuration of a running server. A request is applied completely or not at all.
use super::key::{Effect, Key, names_path};
use super::listed::{IS_GUARDED, NAMES_A_PATH, Settings, UpdateError};
use super::reader::{not_honoured, with_cause};
use super::{doubt, environment, file, readable, security, unmet};
use crate::properties;
use std::collections::BTreeMap;
use std::path::Path;
use uringmq_proto::command::Response;

/// Values that were set at run time and that the next start will read.
pub type Pending = BTreeMap<String, String>;

/// Longest key or value that is repeated in a remark or a log line, in characters.
const ECHO_CHARS_MAX: usize = 200;
/// The maximum number of warnings about keys in one response remark.
const NOTES_MAX: usize = 20;

/// A configuration update, applied to a copy so that a failure leaves the running configuration unchanged.
pub struct Update<C> {
    /// The configuration that takes effect immediately.
    pub running: C,
    /// The configuration that takes effect after the next restart.
    pub next: C,
    pub pending: Pending,
    /// The key, value and effect of each applied change, in request order.
    pub set: Vec<(String, String, Effect)>,
    /// Unknown keys in the request. Their values are discarded.
    pub unknown: Vec<String>,
    /// Warnings about ignored keys, unknown keys and clamped values.
    notes: Vec<String>,
}

impl<C: Settings> Update<C> {
    /// Applies the properties text of a request.
    pub fn of_request(running: &C, pending: &Pending, text: &str) -> Result<Self, UpdateError> {
        let pairs = properties::parse(text).map_err(|_| UpdateError::Syntax)?;
        if pairs.iter().any(|pair| is_black_listed(running, &pair.key)) {
            return Err(UpdateError::BlackList);
        }
        let values = running.values(1);
        let mut update = Self::new(running, pending);
        for properties::Property { key, value, .. } in pairs {
            let is_unchanged = values.get(&key).is_some_and(|now| now == value.trim());
            let is_guarded = C::key(&key).is_some_and(|row| row.is_guarded);
            let outcome = match C::key(&key).and_then(|row| doubt::of(row, value.trim())) {
                // Admin tools send back every key that they read, so protected keys are skipped if their value is
                // unchanged.
                _ if is_unchanged && (is_guarded || names_path(&key) || security::is_secret(&key)) => Ok(None),
                _ if names_path(&key) => Err(NAMES_A_PATH.to_owned()),
                _ if is_guarded => Err(IS_GUARDED.to_owned()),
                Some(why) if !is_unchanged && readable(&value).is_ok() => Err(why),
                _ => update.set(&key, &value).map_err(|why| with_cause(&value, why)),
            };
            let shown = || echo(security::shown(&key, &value));
            outcome.map_err(|why| UpdateError::Value { key: echo(&key), value: shown(), why })?;
        }
        update.check()?;
        Ok(update)
    }

    /// Starts an update with no changes.
    pub fn new(running: &C, pending: &Pending) -> Self {
        let mut next = running.clone();
        for (key, value) in pending {
            next.put(key, value).expect("a pending value was accepted before");
        }
        let (running, pending) = (running.clone(), pending.clone());
        Update { running, next, pending, set: Vec::new(), unknown: Vec::new(), notes: Vec::new() }
    }

    /// Sets one key without consulting `configBlackList`. Returns when the change takes effect, or `None` for an
    /// unknown key. The caller must call [`Update::check`] afterwards.
    pub fn set(&mut self, key: &str, value: &str) -> Result<Option<Effect>, String> {
        let value = readable(value)?;
        let effect = C::key(key).map_or(Effect::Inert, |key| key.effect);
        if effect == Effect::Inert {
            if let Some(refused) = C::refused().find(|refused| refused.hits(key, value)) {
                return Err(format!("is not supported: {}", refused.why));
            }
            // Bound the search for misspellings: a request may have any number of unknown keys, and each is compared
            // with all known keys.
            let is_searched = self.notes.len() < NOTES_MAX && C::ignored_default(key, 1).is_none();
            if is_searched && let Some(unmet) = unmet::find::<C>(&echo(key), &echo(value)) {
                return Err(unmet.why);
            }
            if self.notes.len() < NOTES_MAX {
                self.notes.extend(not_honoured::<C>(&echo(key), value, 1));
            }
            if C::ignored_default(key, 1).is_none() && !self.running.others().contains_key(key) {
                self.unknown.push(key.to_owned());
                return Ok(None);
            }
        }
        if let Some(used) = self.next.put_within_limit(key, value)?
            && self.notes.len() < NOTES_MAX
        {
            self.notes.push(format!("{key} is clamped to {used}"));
        }
        if let Some(variable) =
            environment::find(key).filter(|it| it.value.trim() != value && self.notes.len() < NOTES_MAX)
            && !is_of_group::<C>(key)
        {
            self.notes
                .push(format!("the environment variable {} will override {key} at the next start", variable.name));
        }
        match effect {
            Effect::Restart => drop(self.pending.insert(key.to_owned(), value.to_owned())),
            Effect::AtOnce | Effect::Inert => self.running.put(key, value)?,
        }
        self.set.push((key.to_owned(), value.to_owned(), effect));
        Ok(Some(effect))
    }

    /// Validates both the running configuration and the one that applies after a restart.
    pub fn check(&mut self) -> Result<(), UpdateError> {
        for config in [&self.next, &self.running] {
            config.check().map_err(|(key, why)| {
                let value = echo(&Settings::get(config, key).unwrap_or_default());
                UpdateError::Value { key: key.to_owned(), value, why }
            })?;
        }
        let (running, next) = (self.running.values(1), self.next.values(1));
        self.pending.retain(|key, _| running.get(key) != next.get(key));
        Ok(())
    }

    /// The lines to write to the configuration file.
    pub fn changes(&self) -> Changes {
        let newest: BTreeMap<_, _> = self.set.iter().map(|(key, value, _)| (key.clone(), value.clone())).collect();
        Changes {
            needs_file: newest.keys().any(|key| !is_of_group::<C>(key)),
            values: newest.into_iter().collect(),
            notes: self.notes.iter().cloned().chain(waiting(&self.pending)).collect(),
        }
    }
}

/// The values to save, and the warnings to return to the client, after an update has been applied.
pub struct Changes {
    values: Vec<(String, String)>,
    /// Whether a restart loses a value that is not in the file.
    needs_file: bool,
    notes: Vec<String>,
}

impl Changes {
    /// Writes the changes to the configuration file, which blocks. Always returns a success response. Its remark, which
    /// the server also logs as a warning, lists changes that are not in effect or were not saved.
    pub fn save(mut self, path: Option<&Path>) -> Response {
        let why = match path {
            _ if self.values.is_empty() => None,
            Some(path) => file::save(path, &self.values).err().map(|error| format!("{}: {error}", path.display())),
            None => Some("the server was started without a configuration file".to_owned()),
        };
        if self.needs_file
            && let Some(why) = why
        {
            self.notes.push(format!("the change was not saved and is lost at a restart: {why}"));
        }
        Response { remark: (!self.notes.is_empty()).then(|| self.notes.join("; ").into()), ..Response::ok() }
    }
}

/// What a slave remarks on a new value for a setting of its group.
pub const MASTER_DECIDES: &str = "not in force yet: this broker is a slave, and its master takes a setting of the group \
                                  from it only if that keeps more data; send the request to the master too";

/// What is left of a slave's remark if its master has taken the same update.
pub fn after_master(remark: String) -> Option<String> {
    match remark.strip_prefix(MASTER_DECIDES) {
        Some(rest) => rest.strip_prefix("; ").map(str::to_owned),
        None => Some(remark),
    }
}

/// Whether the remark of a successful update says that the server's next start undoes it.
pub fn is_undone_by_restart(remark: &str) -> bool {
    remark.contains("is lost at a restart") || (remark.contains("will override") && remark.contains("the next start"))
}

fn is_black_listed<C: Settings>(running: &C, key: &str) -> bool {
    C::NEVER_UPDATED.contains(&key) || running.black_list().split([';', ',']).any(|item| item.trim() == key)
}

/// Whether a request to change this key is refused, whatever the new value.
pub fn is_file_only<C: Settings>(running: &C, key: &Key) -> bool {
    key.is_guarded || names_path(key.name) || is_black_listed(running, key.name)
}

/// Whether the store keeps this key's value, so that it outlasts a restart with any file and environment.
fn is_of_group<C: Settings>(key: &str) -> bool {
    C::key(key).is_some_and(|row| row.keeps.is_some())
}

fn waiting(pending: &Pending) -> Option<String> {
    let keys: Vec<&str> = pending.keys().map(String::as_str).collect();
    (!keys.is_empty()).then(|| format!("waiting for a restart: {}", keys.join(", ")))
}

/// The response to a request for the configuration: the running values, with a remark that names the keys that wait for
/// a restart.
pub fn show<C: Settings>(running: &C, pending: &Pending, cpus: usize) -> Response {
    let text = properties::write(&mut running.values(cpus).into_iter().collect());
    Response { remark: waiting(pending).map(Into::into), ..Response::ok().body(text.into_bytes()) }
}

fn echo(text: &str) -> String {
    text.chars().take(ECHO_CHARS_MAX).collect()
}
