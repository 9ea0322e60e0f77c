//! Copies the log over one connection: receives the master's data, passes it to the writer to append, and reports each
//! new end of the log. A *piece* is a run of whole, validated records (`piece.rs`). The next piece is received while
//! the previous one is being written, and a full piece is passed on without waiting for that write.
//!
//! A report covers data written with direct I/O (and made durable, under SYNC_FLUSH). Apache's slave reports data that
//! has reached its page cache.
mod frames;

use super::{Ended, following, switch};
use crate::control;
use crate::delivery::light_queues::admit;
use crate::delivery::lite::expiry;
use crate::replication::log_copy::LogCopy;
use crate::replication::log_copy::piece::{Known, Needs, Received, Rules};
use crate::replication::peers::link::Link;
use crate::replication::repair::users;
use frames::{Frames, Protocol};
use futures_lite::future;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_base::wake::Event;
use uringmq_broker_shard::writer::copy;
use uringmq_proto::epochs::Epoch;
use uringmq_proto::ha::TransferHead;
use uringmq_proto::ha_switch;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{spawn_local, timeout, yield_to_io};
use uringmq_store::StoreError;

/// The most bytes read from the socket at once.
const READ_BYTES: usize = 256 * 1024;
/// With less free space than this in the current batch, socket reads pause until the writer has taken the batch.
const ROOM_BYTES_MIN: usize = 4096;
/// The writer gets no further piece while it has this many batches' worth of bytes to append.
const BATCHES_AHEAD_MAX: u64 = 8;

/// State shared by the future that receives log data and the future that passes it to the writer.
pub(super) struct Intake {
    received: RefCell<Received>,
    /// The log offset of the next byte to receive. For an empty log, `None` until the first data frame.
    next: Cell<Option<u64>>,
    /// The end offset of this log, as last reported to the master.
    end: Cell<u64>,
    /// Wakes [`append_and_report`] when bytes have arrived, or `has_qualified` is set. An event is kept until it is
    /// awaited, so none is lost between a check and the wait.
    filled: Event,
    /// Wakes [`receive`] when a piece has left `received`.
    emptied: Event,
    last_report: Cell<Instant>,
    /// Controller mode: epochs seen in frame headers but not yet saved in the epoch file.
    new_epochs: RefCell<Vec<Epoch>>,
    /// Controller mode: the highest confirm offset in those headers. The master lets consumers read up to there.
    confirm: Cell<u64>,
    /// Set when this slave, connected as a learner, has caught up. It then reconnects without the learner flag, so that
    /// the master can add it to the SyncStateSet.
    has_qualified: Cell<bool>,
}

impl Intake {
    /// `end` is the current end offset of this slave's log. `known` holds the bytes before `end` that the master
    /// will not send.
    pub(crate) fn new(end: u64, known: &[u8]) -> Self {
        let mut received = Received::default();
        received.bytes.extend_from_slice(known);
        Intake {
            received: RefCell::new(received),
            next: Cell::new((end > 0).then_some(end)),
            end: Cell::new(end),
            filled: Event::default(),
            emptied: Event::default(),
            last_report: Cell::new(Instant::now()),
            new_epochs: RefCell::default(),
            confirm: Cell::new(0),
            has_qualified: Cell::new(false),
        }
    }

    /// Makes [`append_and_report`] return `Ok`, between two of its steps.
    pub(crate) fn set_qualified(&self) {
        self.has_qualified.set(true);
        self.filled.set();
    }

    /// Takes the header of a frame, which must start where the previous one ended.
    fn begin_frame(&self, head: &TransferHead) -> Result<(), Ended> {
        match self.next.get() {
            Some(wanted) if wanted != head.at => return Err(Ended::WrongOffset { got: head.at, wanted }),
            None if head.body_bytes > 0 => self.next.set(Some(head.at)),
            _ => {}
        }
        Ok(())
    }

    fn add_bytes(&self, body: &[u8]) {
        self.received.borrow_mut().bytes.extend_from_slice(body);
        self.next.update(|next| next.map(|next| next + body.len() as u64));
    }

    fn add_epoch(&self, epoch: Epoch) {
        self.new_epochs.borrow_mut().push(epoch);
    }

    fn raise_confirm(&self, confirm: u64) {
        self.confirm.update(|known| known.max(confirm));
    }
}

pub(super) async fn report(log_copy: &LogCopy, link: &Link, intake: &Intake) -> Result<(), Ended> {
    intake.last_report.set(Instant::now());
    following(log_copy).record_write(log_copy.shard.now_ms());
    match switch(log_copy) {
        Some(_) => link.write_all(&ha_switch::report(intake.end.get())).await?,
        None => link.write_all(&intake.end.get().to_be_bytes()).await?,
    }
    Ok(())
}

