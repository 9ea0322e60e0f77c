//! The sizes and addresses of the units in a consume queue's extension files.

/// Size of an extension unit without its filter bitmap.
pub const HEAD_BYTES: usize = 20;
/// Bytes reserved at the end of each file for the end-of-file marker.
pub const END_BYTES: u64 = 4;
/// Maximum size of a unit. The Apache broker stores the size as a signed short.
pub const UNIT_BYTES_MAX: usize = i16::MAX as usize;
pub const MAP_BYTES_MAX: usize = UNIT_BYTES_MAX - HEAD_BYTES;
/// The smallest file size that can hold a unit of maximum size.
pub const EXTENSION_FILE_BYTES_MIN: u64 = UNIT_BYTES_MAX as u64 + END_BYTES;

/// A tag code at or below this value is the address of an extension unit.
pub const ADDRESS_MAX: i64 = i32::MIN as i64 - 1;

/// Whether an entry's tag code field holds the address of an extension unit instead of a tag hash.
pub const fn is_address(tags_code: i64) -> bool {
    tags_code <= ADDRESS_MAX
}
