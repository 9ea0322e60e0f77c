//! A master's state for one connected slave.
use crate::replication::link::Link;
use crate::shard::Shard;
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_base::wake::Event;

/// One connection from a slave.
pub struct Slave {
    pub link: Link,
    /// The first log offset that the slave reported: where its log ended when it connected.
    pub brought: Cell<u64>,
    /// The latest log offset that the slave reported.
    pub acked: Cell<u64>,
    /// The log offset of the next byte to send; `None` until the slave's first report.
    pub next: Cell<Option<u64>>,
    /// Wakes the sending task when the log grows or the slave's first report arrives.
    pub bell: Event,
    pub sent: Rate,
    /// Controller mode: the slave's broker id, known after the handshake.
    pub replica: Cell<Option<i64>>,
    pub learner: Cell<bool>,
    pub(super) from_last_file: Cell<bool>,
    /// The slave has checked that this master belongs to its group.
    pub(super) has_greeted: Cell<bool>,
    /// A sample of the master's log end offset, and the time of that sample. Once the slave reports this offset, it
    /// counts as caught up as of that time.
    goal: Cell<(u64, Instant)>,
}

/// Bytes per second, over the last whole second.
pub struct Rate {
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
    pub fn add(&self, bytes: usize) {
        self.roll_window();
        self.bytes.set(self.bytes.get() + bytes as u64);
    }

    pub fn per_second(&self) -> u64 {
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

impl Slave {
    pub(super) fn new(link: Link) -> Self {
        Slave {
            link,
            acked: Cell::default(),
            next: Cell::default(),
            bell: Event::default(),
            sent: Rate::default(),
            replica: Cell::default(),
            brought: Cell::default(),
            learner: Cell::default(),
            from_last_file: Cell::default(),
            has_greeted: Cell::default(),
            goal: Cell::new((0, Instant::now())),
        }
    }

    /// Returns the latest time for which the slave is known to have everything that the master had then, or `None` if
    /// that time has not advanced. `acked` is the slave's reported offset, and `written` is the end of the master's
    /// log.
    pub(super) fn caught_up(&self, acked: u64, written: u64) -> Option<Instant> {
        let now = Instant::now();
        let (goal, at) = self.goal.get();
        if acked < goal {
            return None;
        }
        self.goal.set((written, now));
        Some(if acked >= written { now } else { at })
    }

    /// Returns the offset up to which the slave certainly has this master's log. The slave's reported offset is capped
    /// at what was sent, because a slave with a longer log than the master's has different bytes there.
    pub fn confirmed(&self, shard: &Shard) -> u64 {
        match self.next.get() {
            Some(next) if next <= shard.marks.written.load(Ordering::Acquire) => self.acked.get().min(next),
            _ => 0,
        }
    }
}