/// Reads frames from the socket into `intake`, and validates their records.
pub(super) async fn receive(log_copy: &LogCopy, link: &Link, intake: &Intake) -> Result<(), Ended> {
    let shard = &log_copy.shard;
    let limit = Duration::from_millis(shard.config().ha_housekeeping_ms);
    let mut buffer = vec![0; READ_BYTES];
    let protocol = match switch(log_copy) {
        Some(switch) => Protocol::Switch { last_epoch: switch.epochs.get().last() },
        None => Protocol::Plain,
    };
    let mut frames = Frames::new(protocol);
    let batch_bytes = shard.config().batch_bytes_max;
    loop {
        let room = room_to_read(&intake.received.borrow(), batch_bytes);
        let Some(room) = room else {
            intake.emptied.wait().await;
            yield_to_io().await; // submit the previous piece's write before reading more
            continue;
        };
        let got = timeout(limit, link.read(&mut buffer[..room])).await.ok_or(Ended::Silent(limit))??;
        following(log_copy).record_read(got, shard.now_ms());
        frames.take(&buffer[..got], intake)?;
        check(log_copy, intake).await?;
        intake.filled.set();
    }
}

/// How many bytes to read next. `None` if the batch is full, and the writer must first take a piece.
fn room_to_read(received: &Received, batch_bytes: usize) -> Option<usize> {
    let free = batch_bytes.saturating_sub(received.bytes.len());
    if free >= ROOM_BYTES_MIN {
        Some(free.min(READ_BYTES))
    } else if received.has_piece() {
        None
    } else {
        Some(READ_BYTES) // a record that is larger than a batch
    }
}

/// Validates the newly completed records, and builds their queue entries. An entry needs its topic's id. So if the
/// first check lists topics that this slave must register, it accepts nothing, and a second follows the registration.
async fn check(log_copy: &LogCopy, intake: &Intake) -> Result<(), Ended> {
    let shard = &log_copy.shard;
    let Some(end) = intake.next.get() else { return Ok(()) };
    let ids = log_copy.state_log.id_watch();
    ids.record_received(end);
    let check = |met: Option<&Needs>| {
        let (config, topics) = (shard.config.borrow(), shard.topics.borrow());
        let rules = Rules {
            topic: &|name| {
                let topic = topics.stored(name)?;
                // Each `admit` is false if the topic may be losing its id, by a deletion or by a lite topic's expiry.
                Some(Known { id: topic.id, stays: ids.admit(topic.id) && admit(log_copy.light_queues, topic) })
            },
            delay_levels_ms: shard.appends.delay_levels_ms(),
            light_queues: config.light_queues(),
            segment_bytes: config.segment_bytes,
            met,
        };
        intake.received.borrow_mut().check(end, &rules)
    };
    let needs = check(None)?;
    if needs.topics.is_empty() {
        return Ok(());
    }
    let asked = needs.clone();
    // Use a detached task, because this future is cancelled when the connection ends.
    log_copy
        .shards
        .run_on(0, move |log_copy| spawn_local(register_topics(log_copy, asked)).detach())
        .await
        .ok_or(Ended::Stopping)?;
    check(Some(&needs))?;
    Ok(())
}

/// Deletes the old queues of lite topics that the master has recreated, and registers unknown topics. Runs on shard 0.
async fn register_topics(log_copy: &LogCopy, needs: Needs) {
    if !needs.lives.is_empty() {
        expiry::follow(log_copy.lite, needs.lives).await;
    }
    control::adopt_topics(log_copy.control.local(), needs.topics).await;
}

/// A piece that the writer is appending.
struct Appending {
    end: u64,
    bytes: u64,
    result: flume::Receiver<Result<PhyOffset, StoreError>>,
}

/// Whether to pass the received piece to the writer while it still appends earlier ones. A smaller piece first grows to
/// a full batch, because each write costs CPU time. The fetch of users that a piece may need would delay the others'
/// reports.
fn may_go_ahead(received: &Received, appending_bytes: u64, batch_bytes: usize) -> bool {
    let is_full = batch_bytes.saturating_sub(received.bytes.len()) < ROOM_BYTES_MIN;
    is_full && !received.names_users && appending_bytes < BATCHES_AHEAD_MAX * batch_bytes as u64
}

/// Passes validated records to the writer, and reports each new end offset to the master. Repeats the report as a
/// heartbeat while idle.
pub(super) async fn append_and_report(log_copy: &LogCopy, link: &Link, intake: &Intake) -> Result<(), Ended> {
    let batch_bytes = log_copy.shard.config().batch_bytes_max;
    let mut appending = VecDeque::<Appending>::new();
    // The first piece goes alone. If it failed, an empty log would start at a later one.
    let mut has_appended = false;
    let mut last_heartbeat = None;
    loop {
        apply_frame_metadata(log_copy, intake).await?;
        if !intake.new_epochs.borrow().is_empty() {
            continue; // another epoch arrived while the previous one was being saved
        }
        if intake.has_qualified.get() {
            return Ok(());
        }
        let is_due = {
            let received = intake.received.borrow();
            let appending_bytes = appending.iter().map(|piece| piece.bytes).sum();
            let goes_ahead = has_appended && may_go_ahead(&received, appending_bytes, batch_bytes);
            received.has_piece() && (appending.is_empty() || goes_ahead)
        };
        if is_due {
            appending.push_back(submit_piece(log_copy, intake).await?);
            continue;
        }
        let Some(oldest) = appending.front() else {
            wait_while_idle(log_copy, link, intake, &mut last_heartbeat).await?;
            continue;
        };
        let more_data = async {
            intake.filled.wait().await;
            None
        };
        let Some(result) = future::or(async { Some(oldest.result.recv_async().await) }, more_data).await else {
            continue;
        };
        let end = result.map_err(|_| Ended::Stopping)??;
        assert!(end.0 == oldest.end, "a slave reports only bytes that it has received");
        appending.pop_front();
        has_appended = true;
        intake.end.set(end.0);
        report(log_copy, link, intake).await?;
    }
}

