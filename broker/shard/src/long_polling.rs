//! Long polling: pulls that wait on their queue's owner until a message arrives, their group's rate limit lets them
//! pass, or their time is over.
//!
//! `pulls.rs` scans a queue, and passes the result to [`Shard::hold_or_answer`]. A pull that found nothing is *held*
//! in its queue's list. Dispatch retries it with [`Shard::wake_held`], and a timer with [`Shard::check_held`]. A
//! pull that found messages, but whose group has a `consume.rate`, waits in a task for a permit instead.
//!
//! A [`Held`] pull ends at `until_ms`. It has found no match in the entries before `looked_to`, and at `recheck_ms` it
//! gets a response if its queue has grown at all. Each queue asks the shard's timer for a check at the earliest of its
//! pulls' times. The methods `look`, `look_hot` (from memory only, or `None`) and `look_and_answer` scan a queue again.
use crate::Shard;
use crate::base::responses;
use crate::consume_rate::Demand;
use crate::memory::TASK_BYTES;
use crate::pulls::{Attempt, Held, PullAsk, PullStatus, ScanResult};
use crate::queues::Queue;
use std::rc::Rc;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::types::QueueKey;
use uringmq_runtime::spawn_local;

/// If only non-matching messages arrive for a held pull, it gets a response after this time, so that the consumer's
/// offset moves past them. Equals the period of Apache's hold service.
const RECHECK_MS: i64 = 5000;
/// The longest wait for a rate limit. The queue's owner does not see connections close, so the pulls of a member that
/// has left take its group's credit for this long.
const RATE_WAIT_MS_MAX: u64 = 5000;

/// Estimates the memory of a held pull, including its own copy of the subscription as text and as tag codes.
fn bytes_of(ask: &PullAsk) -> usize {
    2 * size_of::<Held>() + 3 * ask.filter.expression.len()
}

impl Held {
    /// The steady time at which the timer must next look at this pull.
    fn due_ms(&self) -> i64 {
        self.until_ms.min(self.recheck_ms)
    }

    /// Returns whether the pull must get its response now. Schedules its next recheck if one was due.
    fn check(&mut self, now_ms: i64, queue_end: i64) -> bool {
        let is_recheck_due = self.recheck_ms <= now_ms;
        if is_recheck_due {
            self.recheck_ms = now_ms + RECHECK_MS;
        }
        let has_queue_grown = queue_end > self.ask.offset;
        self.until_ms <= now_ms || (is_recheck_due && has_queue_grown)
    }
}

impl Shard {
    /// Holds a pull that has found nothing and may wait, and responds to any other. No pull is held twice.
    pub(super) fn hold_or_answer(self: &Rc<Self>, mut ask: PullAsk, scan: ScanResult, attempt: Attempt) {
        let found_nothing = scan.status.code(ask.offset) == code::PULL_NOT_FOUND;
        // A slave that is connected to its master responds to an empty pull at once, because the client can long-poll
        // the master instead. In controller mode the slave still holds the pull, because the client may believe that
        // this broker is the master.
        let knows_master = self.is_slave() && self.master_is_there() && !self.config.borrow().controller_mode;
        let may_hold = attempt == Attempt::First && !self.stopping.is_closed() && !knows_master;
        if found_nothing
            && may_hold
            && let Some(suspend_ms) = ask.suspend_ms
        {
            ask.commit = None;
            let now = self.steady_ms();
            self.offsets.record_pull(ask.key, &ask.group.name, None, (now, ask.origin.conn.serial));
            let until_ms = now.saturating_add(suspend_ms as i64);
            let recheck_ms = now + RECHECK_MS;
            let held = Held { looked_to: ask.offset, until_ms, recheck_ms, ask };
            self.hold(held);
            return;
        }
        self.answer_within_rate(ask, scan);
    }

    /// Responds at once, unless the pull has found messages and its group has a rate limit.
    fn answer_within_rate(self: &Rc<Self>, ask: PullAsk, scan: ScanResult) {
        if scan.status != PullStatus::Found || self.consume_rate(&ask.group.name).is_none() {
            self.answer_pull(&ask, scan);
            return;
        }
        // One task waits here, and one on shard 0.
        let bytes = bytes_of(&ask) + 2 * TASK_BYTES;
        if self.charge_or_refuse(&ask, bytes) {
            let shard = self.clone();
            let found = scan.messages as usize;
            spawn_local(async move {
                let conn = ask.origin.conn;
                shard.answer_when_permitted(ask, found).await;
                shard.memory.release(conn, bytes);
            })
            .detach();
        }
    }

