//! Ends pops in good order before a connection closes or the broker stops serving. A pop that is cut off instead hides
//! its messages for their invisible time.
use crate::delivery::pop::Pop;
use std::cell::Cell;
use std::rc::Rc;
use uringmq_proto::types::ConnId;

#[derive(Default)]
pub(super) struct Pause {
    is_on: Cell<bool>,
    /// Each task that serves pops holds a clone.
    tasks: Rc<()>,
}

/// Pauses or resumes the pops of this shard's connections. The caller wakes those that wait.
pub(crate) fn set(pop: &Pop, is_on: bool) {
    pop.pause.is_on.set(is_on);
}

/// Whether the pops of `conn` must respond now, without taking messages. Call on the connection's shard.
pub(crate) fn applies_to(pop: &Pop, conn: ConnId) -> bool {
    let is_paused = pop.pause.is_on.get() || pop.shard.stopping.is_closed();
    is_paused || pop.shard.conns.get(conn).is_none_or(|conn| conn.is_leaving())
}

/// Counts a task that serves pops, until the result is dropped.
pub(crate) fn count_task(pop: &Pop) -> Rc<()> {
    pop.pause.tasks.clone()
}

/// Whether no task of this shard serves a pop.
pub(crate) fn is_idle(pop: &Pop) -> bool {
    Rc::strong_count(&pop.pause.tasks) == 1
}
