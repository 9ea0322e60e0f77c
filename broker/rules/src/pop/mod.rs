//! The tables and decisions of POP consumption. The service is in `broker/src/delivery/pop`, whose head explains the
//! terms and follows one pop.
//!
//! - A pop: [`rotation`] and [`queues`] order its queues, [`read`] says what follows each read, [`cursor`] and
//!   [`chain`] track its checkpoints until they are stored, and [`remaining`] saves visits to other shards.
//! - Messages in flight: [`lease`] for unordered pops, [`order`] and [`attempt_id`] for ordered ones, and [`in_flight`]
//!   for the limit on their number.
//! - An acknowledgement, or a new invisible time: [`handle`].
//! - The revive topic: [`record`] is its format, [`revive`] matches its records, and [`retried`] describes a retry.
//!   [`last_attempt`] says which retries may share a response.
//! - A start: [`resume`].
pub mod attempt_id;
pub mod chain;
pub mod cursor;
pub mod handle;
pub mod in_flight;
pub mod last_attempt;
pub mod lease;
pub mod order;
pub mod queues;
pub mod read;
pub mod record;
pub mod remaining;
pub mod resume;
pub mod retried;
pub mod revive;
pub mod rotation;

#[cfg(test)]
fn parsed(bytes: &[u8]) -> uringmq_proto::record::Record<'_> {
    use uringmq_proto::record::{Found, parse};
    let Ok(Found::Record(record)) = parse(bytes, true) else { panic!("not a record") };
    record
}
