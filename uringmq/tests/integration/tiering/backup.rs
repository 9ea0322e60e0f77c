//! The tier has all that the disk has, nothing of a topic that opts out, and says when it has lost something.
pub(crate) mod contents;
pub(crate) mod losses;
mod stopping;
