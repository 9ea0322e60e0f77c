//! Sizes and positions in a store's files, for tests that damage one field. They are spelled out here and not imported,
//! because released stores have these bytes.

/// The position of the body in a record whose two addresses are IPv4.
pub(crate) const RECORD_BODY_AT: u64 = 88;

/// An entry of a consume queue: the record's log offset (8 bytes), its size (4) and its tag code (8), big-endian.
pub(crate) const ENTRY_BYTES: u64 = 20;
/// The position of the tag code in an entry. A delayed message has its due time there.
pub(crate) const ENTRY_TAG_CODE_AT: u64 = 12;
/// An entry of a batch queue, which adds the store time (8 bytes), the first offset (8), a count (2) and padding.
pub(crate) const BATCH_ENTRY_BYTES: u64 = 46;
