//! The transaction id returned to producers. It encodes the half message's location, so any gateway can end the
//! transaction, even after a restart. Clients treat it as opaque text.
use std::fmt;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TransactionId<'a> {
    /// The half message's queue offset in the half topic.
    pub half_offset: i64,
    pub log_offset: i64,
    pub broker: &'a str,
}

impl<'a> TransactionId<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.splitn(3, '@');
        let (half_offset, log_offset) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some(TransactionId { half_offset, log_offset, broker: parts.next()? })
    }
}

impl fmt::Display for TransactionId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}@{}", self.half_offset, self.log_offset, self.broker)
    }
}
