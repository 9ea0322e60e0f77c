//! The master's side of replication. Each connecting slave reports where its log ends and is sent the log from there:
//! from the tail cache while it is in sync, and by direct reads ([`super::backlog`]) while it lags. A slave uses at
//! most three buffers, however far behind it is.
//!
//! Edge cases follow Apache's broker: an empty slave starts at the last segment, and a slave that is silent for
//! `haHousekeepingInterval` is disconnected. A slave that reports an offset it cannot have reached is also
//! disconnected, and so is one that needs deleted data.
//!
//! `admit.rs` accepts the connections. Each has two futures, [`read_reports`] and [`send_log`], which share its
//! [`ConnectedSlave`].
//!
//! `switch` is the state of controller mode, named after Apache's auto-switch HA protocol, and `None` outside it.
mod admit;
mod frames;

pub(crate) use admit::serve;

use crate::replication::Replication;
use crate::replication::election::state::ControllerModeState;
use crate::replication::election::sync_set::{self, changes};
use crate::replication::log_copy::LogCopy;
use crate::replication::log_copy::backlog::Backlog;
use crate::replication::log_copy::greeting;
use crate::replication::peers::connected_slave::ConnectedSlave;
use crate::replication::repair::healing;
use frames::{Frames, HeadFormat, OUT_BYTES};
use futures_lite::future;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::replication::pace::Pace;
use uringmq_broker_rules::replication::progress::start_of;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::records::Located;
use uringmq_broker_shard::tail_cache::TailCache;
use uringmq_proto::ha::{self, HEAD_BYTES};
use uringmq_proto::ha_switch::{self, Handshake, Reply, SwitchError};
use uringmq_proto::types::PhyOffset;
use uringmq_remoting::stop::Gate;
use uringmq_runtime::{sleep, timeout, until_tick, yield_to_io};
use uringmq_store::StoreError;

/// How often to check the log for new data when no notification arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The size of the read buffer for a slave's offset reports. Only the latest report in each read is used.
const REPORTS_BYTES: usize = 4096;

/// The first bytes of a TLS handshake. No offset report or HA handshake starts with them.
const TLS_PREFIX: [u8; 2] = [0x16, 3];
/// Controller mode: the first bytes of a slave's handshake. An offset report starts with the integer 2 instead.
const HANDSHAKE_PREFIX: [u8; 4] = 1u32.to_be_bytes();

/// The gate that ends replication. Without a controller, slaves still get the records that a shutdown writes.
fn closing(log_copy: &LogCopy) -> &Rc<Gate> {
    if replication(log_copy).switch.is_some() { &log_copy.shard.stopping } else { &log_copy.shard.gate }
}

fn replication(log_copy: &LogCopy) -> &Replication {
    log_copy.replication.local()
}

async fn run(log_copy: &LogCopy, slave: ConnectedSlave) {
    let slave = Rc::new(slave);
    let peer = slave.link.peer;
    let has_spoken = Cell::new(false);
    replication(log_copy).add_slave(slave.clone());
    let ended =
        future::or(future::or(read_reports(log_copy, &slave, &has_spoken), send_log(log_copy, &slave)), async {
            closing(log_copy).closed().await;
            Ok(())
        });
    let ended = ended.await;
    replication(log_copy).remove_slave(&slave);
    greeting::update_finding(log_copy);
    // The log could not be read somewhere after the slave's last report. Without a repair, the next connection would
    // fail at the same place.
    if matches!(ended, Err(Disconnect::Store(_))) {
        let at = slave.acked().max(log_copy.shard.marks.min().0);
        log_copy.repair.shards.run_on(0, move |repair| healing::repair_from(repair, at)).await;
    }
    match ended {
        Err(Disconnect::Socket(_)) if !has_spoken.get() => {}
        Ok(()) => info!(%peer, acked = slave.acked(), "slave disconnected: the broker is stopping"),
        Err(e @ Disconnect::Behind { .. }) => warn!(%peer, error = %e, "slave disconnected"),
        Err(e) => info!(%peer, acked = slave.acked(), error = %e, "slave disconnected"),
    }
}

/// Why a slave's connection ended.
#[derive(Debug, thiserror::Error)]
enum Disconnect {
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("{0}")]
    Protocol(#[from] ha::HaError),
    #[error("{0}")]
    Switch(#[from] SwitchError),
    #[error("the slave began a TLS handshake: set haTlsEnable on the master and all its slaves, or on none")]
    Tls,
    #[error("slave timed out: it reported nothing for {0:?} (haHousekeepingInterval)")]
    Silent(Duration),
    /// The slave reported an offset that it cannot have reached. Apache's master trusts such a report. Later sends
    /// would then count as replicated, and the slave would get data that does not continue its log.
    #[error(
        "slave reported offset {reported}, but the master's log, or the part sent to it, ends at {sent}: the commit logs have \
     diverged"
    )]
    Ahead { reported: u64, sent: u64 },
    #[error("slave is too far behind: it needs offset {at}, but the commit log now starts at {min}")]
    Behind { at: u64, min: u64 },
    #[error("failed to read the commit log: {0}")]
    Store(#[from] StoreError),
}

