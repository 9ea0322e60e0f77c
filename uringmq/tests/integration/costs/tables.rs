//! What the tables of groups, members, offsets and users cost, and their limits.
mod deletions;
mod limits;
mod members;
mod users;
