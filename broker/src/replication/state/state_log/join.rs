//! Both sides of `FOLLOW_STATE_LOG`, by which a slave learns that its master logs state, and asks for a snapshot.
//!
//! The response says where the master's latest snapshot begins and where its state log ends. The records themselves
//! arrive with the commit log, and `reader.rs` applies them. `tables.rs` runs the slave's side, and polls the master's
//! tables instead while that offers no state log.
//!
//! `StateLog::position` says how far the tables reflect the state log. Its `next` is the queue offset of the first
//! record that they do not, and `None` on a slave that does not follow the state log. Its `needs_snapshot` is set when
//! the tables may differ from the master's, and the reader clears it at the end of a snapshot.
use super::position::{self, Position};
use super::{StateLog, doubt, reader};
use crate::control::{confirm, slave_commits};
use crate::delivery::timer;
use crate::replication::election::qualify;
use crate::replication::peers::calls::{self, CopyError, SyncError};
use crate::replication::peers::master_clock;
use crate::replication::state::forward;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_proto::codes::request::FOLLOW_STATE_LOG;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::{Command, Response};
use uringmq_remoting::connection::{CallError, Conn};
use uringmq_store::timer::timer_check::TimerCheck;

/// Request field: the slave needs a snapshot.
const WANTS_SNAPSHOT: &str = "wantsSnapshot";
/// Response fields: the state log queue offsets of the latest snapshot and of the next record, and the commit log
/// offset that a slave must reach to have all state log records so far.
const SNAPSHOT: &str = "snapshotOffset";
const NEXT: &str = "nextOffset";
const LOG_END: &str = "commitLogOffset";

const ASK_AGAIN: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(5);
/// How long a slave that has received the state log records waits for the master's confirm offset to cover them. It
/// then applies them anyway.
const CONFIRM_WAIT: Duration = Duration::from_secs(1);

/// Handles `FOLLOW_STATE_LOG` on the master. From the first request on, changes wait for the replicas.
pub(crate) async fn serve(state_log: &StateLog, request: &Command<'_>) -> Result<Response, BrokerError> {
    let shard = &state_log.shard;
    let queue = &state_log.control().log_queue;
    if !shard.config().replicate_state {
        return Err(BrokerError::refused(code::REQUEST_CODE_NOT_SUPPORTED, "replicateState is off on this broker"));
    }
    if shard.is_slave() {
        return Err(BrokerError::Busy("[REJECTREQUEST]this broker is not the master".into()));
    }
    while !state_log.logger().has_services() && !shard.stopping.is_closed() {
        shard.sleep(POLL).await;
    }
    // Make the slave fetch the users and policies again, by logging that they have changed. It may have passed an
    // earlier such record at a time when it could not fetch them.
    if shard.config().security.authentication {
        queue.request_users_notice();
    }
    let is_first = state_log.position().is_alone();
    state_log.position_mut().share();
    if is_first || request.ext.get(WANTS_SNAPSHOT) == Some("true") {
        queue.request_snapshot();
    }
    confirm::set_replicated(shard, true).await;
    queue.flush().await;
    // The file must say that a slave follows this master, so that it waits for its slaves after a restart too.
    let was_saved = state_log.saved_position().is_shared();
    let is_saved = was_saved || position::save(state_log).await.is_ok();
    let is_writable = is_saved && queue.is_writable();
    let next = match state_log.position().next() {
        Some(next) if is_writable => next,
        _ => return Err(BrokerError::Busy("[REJECTREQUEST]the state log cannot be written".into())),
    };
    let response = master_clock::add_to(shard, Response::ok());
    Ok(response.with(SNAPSHOT, state_log.logger().snapshot_offset()).with(NEXT, next).with(LOG_END, queue.logged_to()))
}

/// A slave's state for one connection to its master's broker port.
#[derive(Default)]
pub(in crate::replication) struct Session {
    /// When the slave last checked for local metadata changes. `None` until it follows the state log.
    checked: Option<Instant>,
    /// The timer checkpoint at which the counts of pending timers were last copied.
    counted: Option<TimerCheck>,
    /// When the master last refused its state log for a reason that can end, such as missing rights.
    refused: Option<Instant>,
}

