//! What the tables of groups, members, offsets and users cost, and their limits.
