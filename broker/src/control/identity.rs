//! The identity of this broker's group: the files that hold its id, and the check of a connection to another replica.