/// A master's response to `FOLLOW_STATE_LOG`.
enum Offer {
    /// The slave has applied the state log up to its current end.
    Followed,
    /// The master is Apache's, or has `replicateState=false`.
    NoStateLog,
    Refused(SyncError),
}

impl Session {
    /// Whether a slave that polls should run another [`Session::round`].
    pub(crate) fn may_ask_again(&self) -> bool {
        self.refused.is_some_and(|at| at.elapsed() >= ASK_AGAIN)
    }

    /// Whether the slave may have begun to apply the state log. It must not poll then.
    pub(crate) fn is_joined(state_log: &StateLog) -> bool {
        state_log.position().next().is_some()
    }

    /// Runs one sync round, which fetches a snapshot if the slave needs one. With a `ticket` (the slave waits to join
    /// the SyncStateSet), also catches up and saves the metadata. Returns false if the state log is not in use.
    pub(crate) async fn round(
        &mut self,
        state_log: &StateLog,
        conn: &Conn,
        ticket: Option<u64>,
    ) -> Result<bool, CopyError> {
        let config = state_log.shard.config();
        let is_joining = self.checked.is_none() || ticket.is_some();
        let is_new = state_log.position().next().is_none();
        if is_joining && !self.join(state_log, conn, is_new).await? {
            return Ok(false);
        }
        let is_due = self.checked.is_none_or(|at| at.elapsed() >= Duration::from_millis(config.slave_tables_period_ms));
        if is_due {
            forward_commits(state_log, conn).await?;
            if state_log.take_local_change() {
                state_log.position_mut().request_snapshot();
            }
        }
        let needs_snapshot = || state_log.position().needs_snapshot();
        if needs_snapshot() {
            let wants_snapshot = true;
            let offer = synchronize(state_log, conn, wants_snapshot).await?;
            // Applying a whole snapshot clears the need.
            if !matches!(offer, Offer::Followed) || needs_snapshot() {
                return Err(SyncError::body(FOLLOW_STATE_LOG)("the snapshot did not arrive whole").into());
            }
        }
        if is_joining {
            position::save(state_log).await?;
        }
        if is_due {
            self.copy_timer_counts(state_log, conn).await?;
            self.checked = Some(Instant::now());
        }
        if let Some(ticket) = ticket {
            qualify::copy_saved(state_log.election, ticket).await;
        }
        Ok(true)
    }

    /// Returns false, and leaves the state log, if the master does not offer it.
    async fn join(&mut self, state_log: &StateLog, conn: &Conn, wants_snapshot: bool) -> Result<bool, CopyError> {
        let shard = &state_log.shard;
        let is_wanted = shard.config().replicate_state;
        let offer = if is_wanted { synchronize(state_log, conn, wants_snapshot).await? } else { Offer::NoStateLog };
        let was_refused = self.refused.is_some();
        match &offer {
            Offer::Followed => doubt::report_following(shard),
            Offer::NoStateLog => doubt::report_polling(shard),
            Offer::Refused(error) => doubt::report_refusal(shard, error),
        }
        self.refused = matches!(offer, Offer::Refused(_)).then(Instant::now);
        let is_followed = matches!(offer, Offer::Followed);
        // A repeated refusal finds nothing to leave.
        if !is_followed && (!was_refused || Self::is_joined(state_log)) {
            leave(state_log).await?;
            self.checked = None;
        }
        Ok(is_followed)
    }

    /// Polls the master's counts of pending timers. They are not in the state log, because only operators see them and
    /// a new master recounts.
    async fn copy_timer_counts(&mut self, state_log: &StateLog, conn: &Conn) -> Result<(), CopyError> {
        let progress = state_log.timers.check();
        if progress != self.counted {
            timer::copy_counts(state_log.timers, calls::timer_counts(conn).await?).await?;
            self.counted = progress;
        }
        Ok(())
    }
}

