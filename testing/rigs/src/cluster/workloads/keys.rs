//! A generic workload of the cluster rig for a key-value table. Each change follows a read of its key, so no change can
//! hide the loss of an earlier one.
use super::Client;
use super::session::Session;
use crate::cluster::operation::{ABSENT, Action};
use std::fmt::Display;

/// The average number of reads per change, for each key. The rarely changed keys must survive several faults, and reach
/// new replicas when whole tables are copied.
const VISITS_PER_CHANGE: [u32; 6] = [1, 1, 30, 1, 1, 200];
pub(super) const KEYS: usize = VISITS_PER_CHANGE.len();

/// A request, and the value that the key has if it takes effect.
pub(super) type Change<V> = (Action, Option<V>);

pub(super) trait Table {
    type Value: Display;

    fn prepare(&mut self, _: &mut Session) -> Option<()> {
        Some(())
    }
    /// Reads a key. Returns `Some(None)` if it does not exist, and `None` if a request fails.
    fn read(&mut self, session: &mut Session, key: usize) -> Option<Option<Self::Value>>;
    /// Attempts a change to a key, and returns it whether or not it succeeded. The change must be the last request
    /// sent. Returns `None` if no change was sent.
    fn change(&mut self, session: &mut Session, key: usize, old: Option<Self::Value>) -> Option<Change<Self::Value>>;
}

pub(super) struct Keys<T: Table> {
    table: T,
    key: usize,
    /// The result of reading `key` in the current step.
    read: Option<Option<T::Value>>,
    was_changed: [bool; KEYS],
    /// Whether each key has been read since the last `produce`.
    was_read: [bool; KEYS],
}

impl<T: Table> Keys<T> {
    pub(super) fn new(table: T) -> Self {
        Keys { table, key: 0, read: None, was_changed: [false; KEYS], was_read: [false; KEYS] }
    }
}

fn text(value: &Option<impl Display>) -> String {
    value.as_ref().map_or(ABSENT.to_owned(), ToString::to_string)
}

impl<T: Table> Client for Keys<T> {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        self.table.prepare(session)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        let (key, was_changed) = (self.key, self.was_changed[self.key]);
        self.was_read = [false; KEYS];
        if was_changed && fastrand::u32(..VISITS_PER_CHANGE[key]) > 0 {
            return Some(());
        }
        let (action, value) = self.table.change(session, key, self.read.take()?)?;
        let action = if action == Action::Create && was_changed { Action::Recreate } else { action };
        session.record(action, key, &text(&value), 0).map(|()| self.was_changed[key] = true)
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        self.key = (self.key + 1) % KEYS;
        self.read = self.table.read(session, self.key);
        session.record(Action::Read, self.key, &text(self.read.as_ref()?), 0)?;
        self.was_read[self.key] = true;
        Some(self.was_read == [true; KEYS])
    }
}
