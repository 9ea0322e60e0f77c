//! Marks and recognizes the copies of waiting messages that a broker holds while their topic's deletion can be undone.
use crate::message::{self, prop};
use crate::names;
use crate::record::Record;
use std::borrow::Cow;

fn number<T: std::str::FromStr>(record: &Record<'_>, index: usize) -> Option<T> {
    let value = message::property(record.properties, prop::HELD_FROM).filter(|_| names::is_system_topic(record.topic));
    value?.split(',').nth(index)?.parse().ok()
}

/// The first number of [`prop::HELD_FROM`]. It replaces the record's own offset in comparisons with deletions.
pub fn original_offset(record: &Record<'_>) -> Option<u64> {
    number(record, 0)
}

/// The properties that stay begin with one of these.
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
#[doc(hidden)]
#[non_exhaustive]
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
            let bytes = number(record, 1)?;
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
