//! What the tables of groups, members, offsets and users cost, and their limits.
mod deletions;
mod limits;
mod marks;
mod members;
mod users;
