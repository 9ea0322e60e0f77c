//! The objects of the tier, which are the same in tier formats 1 and 2. Does no I/O.
//!
//! An object is a sequence of [sections](section), each of which is read by range and checked on its own. Its last
//! section, the root, locates the others, and the manifest locates the root. Records keep the bytes that they have in
//! the commit log. Everything else is encoded with postcard, so changing a type's fields or their order changes the
//! format.
pub(crate) mod block;
mod chunks;
pub(crate) mod object;
pub(crate) mod pack;
pub(crate) mod row;
pub(crate) mod section;
pub(crate) mod summary;
pub(crate) mod table;
