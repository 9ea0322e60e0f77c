//! Marks and recognizes the copies of waiting messages that a broker holds while their topic's deletion can be undone.
//!
//! A timer, a delayed message or a half message *waits* in a system topic. If its real topic is deleted, the broker
//! *holds* it: it stores it in the system topic again, so that an undelete can still deliver it. Such a copy has the
//! property [`prop::HELD_FROM`], whose value is `OFFSET` or `OFFSET,MOVED_BYTES`.
use crate::message::{self, prop};
use crate::names;
use crate::record::Record;
use std::borrow::Cow;

/// The positions of the numbers in [`prop::HELD_FROM`].
const OFFSET: usize = 0;
const MOVED_BYTES: usize = 1;

fn number<T: std::str::FromStr>(record: &Record<'_>, position: usize) -> Option<T> {
    if !names::is_system_topic(record.topic) {
        return None;
    }
    message::property(record.properties, prop::HELD_FROM)?.split(',').nth(position)?.parse().ok()
}

/// The commit log offset that a held message had when its topic was deleted. It replaces the record's own offset in
/// comparisons with deletions, because the copy lies behind the deletion and would seem to belong to a new topic.
pub fn original_offset(record: &Record<'_>) -> Option<u64> {
    number(record, OFFSET)
}

/// The prefixes of the properties that never move to the body; see [`Contents`].
const READ_WHILE_WAITING: &[&str] = &[
    "REAL_",
    "TIMER_",
    "CARRIED_",
    "TRAN_",
    "TRANSACTION_",
    prop::DELAY,
    prop::UNIQ_KEY,
    prop::PGROUP,
    prop::RETRY_TOPIC,
    prop::CHECK_IMMUNITY_TIME_IN_SECONDS,
    prop::INNER_MULTI_DISPATCH,
];

/// If a held copy's properties are full, those that the broker does not read while the message waits move to the end of
/// the body. [`prop::HELD_FROM`] then states their length after a comma, and the next copy moves them back.
pub struct Contents<'a> {
    pub properties: Cow<'a, str>,
    pub body: Cow<'a, [u8]>,
}

impl<'a> Contents<'a> {
    pub fn as_stored(record: &Record<'a>) -> Self {
        Contents { properties: record.properties.into(), body: record.body.into() }
    }

    /// All properties of a record, and its body as the producer sent it.
    pub fn of(record: &Record<'a>) -> Self {
        let moved_back = || {
            let bytes = number(record, MOVED_BYTES)?;
            let (body, spilled) = record.body.split_at(record.body.len().checked_sub(bytes)?);
            let properties = [str::from_utf8(spilled).ok()?, record.properties].concat();
            Some(Contents { properties: properties.into(), body: body.into() })
        };
        moved_back().unwrap_or_else(|| Self::as_stored(record))
    }

    /// Marks a copy as held from the commit log offset `phy`, within `room` bytes of properties if possible.
    pub fn hold(&mut self, phy: u64, room: usize) {
        let mut kept = self.properties.to_string();
        message::push_property(&mut kept, prop::HELD_FROM, &phy.to_string());
        if kept.len() > room {
            kept.clear();
            let mut spilled = String::new();
            for (name, value) in message::properties(&self.properties) {
                let stays = READ_WHILE_WAITING.iter().any(|start| name.starts_with(start));
                message::push_property(if stays { &mut kept } else { &mut spilled }, name, value);
            }
            message::push_property(&mut kept, prop::HELD_FROM, &format!("{phy},{}", spilled.len()));
            self.body.to_mut().extend(spilled.as_bytes());
        }
        self.properties = kept.into();
    }
}
