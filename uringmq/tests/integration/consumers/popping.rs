//! Pops are fair, keep their times, and count only real attempts.
