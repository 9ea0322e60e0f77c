//! A master's state for one connected slave.
//!
//! A connection begins with up to two exchanges, before the slave's first report of where its log ends:
//!
//! 1. In the *greeting*, a UringMQ slave asks which group this master belongs to (`greeting.rs`).
//! 2. In the *handshake*, which is Apache's and exists only in controller mode, the slave gives its id and its flags.
use crate::replication::peers::link::Link;
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_base::wake::Event;
use uringmq_broker_rules::replication::progress::CatchUp;
use uringmq_broker_shard::Shard;
use uringmq_proto::ha_switch::Handshake;

/// One connection from a slave.
pub(crate) struct ConnectedSlave {
    pub link: Link,
    /// The first log offset that the slave reported: where its log ended when it connected. Without controllers, slaves
    /// have no ids, and this is how the master avoids counting a reconnected slave twice (`confirmed_per_slave`).
    brought: Cell<u64>,
    /// The latest log offset that the slave reported.
    acked: Cell<u64>,
    /// The log offset of the next byte to send; `None` until the slave's first report.
    next: Cell<Option<u64>>,
    /// Wakes the sending task when the log grows or the slave's first report arrives.
    pub bell: Event,
    pub sent: Rate,
    /// Controller mode: the slave's broker id and its flags.
    handshake: Cell<Option<Handshake>>,
    /// The slave has checked that this master belongs to its group.
    has_greeted: Cell<bool>,
    catch_up: RefCell<CatchUp>,
}

/// Bytes per second, over the last whole second.
pub(crate) struct Rate {
    since: Cell<Instant>,
    bytes: Cell<u64>,
    last: Cell<u64>,
}

impl Default for Rate {
    fn default() -> Self {
        Rate { since: Cell::new(Instant::now()), bytes: Cell::default(), last: Cell::default() }
    }
}

impl Rate {
    pub(crate) fn add(&self, bytes: usize) {
        self.roll_window();
        self.bytes.set(self.bytes.get() + bytes as u64);
    }

    pub(crate) fn per_second(&self) -> u64 {
        self.roll_window();
        self.last.get()
    }

    fn roll_window(&self) {
        let past = self.since.get().elapsed();
        if past >= Duration::from_secs(1) {
            let bytes = self.bytes.take();
            self.last.set((bytes as f64 / past.as_secs_f64()) as u64);
            self.since.set(Instant::now());
        }
    }
}

impl ConnectedSlave {
    pub(crate) fn new(link: Link) -> Self {
        ConnectedSlave {
            link,
            acked: Cell::default(),
            next: Cell::default(),
            bell: Event::default(),
            sent: Rate::default(),
            handshake: Cell::default(),
            brought: Cell::default(),

            has_greeted: Cell::default(),
            catch_up: RefCell::new(CatchUp::new(Instant::now())),
        }
    }

    pub(crate) fn has_greeted(&self) -> bool {
        self.has_greeted.get()
    }

    pub(crate) fn record_greeting(&self) {
        self.has_greeted.set(true);
    }

    pub(crate) fn record_handshake(&self, handshake: Handshake) {
        self.handshake.set(Some(handshake));
    }

    /// The slave's broker id. Only the handshake of controller mode gives it.
    pub(crate) fn id(&self) -> Option<i64> {
        self.handshake.get().map(|handshake| handshake.broker_id)
    }

    /// Whether the slave copies the log, but must not join the SyncStateSet.
    pub(crate) fn is_learner(&self) -> bool {
        self.handshake.get().is_some_and(|handshake| handshake.learner)
    }

    /// Whether the slave, if it is empty, wants the log only from the last segment (`syncFromLastFile`).
    pub(crate) fn wants_last_file(&self) -> bool {
        self.handshake.get().is_some_and(|handshake| handshake.from_last_file)
    }

    pub(crate) fn brought(&self) -> u64 {
        self.brought.get()
    }

    pub(crate) fn acked(&self) -> u64 {
        self.acked.get()
    }

    pub(crate) fn next(&self) -> Option<u64> {
        self.next.get()
    }

    pub(crate) fn record_report(&self, end: u64) {
        self.acked.set(end);
    }

    /// After the first report: has the sending task begin at `start`.
    pub(crate) fn begin_at(&self, start: u64) {
        self.brought.set(self.acked.get());
        self.next.set(Some(start));
        self.bell.set();
    }

    pub(crate) fn record_sent_to(&self, next: u64) {
        self.next.set(Some(next));
    }

    pub(crate) fn has_reported(&self) -> bool {
        self.next.get().is_some()
    }

    /// See [`CatchUp::report`].
    pub(crate) fn caught_up(&self, acked: u64, written: u64) -> Option<Instant> {
        self.catch_up.borrow_mut().report(acked, written, Instant::now())
    }

    /// Returns the offset up to which the slave has this master's log: its report, capped at what was sent. This is
    /// about one slave. The *confirm offset* is the group's, and limits what consumers may read.
    ///
    /// The result is 0 before the first report. It is also 0 if `next` is beyond the master's log, because the slave's
    /// bytes there are not this master's. That is only a safeguard: `take_report` disconnects such a slave.
    ///
    /// Once the master's log has grown past a divergent slave's, the master cannot tell that from the offset alone. So
    /// the slave must check before it reports: it compares epochs in controller mode, and otherwise its last record
    /// (`agree.rs`). A slave that makes neither check is credited with its first report.
    pub(crate) fn confirmed(&self, shard: &Shard) -> u64 {
        match self.next.get() {
            Some(next) if next <= shard.marks.written.load(Ordering::Acquire) => self.acked.get().min(next),
            _ => 0,
        }
    }
}