/// Sends `FOLLOW_STATE_LOG`, and applies the state log up to the master's current end.
async fn synchronize(state_log: &StateLog, conn: &Conn, wants_snapshot: bool) -> Result<Offer, CopyError> {
    let shard = &state_log.shard;
    let own = state_log.position().next();
    let sent_ms = shard.steady_ms();
    let response = match calls::call(conn, FOLLOW_STATE_LOG, &[(WANTS_SNAPSHOT, wants_snapshot.into())]).await {
        Err(SyncError::Refused { answered: code::REQUEST_CODE_NOT_SUPPORTED, .. }) => return Ok(Offer::NoStateLog),
        Err(error @ SyncError::Refused { answered, .. }) if answered != code::SYSTEM_BUSY => {
            return Ok(Offer::Refused(error));
        }
        response => response?,
    };
    master_clock::follow(shard, &response, sent_ms).await;
    let snapshot = calls::offset_field(&response, FOLLOW_STATE_LOG, SNAPSHOT)?;
    let next = calls::offset_field(&response, FOLLOW_STATE_LOG, NEXT)?;
    let log_end = calls::offset_field(&response, FOLLOW_STATE_LOG, LOG_END)?;
    // Start from the master's latest snapshot if this slave has no state log offset yet, or is ahead of the master. It
    // can be ahead if the master lost the state log's queue files and restarted the queue offsets.
    if own.is_none_or(|own| own > next) {
        let _turn = state_log.reader().lock.take().await;
        state_log.reader().seek(Some(snapshot));
        position::set_in_use(shard, true).await;
        confirm::set_replicated(shard, true).await;
        state_log.position_mut().join_at(snapshot);
    }
    let mut received_since = None;
    loop {
        reader::catch_up(state_log).await?;
        if state_log.reader().next().is_some_and(|read_to| read_to >= next) {
            return Ok(Offer::Followed);
        }
        if !conn.is_open() || shard.stopping.is_closed() {
            return Err(SyncError::Call(CallError::Closed(conn.peer())).into());
        }
        // After `CONFIRM_WAIT`, make the received records readable beyond the master's confirm offset. Waiting longer
        // could deadlock, because that offset may not advance until this replica joins the SyncStateSet.
        if shard.marks.written.load(Ordering::Acquire) >= log_end
            && received_since.get_or_insert_with(Instant::now).elapsed() > CONFIRM_WAIT
        {
            let release = |s: Rc<Shard>| async move { s.writer().unconfirmed.release(&s, u64::MAX) };
            shard.run_on(shard.writer_shard, release).await.ok_or_else(stopping)?;
        }
        shard.sleep(POLL).await;
    }
}

/// Forwards the offsets committed at this slave to the master. A snapshot then corrects the offsets that the master did
/// not accept.
async fn forward_commits(state_log: &StateLog, conn: &Conn) -> Result<(), SyncError> {
    let shard = &state_log.shard;
    if slave_commits::are_recorded(shard) && !slave_commits::gather(shard).await.is_empty() {
        state_log.record_local_change();
        let (offsets, header) = calls::offsets(conn, calls::TIMEOUT).await?;
        let taken = forward::commit_at_master(shard, conn, &offsets, header.get(forward::HAS_RESETS).is_some()).await?;
        forward::settle(shard, taken).await;
    }
    Ok(())
}

/// Stops following the state log, and clears the saved replay position. The slave polls the metadata from here on, so a
/// later replay from that position would apply stale values.
async fn leave(state_log: &StateLog) -> Result<(), CopyError> {
    let shard = &state_log.shard;
    let reader = state_log.reader();
    reader::catch_up(state_log).await?;
    let _turn = reader.lock.take().await;
    reader.seek(None);
    doubt::settle(state_log);
    position::set_in_use(shard, false).await;
    confirm::set_replicated(shard, false).await;
    state_log.control().locks.own_copies();
    Ok(position::amend(state_log, |position| *position = Position::default()).await?)
}
