//! Restores what a replica's disk has lost or damaged, from the other replicas.
pub(crate) mod compacted;
pub(crate) mod derived;
pub(crate) mod healing;
pub(crate) mod log_reads;
pub(crate) mod outdated;
pub(crate) mod scrub_schedule;
pub(crate) mod undeleted;
pub(crate) mod users;
pub(crate) mod whole_log;
