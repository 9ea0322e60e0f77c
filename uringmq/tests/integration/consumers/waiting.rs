//! Messages that wait in the log: their copies, and their times.
