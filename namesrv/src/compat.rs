//! Keeps the released names of items that were renamed, for programs outside this workspace.

#[doc(hidden)]
#[deprecated(note = "use `Request`")]
pub type Ask<'a> = crate::Request<'a>;