/// Reads the slave's handshake and offset reports until the connection fails or times out.
async fn read_reports(log_copy: &LogCopy, slave: &ConnectedSlave, has_spoken: &Cell<bool>) -> Result<(), Disconnect> {
    let shard = &log_copy.shard;
    let limit = Duration::from_millis(shard.config().ha_housekeeping_ms);
    let mut buffer = [0; REPORTS_BYTES];
    // The number of bytes at the start of `buffer` that are read, but not yet consumed.
    let mut kept = 0;
    loop {
        kept += timeout(limit, slave.link.read(&mut buffer[kept..])).await.ok_or(Disconnect::Silent(limit))??;
        if !has_spoken.replace(true) {
            info!(peer = %slave.link.peer, "a slave connected");
        }
        if !slave.has_reported() && buffer[..kept].starts_with(&TLS_PREFIX) {
            return Err(Disconnect::Tls);
        }
        // A UringMQ slave may begin with a *greeting*, which asks for this master's group. True if that was answered.
        if greeting::respond(shard, slave, &buffer[..kept]).await? {
            kept = 0;
        }
        if let Some(switch) = &replication(log_copy).switch
            && !slave.has_reported()
        {
            let taken = shake_hands(shard, switch, slave, &buffer[..kept]).await?;
            buffer.copy_within(taken..kept, 0);
            kept -= taken;
            if slave.id().is_none() {
                continue;
            }
        }
        let (newest, taken) = match replication(log_copy).switch {
            Some(_) => ha_switch::take_reports(&buffer[..kept])?,
            None => ha::take_reports(&buffer[..kept])?,
        };
        buffer.copy_within(taken..kept, 0);
        kept -= taken;
        if let Some(reported) = newest {
            take_report(log_copy, slave, reported)?;
        }
    }
}

/// Handles a slave's report that its log ends at `reported`.
fn take_report(log_copy: &LogCopy, slave: &ConnectedSlave, reported: u64) -> Result<(), Disconnect> {
    greeting::check_report(log_copy, slave)?;
    let written = log_copy.shard.marks.written.load(Ordering::Acquire);
    // Before anything is sent, a slave may have any part of this log from an earlier connection.
    let sent = slave.next().unwrap_or(written);
    if reported > sent {
        return Err(Disconnect::Ahead { reported, sent });
    }
    slave.record_report(reported);
    if !slave.has_reported() {
        start_sending(log_copy, slave, reported, written);
    }
    if let (Some(switch), Some(id)) = (&replication(log_copy).switch, slave.id()) {
        switch.note_report(id, slave.caught_up(reported, written));
    }
    // Release the sends that waited for this report.
    replication(log_copy).update_replicated();
    if replication(log_copy).switch.is_some() {
        changes::consider(log_copy.election, slave);
    }
    Ok(())
}

/// Chooses where to start from the slave's first report, and wakes [`send_log`].
fn start_sending(log_copy: &LogCopy, slave: &ConnectedSlave, reported: u64, written: u64) {
    // In controller mode an empty slave gets the whole log, unless it has `syncFromLastFile`.
    let start = if replication(log_copy).switch.is_some() && !slave.wants_last_file() && reported == 0 {
        log_copy.shard.marks.min().0
    } else {
        start_of(reported, written, log_copy.shard.config().segment_bytes)
    };
    info!(peer = %slave.link.peer, asked = reported, start, written, "replicating to slave");
    slave.begin_at(start);
    greeting::update_finding(log_copy);
}

/// Controller mode: responds to the handshakes at the start of `bytes`, and returns the number of bytes consumed. There
/// may be several, because a slave repeats its handshake after 5 s.
async fn shake_hands(
    shard: &Rc<Shard>,
    switch: &ControllerModeState,
    slave: &ConnectedSlave,
    bytes: &[u8],
) -> Result<usize, Disconnect> {
    let mut taken = 0;
    // The first message must be a handshake. After that, anything else is left for the caller.
    while bytes[taken..].len() >= HANDSHAKE_PREFIX.len()
        && (slave.id().is_none() || bytes[taken..].starts_with(&HANDSHAKE_PREFIX))
    {
        let Some(handshake) = Handshake::decode(&bytes[taken..])? else { break };
        taken += ha_switch::HANDSHAKE_BYTES;
        slave.record_handshake(handshake);
        let reply = {
            let epochs = switch.epochs.get().clone();
            let view = switch.view();
            Reply { end: shard.marks.written.load(Ordering::Acquire), master_epoch: view.epoch, epochs }
        };
        info!(peer = %slave.link.peer, ?handshake, end = reply.end, "handshake from replica");
        slave.link.write_all(&reply.encode()).await?;
    }
    Ok(taken)
}