    /// Waits for credit for `wanted` messages. Then scans again, because the queue may have changed meanwhile.
    async fn answer_when_permitted(self: &Rc<Self>, mut ask: PullAsk, wanted: usize) {
        let group = &ask.group.name;
        let now_ms = self.steady_ms();
        self.offsets.record_pull(ask.key, group, None, (now_ms, ask.origin.conn.serial));
        let until_ms = ask.suspend_ms.filter(|ms| *ms > 0).map(|ms| now_ms + ms.min(RATE_WAIT_MS_MAX) as i64);
        let demand = Demand { group, reader: (ask.origin.conn, ask.key), wanted, until_ms };
        // After an offset reset or the queue's deletion, the client must pull again to learn of it.
        let is_outdated = || self.offsets.reset_waits(ask.key, group) || self.queues.get(ask.key).is_none();
        let mut permit = self.await_permit(demand, is_outdated).await;
        if permit.is_empty() || is_outdated() {
            self.answer_pull_again(&ask);
            return;
        }
        ask.max_count = permit.messages() as u32;
        match self.look(&ask).await {
            Ok(scan) => {
                permit.spend(scan.messages as usize);
                self.answer_pull(&ask, scan);
            }
            Err(e) => self.answer_unreadable(&ask, &e.into()),
        }
    }

    /// Charges the memory of a waiting pull. If memory is short, refuses the pull and returns false.
    fn charge_or_refuse(self: &Rc<Self>, ask: &PullAsk, bytes: usize) -> bool {
        let Err(full) = self.memory.hold(ask.origin.conn, bytes) else { return true };
        self.respond_or_refuse(ask.origin, request::PULL_MESSAGE, responses::of_error(&full));
        false
    }

    fn hold(self: &Rc<Self>, held: Held) {
        let Some(queue) = self.queues.get_or_make(held.ask.key, &self.topics.borrow()) else {
            // The topic was deleted meanwhile.
            self.answer_pull(&held.ask, ScanResult::nothing(PullStatus::NoMessageInQueue, 0));
            return;
        };
        if !self.charge_or_refuse(&held.ask, bytes_of(&held.ask)) {
            return;
        }
        self.queues.check_at(&queue, held.due_ms());
        self.timer_wake.set(); // the timer may be sleeping beyond that time
        queue.held.borrow_mut().push(held);
    }

    /// Releases the memory that `hold` has charged, and returns the pull with what is left of its polling time. That is
    /// at least 1 ms, because 0 would mean a pull without long polling.
    fn unhold(&self, held: Held) -> PullAsk {
        self.memory.release(held.ask.origin.conn, bytes_of(&held.ask));
        PullAsk { suspend_ms: Some((held.until_ms - self.steady_ms()).max(1) as u64), ..held.ask }
    }

    /// Retries the held pulls, and notifies other waiting consumers, of the queues that got new entries.
    pub(super) fn wake_held(self: &Rc<Self>, woken: Vec<QueueKey>) {
        for key in &woken {
            let Some(queue) = self.queues.get(*key) else { continue };
            queue.mark_woken();
            self.events().queue_changed(&queue);
            let all = std::mem::take(&mut *queue.held.borrow_mut());
            for held in all {
                self.wake_one(&queue, held);
            }
        }
        self.queues.recycle_wake_list(woken);
    }

    /// Scans the new entries for a pull that was taken from the queue's list. Responds, or puts it back.
    fn wake_one(self: &Rc<Self>, queue: &Rc<Queue>, mut held: Held) {
        if held.looked_to == queue.cq.max().0 as i64 {
            queue.held.borrow_mut().push(held); // the pull has already scanned the new entries
            return;
        }
        match self.look_hot(&held.ask, held.looked_to) {
            Some(scan) if scan.status.code(held.ask.offset) == code::PULL_NOT_FOUND => {
                queue.held.borrow_mut().push(held);
            }
            // No new message matches, so the pull stays held. The timer later responds with the advanced offset.
            Some(scan) if scan.status == PullStatus::NoMatchedMessage && scan.next == queue.cq.max().0 as i64 => {
                held.looked_to = scan.next;
                queue.held.borrow_mut().push(held);
            }
            Some(scan) => self.answer_within_rate(self.unhold(held), scan),
            None => self.look_and_answer(self.unhold(held), Attempt::AfterHold),
        }
    }

    /// Responds to the held pulls that have timed out. Every `RECHECK_MS`, also responds to those whose queue has
    /// grown, even if no new message matches their filter. `now_ms` is the steady time.
    pub(crate) fn check_held(self: &Rc<Self>, now_ms: i64) {
        while let Some(queue) = self.queues.take_due(now_ms) {
            let queue_end = queue.cq.max().0 as i64;
            let due: Vec<Held> = queue.held.borrow_mut().extract_if(.., |held| held.check(now_ms, queue_end)).collect();
            if let Some(next_ms) = queue.held.borrow().iter().map(Held::due_ms).min() {
                self.queues.check_at(&queue, next_ms);
            }
            for held in due {
                self.look_and_answer(self.unhold(held), Attempt::AfterHold);
            }
        }
    }

    /// Responds at once to every held pull of the queue, for example on topic deletion or shutdown.
    pub fn release_held(self: &Rc<Self>, queue: &Rc<Queue>) {
        for held in queue.held.take() {
            self.look_and_answer(self.unhold(held), Attempt::AfterHold);
        }
    }
}
