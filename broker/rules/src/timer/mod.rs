//! The decisions and the in-memory state of the timer service. A *timer* is a message that waits in the timer topic for
//! a time of the producer's choice, and is then stored again under its real topic.
//!
//! - The *wheel* sorts timers into *slots* by time, and a slot is named by its start. The *precision* is a slot's
//!   width, 1 s by default. The slot only decides when a timer is loaded; it is delivered at its *due time*, to the
//!   millisecond.
//! - The *timer log* has a *unit* for each timer, which points to its record and to the previous unit of its slot. To
//!   *enqueue* a timer is to write its unit and to add it to the wheel.
//! - A timer beyond the roll window *rolls*: it gets an earlier slot, and is then stored in the timer topic again.
//! - A *recall* is a record in the timer topic that cancels a timer of the same slot.
//! - The log expires a segment at a time, so a timer that waits in the oldest is *carried*: stored again at the log's
//!   end.
//! - A timer is *finished* once it is delivered, rolled, recalled or skipped. All slots before the *read time* have
//!   only finished timers.
//!
//! The wheel and all progress are in steady time; [`skew`] relates that to the wall clock.
pub mod carried;
pub mod counts;
pub mod cursor;
pub mod near;
pub mod progress;
pub mod recalls;
pub mod request;
pub mod resume;
pub mod saves;
pub mod seen_topics;
pub mod skew;
pub mod slots;
pub mod stops;
pub mod times;
pub mod totals;
pub mod unsettled;

/// Calls `read` with a record of the timer topic that has these offsets and properties, and was stored at 4,250 ms.
/// The properties are written as `NAME=value,`.
#[cfg(test)]
fn with_record<T>(
    queue_offset: i64,
    phy_offset: i64,
    properties: &str,
    read: impl FnOnce(uringmq_proto::record::Record<'_>) -> T,
) -> T {
    use uringmq_proto::record::{self, Found, Record};
    let properties = properties.replace('=', "\u{1}").replace(',', "\u{2}");
    let bytes = crate::testing::record(uringmq_proto::names::WHEEL_TIMER_TOPIC, &properties);
    let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
    read(Record { queue_offset, phy_offset, store_timestamp_ms: 4250, ..record })
}