/// Streams the log to the slave from its start offset, and sends heartbeats while there is no new data.
async fn send_log(log_copy: &LogCopy, slave: &ConnectedSlave) -> Result<(), Disconnect> {
    let shard = &log_copy.shard;
    let config = shard.config();
    let mut backlog = Backlog::new(shard);
    let mut out = Vec::with_capacity(OUT_BYTES + config.ha_transfer_bytes + HEAD_BYTES);
    let mut last_write = Instant::now();
    let mut confirm_sent = 0;
    let mut pace = Pace { due: last_write };
    loop {
        let Some(at) = slave.next() else {
            slave.bell.wait().await;
            continue;
        };
        assert!(slave.acked() <= at, "a slave's accepted report never exceeds what it was sent");
        out.clear();
        let min = shard.marks.min().0;
        let written = shard.marks.written.load(Ordering::Acquire);
        if at < min {
            return Err(Disconnect::Behind { at, min });
        }
        let next = gather(log_copy, &mut backlog, at, written, &mut out).await?;
        assert!(next == at || (at..=written).contains(&next), "a slave is sent only written bytes, in order");
        if out.is_empty() {
            let heartbeat = shard.config.borrow().ha_heartbeat();
            let quiet = last_write.elapsed();
            // A slave's consumers wait for the confirm offset, which only a frame's header carries. So a higher one
            // brings the next heartbeat forward.
            let more_confirmed = replication(log_copy).switch.is_some() && confirm_of(log_copy) > confirm_sent;
            let is_heartbeat_due = quiet >= heartbeat || (more_confirmed && quiet >= POLL_INTERVAL);
            if !is_heartbeat_due {
                let pause = if quiet < POLL_INTERVAL { POLL_INTERVAL - quiet } else { until_tick(POLL_INTERVAL) };
                timeout(pause.min(heartbeat - quiet), slave.bell.wait()).await;
                continue;
            }
            heads(log_copy).push(&mut out, at, 0); // a heartbeat is a frame without a body
        }
        confirm_sent = confirm_of(log_copy);
        slave.record_sent_to(next);
        slave.link.write_all(&out).await?;
        slave.sent.add(out.len());
        last_write = Instant::now();
        let rate_limit = {
            let config = shard.config.borrow();
            config.ha_flow_control.then_some(config.ha_bytes_per_s_max)
        };
        if let Some(pause) = rate_limit.and_then(|bytes_per_s| pace.after(out.len(), bytes_per_s, last_write)) {
            sleep(pause).await;
        } else if next < written {
            yield_to_io().await; // a socket that never blocks must not starve other tasks
        }
    }
}

/// Fills `out` with frames from log offset `at`, up to `written` or the size of one socket write. Returns the next
/// offset to send.
async fn gather(
    log_copy: &LogCopy,
    backlog: &mut Backlog,
    at: u64,
    written: u64,
    out: &mut Vec<u8>,
) -> Result<u64, StoreError> {
    let shard = &log_copy.shard;
    let (segment_bytes, body_max) = {
        let config = shard.config.borrow();
        (config.segment_bytes, config.ha_transfer_bytes)
    };
    let frames = Frames { segment_bytes, body_max, written, heads: heads(log_copy) };
    // The tail cache has served the read if it gave any bytes, or if there are none to send.
    let from_tail = |tail: &TailCache| Some(frames.of_tail(tail, at, out)).filter(|next| *next > at || at == written);
    let on_disk = match shard.locate(PhyOffset(at), PhyOffset(written), from_tail).await? {
        Located::OnDisk(limit) => limit,
        Located::InTail(next) => {
            backlog.forget();
            return Ok(next);
        }
    };
    match backlog.read(shard, PhyOffset(at), on_disk).await {
        Ok(stretch) => Ok(frames.of_bytes(stretch.bytes(), at, out)),
        Err(StoreError::OutOfRange(_)) => Ok(at), // retention has just deleted the segment
        Err(e) => Err(e),
    }
}

/// Returns the *confirm offset*, up to which slaves may let consumers read: the replicated offset with
/// `allAckInSyncStateSet`, otherwise the end of the log. An elected master confirms nothing until it has taken over,
/// because until then another member may be elected in its place (`sync_set/take_over.rs`).
fn confirm_of(log_copy: &LogCopy) -> u64 {
    let shard = &log_copy.shard;
    let written = shard.marks.written.load(Ordering::Acquire);
    match shard.config.borrow().all_in_sync() {
        true if sync_set::switch(log_copy.election).replicas.is_taking_over() => 0,
        true => shard.marks.replicated.load(Ordering::Acquire).min(written),
        false => written,
    }
}

fn heads(log_copy: &LogCopy) -> HeadFormat {
    match &replication(log_copy).switch {
        Some(switch) => HeadFormat::Switch { epochs: switch.epochs.get().clone(), confirm: confirm_of(log_copy) },
        None => HeadFormat::Plain,
    }
}