/// Controller mode: saves the new epochs and publishes the confirm offset from the received frame headers.
async fn apply_frame_metadata(log_copy: &LogCopy, intake: &Intake) -> Result<(), Ended> {
    let shard = &log_copy.shard;
    let Some(switch) = switch(log_copy) else { return Ok(()) };
    for entry in intake.new_epochs.take() {
        switch.epochs.edit(|epochs| {
            assert!(epochs.last().is_none_or(|last| last.epoch < entry.epoch), "a slave's epoch only grows");
            epochs.begin(entry.epoch, entry.start);
            true
        });
    }
    // Save epochs before their data. If the data is never written, the next startup drops the extra epochs.
    switch.save_epochs(shard).await?;
    let confirmed = intake.confirm.get().min(intake.end.get());
    if shard.marks.confirmed.fetch_max(confirmed, Ordering::AcqRel) < confirmed {
        shard.mesh.push(shard.writer_shard, uringmq_broker_shard::mesh::Msg::Replicated);
    }
    Ok(())
}

async fn submit_piece(log_copy: &LogCopy, intake: &Intake) -> Result<Appending, Ended> {
    let shard = &log_copy.shard;
    let next = intake.next.get().expect("received bytes have a log offset");
    let spare = || shard.appends.buffer(shard.config.borrow().batch_bytes_max);
    let piece = intake.received.borrow_mut().take(next, spare);
    let names_users = std::mem::take(&mut intake.received.borrow_mut().names_users);
    // The log only announces a change of users. They are fetched before its record is appended, because the report of
    // that record tells the master that this slave has the change.
    if names_users && shard.config().security.authentication {
        // Use a detached task, because this future is cancelled when the connection ends.
        let fetched = log_copy.repair.shards.run_on(0, |repair| spawn_local(users::fetch(repair)).detach());
        fetched.await.flatten().ok_or(Ended::Stopping)?.map_err(Ended::Users)?;
    }
    let appending =
        Appending { end: piece.end().0, bytes: piece.bytes.len() as u64, result: copy::submit(shard, piece) };
    intake.emptied.set();
    Ok(appending)
}

/// What had been received when this slave sent a heartbeat.
#[derive(Clone, Copy)]
struct AtHeartbeat {
    /// `Intake::next`, which only log data moves.
    next: Option<u64>,
    /// The time of the last read, which the master's heartbeats move too.
    read_ms: i64,
}

/// Waits for data, or sends a heartbeat if one is due.
async fn wait_while_idle(
    log_copy: &LogCopy,
    link: &Link,
    intake: &Intake,
    last_heartbeat: &mut Option<AtHeartbeat>,
) -> Result<(), Ended> {
    let heartbeat = log_copy.shard.config.borrow().ha_heartbeat();
    let quiet = intake.last_report.get().elapsed();
    if quiet < heartbeat {
        timeout(heartbeat - quiet, intake.filled.wait()).await;
        return Ok(());
    }
    // A master that sends only heartbeats has sent all its records in full. If the last record is still incomplete, its
    // size field is corrupt.
    let next = intake.next.get();
    let read_ms = following(log_copy).last_read_ms();
    let incomplete_bytes = intake.received.borrow().bytes.len() as u64;
    let got_only_heartbeats = last_heartbeat.is_some_and(|last| last.next == next && last.read_ms != read_ms);
    *last_heartbeat = Some(AtHeartbeat { next, read_ms });
    if got_only_heartbeats
        && incomplete_bytes > 0
        && let Some(next) = next
    {
        let at = PhyOffset(next - incomplete_bytes);
        return Err(StoreError::Corrupt { at, what: "its size exceeds the master's log" }.into());
    }
    report(log_copy, link, intake).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_full_pieces_go_ahead_of_a_write_and_only_up_to_a_limit() {
        const BATCH: usize = 512_000;
        let piece = |bytes: usize, names_users: bool| {
            let mut received = Received::default();
            (received.bytes, received.names_users) = (vec![0; bytes], names_users);
            received
        };
        assert!(may_go_ahead(&piece(BATCH - 100, false), 100, BATCH));
        assert!(may_go_ahead(&piece(8 * BATCH, false), 100, BATCH));
        assert!(!may_go_ahead(&piece(BATCH / 2, false), 100, BATCH));
        assert!(!may_go_ahead(&piece(BATCH, true), 100, BATCH));
        assert!(!may_go_ahead(&piece(BATCH, false), BATCHES_AHEAD_MAX * BATCH as u64, BATCH));
    }
}
