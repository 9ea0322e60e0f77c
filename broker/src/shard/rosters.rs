//! A shard's view of the groups whose members cannot be treated alike.

#[derive(Default)]
pub(crate) struct Rosters {}
