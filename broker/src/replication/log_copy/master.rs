//! The master's side of replication. Each connecting slave reports where its log ends and is sent the log from there:
//! from the tail cache while it is in sync, and by direct reads ([`super::backlog`]) while it lags. A slave uses at
//! most three buffers, however far behind it is.
//!
//! Edge cases follow Apache's broker: an empty slave starts at the last segment, and a slave that is silent for
//! `haHousekeepingInterval` is disconnected. A slave that reports an offset it cannot have reached is also
//! disconnected, and so is one that needs deleted data.
//!
//! Each connection has two futures, [`read_reports`] and [`send_log`], which share these fields of its [`Slave`]:
//!
//! - `next` is the log offset of the next byte to send. It is `None` until the first report has said where to start.
//! - `acked` is the latest report, and `brought` the first.
//! - `bell` wakes `send_log`, at the first report and whenever the log grows.
//! - `replica` is the slave's broker id. Only the handshake of controller mode sets it.
//!
//! `switch` is the state of controller mode, named after Apache's auto-switch HA protocol, and `None` outside it.
use crate::replication::Replication;
use crate::replication::election::state::ControllerModeState;
use crate::replication::election::sync_set::{self, changes};
use crate::replication::log_copy::LogCopy;
use crate::replication::log_copy::backlog::Backlog;
use crate::replication::log_copy::greeting;
use crate::replication::peers::connected_slave::Slave;
use crate::replication::peers::link::Link;
use crate::replication::repair::healing;
use futures_lite::future;
use std::cell::{Cell, RefCell};
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::replication::pace::Pace;
use uringmq_broker_rules::replication::progress::start_of;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::records::Located;
use uringmq_broker_shard::tail_cache::TailCache;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::ha::{self, HEAD_BYTES, TransferHead};
use uringmq_proto::ha_switch::{self, Handshake, Head, Reply, SwitchError};
use uringmq_proto::refusal_log::RefusalLog;
use uringmq_proto::types::PhyOffset;
use uringmq_remoting::listener::{Accepting, Bound};
use uringmq_remoting::stop::Gate;
use uringmq_runtime::{sleep, spawn_local, timeout, yield_to_io};
use uringmq_security::transport::{HANDSHAKE_MAX, NodeError};
use uringmq_store::StoreError;

/// The target size of one socket write from the tail cache.
const OUT_BYTES: usize = 256 * 1024;
/// How often to check the log for new data when no notification arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The size of the read buffer for a slave's offset reports. Only the latest report in each read is used.
const REPORTS_BYTES: usize = 4096;
/// The most slaves connected at once. Far above real deployments, this bounds the memory for their buffers.
const SLAVES_MAX: usize = 64;
/// Limits on the TLS handshakes and logins that are in progress.
const HANDSHAKES_MAX: usize = 1024;
const HANDSHAKES_PER_HOST_MAX: usize = 16;
/// The first bytes of a TLS handshake. No offset report or HA handshake starts with them.
const TLS_PREFIX: [u8; 2] = [0x16, 3];
/// Controller mode: the first bytes of a slave's handshake. An offset report starts with the integer 2 instead.
const HANDSHAKE_PREFIX: [u8; 4] = 1u32.to_be_bytes();

/// Why a connection to the HA port is refused.
#[derive(Debug, thiserror::Error)]
enum AdmitError {
    #[error(transparent)]
    NotNode(#[from] NodeError),
    #[error("too many handshakes are under way, limit {HANDSHAKES_PER_HOST_MAX} a host")]
    TooManyHandshakes,
    #[error("{0} (haTlsEnable)")]
    Handshake(#[source] io::Error),
    #[error("{0}")]
    Login(#[source] io::Error),
    #[error("too many slaves, limit {SLAVES_MAX}")]
    TooManySlaves,
}

/// The gate that ends replication. Without a controller, slaves still get the records that a shutdown writes.
fn closing(log_copy: &LogCopy) -> &Rc<Gate> {
    if replication(log_copy).switch.is_some() { &log_copy.shard.stopping } else { &log_copy.shard.gate }
}

/// Accepts slaves on the HA port until the broker stops. A connection that ends before its first byte is only a probe of
/// the port, and is not logged. A slave closes every connection.
pub(crate) async fn serve(log_copy: &'static LogCopy, bound: Bound) {
    let mut accepting = Accepting::new(bound, closing(log_copy).clone());
    let refusals = Rc::new(RefCell::new(RefusalLog::default()));
    let pending = Rc::default();
    while let Some(stream) = accepting.accept().await {
        let link = match stream.bind_to_executor().and_then(Link::over) {
            Ok(link) => link,
            Err(_) => continue, // the peer has already disconnected
        };
        if log_copy.shard.is_slave() {
            continue;
        }
        let refusals = refusals.clone();
        let pending = Rc::clone(&pending);
        let peer = link.peer;
        spawn_local(async move {
            match admit(log_copy, link, &pending).await {
                Ok(slave) => run(log_copy, slave).await,
                Err(AdmitError::Handshake(error) | AdmitError::Login(error))
                    if error.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(why) => {
                    let line = || format!("closed the connection of {peer} to the HA port: {why}");
                    refusals.borrow_mut().paced(Instant::now(), line).iter().for_each(|line| warn!("{line}"));
                }
            }
        })
        .detach();
    }
}

/// Checks a new connection's address and the connection limits, and performs the handshakes. `pending` has the peer
/// address of each handshake in progress, so that one host cannot take all slots.
async fn admit(log_copy: &LogCopy, link: Link, pending: &RefCell<Vec<IpAddr>>) -> Result<Slave, AdmitError> {
    let transport = log_copy.shard.config().transport.clone();
    let host = link.peer.ip();
    transport.check_address(host)?;
    let of_host = pending.borrow().iter().filter(|other| **other == host).count();
    if of_host >= HANDSHAKES_PER_HOST_MAX || pending.borrow().len() >= HANDSHAKES_MAX {
        return Err(AdmitError::TooManyHandshakes);
    }
    pending.borrow_mut().push(host);
    let secured = secure(log_copy, link).await;
    let place = pending.borrow().iter().position(|other| *other == host);
    pending.borrow_mut().swap_remove(place.expect("added above"));
    let slave = secured?;
    if replication(log_copy).slaves.all().len() < SLAVES_MAX { Ok(slave) } else { Err(AdmitError::TooManySlaves) }
}

/// Performs the TLS handshake or the login, if this master needs one.
async fn secure(log_copy: &LogCopy, link: Link) -> Result<Slave, AdmitError> {
    let transport = log_copy.shard.config().transport.clone();
    let slave = Slave::new(link.secure_as_master(&transport).await.map_err(AdmitError::Handshake)?);
    if greeting::needs_login(log_copy, slave.link.peer.ip()) {
        let outcome = timeout(HANDSHAKE_MAX, greeting::log_in(log_copy, &slave.link)).await;
        outcome.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())).map_err(AdmitError::Login)?;
        slave.has_greeted.set(true);
    }
    Ok(slave)
}

fn replication(log_copy: &LogCopy) -> &Replication {
    log_copy.replication.local()
}

async fn run(log_copy: &LogCopy, slave: Slave) {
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
        let at = slave.acked.get().max(log_copy.shard.marks.min().0);
        log_copy.repair.shards.run_on(0, move |repair| healing::repair_from(repair, at)).await;
    }
    match ended {
        Err(Disconnect::Socket(_)) if !has_spoken.get() => {}
        Ok(()) => info!(%peer, acked = slave.acked.get(), "slave disconnected: the broker is stopping"),
        Err(e @ Disconnect::Behind { .. }) => warn!(%peer, error = %e, "slave disconnected"),
        Err(e) => info!(%peer, acked = slave.acked.get(), error = %e, "slave disconnected"),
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
async fn read_reports(log_copy: &LogCopy, slave: &Slave, has_spoken: &Cell<bool>) -> Result<(), Disconnect> {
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
            if slave.replica.get().is_none() {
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
fn take_report(log_copy: &LogCopy, slave: &Slave, reported: u64) -> Result<(), Disconnect> {
    greeting::check_report(log_copy, slave)?;
    let written = log_copy.shard.marks.written.load(Ordering::Acquire);
    // Before anything is sent, a slave may have any part of this log from an earlier connection.
    let sent = slave.next.get().unwrap_or(written);
    if reported > sent {
        return Err(Disconnect::Ahead { reported, sent });
    }
    slave.acked.set(reported);
    if !slave.has_reported() {
        start_sending(log_copy, slave, reported, written);
    }
    if let (Some(switch), Some(id)) = (&replication(log_copy).switch, slave.replica.get()) {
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
fn start_sending(log_copy: &LogCopy, slave: &Slave, reported: u64, written: u64) {
    // In controller mode an empty slave gets the whole log, unless it has `syncFromLastFile`.
    let start = if replication(log_copy).switch.is_some() && !slave.from_last_file.get() && reported == 0 {
        log_copy.shard.marks.min().0
    } else {
        start_of(reported, written, log_copy.shard.config().segment_bytes)
    };
    info!(peer = %slave.link.peer, asked = reported, start, written, "replicating to slave");
    slave.brought.set(reported);
    slave.next.set(Some(start));
    greeting::update_finding(log_copy);
    slave.bell.set();
}

/// Controller mode: responds to the handshakes at the start of `bytes`, and returns the number of bytes consumed. There
/// may be several, because a slave repeats its handshake after 5 s.
async fn shake_hands(
    shard: &Rc<Shard>,
    switch: &ControllerModeState,
    slave: &Slave,
    bytes: &[u8],
) -> Result<usize, Disconnect> {
    let mut taken = 0;
    // The first message must be a handshake. After that, anything else is left for the caller.
    while bytes[taken..].len() >= HANDSHAKE_PREFIX.len()
        && (slave.replica.get().is_none() || bytes[taken..].starts_with(&HANDSHAKE_PREFIX))
    {
        let Some(handshake) = Handshake::decode(&bytes[taken..])? else { break };
        taken += ha_switch::HANDSHAKE_BYTES;
        slave.replica.set(Some(handshake.broker_id));
        slave.learner.set(handshake.learner);
        slave.from_last_file.set(handshake.from_last_file);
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
async fn send_log(log_copy: &LogCopy, slave: &Slave) -> Result<(), Disconnect> {
    let shard = &log_copy.shard;
    let config = shard.config();
    let mut backlog = Backlog::new(shard);
    let mut out = Vec::with_capacity(OUT_BYTES + config.ha_transfer_bytes + HEAD_BYTES);
    let mut last_write = Instant::now();
    let mut confirm_sent = 0;
    let mut pace = Pace { due: last_write };
    loop {
        let Some(at) = slave.next.get() else {
            slave.bell.wait().await;
            continue;
        };
        assert!(slave.acked.get() <= at, "a slave's accepted report never exceeds what it was sent");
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
                timeout(POLL_INTERVAL.min(heartbeat - quiet), slave.bell.wait()).await;
                continue;
            }
            heads(log_copy).push(&mut out, at, 0); // a heartbeat is a frame without a body
        }
        confirm_sent = confirm_of(log_copy);
        slave.next.set(Some(next));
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

/// The frame header format: that of the default HA protocol, or of controller mode.
enum HeadFormat {
    Plain,
    Switch { epochs: Epochs, confirm: u64 },
}

impl HeadFormat {
    fn bytes(&self) -> usize {
        match self {
            HeadFormat::Plain => HEAD_BYTES,
            HeadFormat::Switch { .. } => ha_switch::HEAD_BYTES,
        }
    }

    /// Returns the log offset that a body starting at `at` must not cross: the start of the next epoch, if any.
    fn end(&self, at: u64) -> u64 {
        match self {
            HeadFormat::Plain => u64::MAX,
            HeadFormat::Switch { epochs, .. } => epochs.of(at).and_then(|(_, next)| next).unwrap_or(u64::MAX),
        }
    }

    /// Overwrites the start of `out` with a frame header.
    fn write(&self, out: &mut [u8], at: u64, body_bytes: usize) {
        match self {
            HeadFormat::Plain => out[..HEAD_BYTES].copy_from_slice(&TransferHead { at, body_bytes }.encode()),
            HeadFormat::Switch { epochs, confirm } => {
                let (epoch, end) = epochs.of(at).expect("a master has begun its epoch");
                assert!(end.is_none_or(|end| at + body_bytes as u64 <= end), "a frame lies within one epoch");
                let head = Head { body_bytes, at, epoch, confirm: *confirm };
                out[..ha_switch::HEAD_BYTES].copy_from_slice(&head.encode());
            }
        }
    }

    fn push(&self, out: &mut Vec<u8>, at: u64, body_bytes: usize) {
        let start = out.len();
        out.resize(start + self.bytes(), 0);
        self.write(&mut out[start..], at, body_bytes);
    }
}

/// Splits the log into HA frames.
struct Frames {
    segment_bytes: u64,
    body_max: usize,
    written: u64,
    heads: HeadFormat,
}

impl Frames {
    /// Appends frames for the contiguous bytes in the tail cache from log offset `at`. Returns the next offset to send.
    fn of_tail(&self, tail: &TailCache, mut at: u64, out: &mut Vec<u8>) -> u64 {
        while out.len() < OUT_BYTES {
            let start = out.len();
            out.resize(start + self.heads.bytes(), 0);
            let from = at;
            let segment_end = at - at % self.segment_bytes + self.segment_bytes;
            let end = (from + self.body_max as u64).min(segment_end).min(self.written).min(self.heads.end(at));
            while at < end {
                let Some(rest) = tail.rest(PhyOffset(at)) else { break };
                let piece = &rest[..rest.len().min((end - at) as usize)];
                out.extend_from_slice(piece);
                at += piece.len() as u64;
            }
            if at == from {
                out.truncate(start);
                break;
            }
            self.heads.write(&mut out[start..], from, (at - from) as usize);
        }
        at
    }

    /// Appends frames for `bytes`, which start at log offset `at` and lie within one segment. Returns the next offset
    /// to send.
    fn of_bytes(&self, mut bytes: &[u8], mut at: u64, out: &mut Vec<u8>) -> u64 {
        while !bytes.is_empty() {
            let room = usize::try_from(self.heads.end(at) - at).unwrap_or(usize::MAX);
            let (body, rest) = bytes.split_at(bytes.len().min(self.body_max).min(room));
            self.heads.push(out, at, body.len());
            out.extend_from_slice(body);
            (at, bytes) = (at + body.len() as u64, rest);
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use uringmq_broker_shard::committed::Span;

    /// Concatenates the bodies of the frames in `out`, asserting that each respects the size and segment limits.
    fn joined(mut out: &[u8], frames: &Frames, mut at: u64) -> Vec<u8> {
        let mut log = Vec::new();
        while !out.is_empty() {
            let head = TransferHead::decode(out).unwrap().expect("a whole head");
            assert_eq!(head.at, at);
            assert!((1..=frames.body_max).contains(&head.body_bytes));
            let last = at + head.body_bytes as u64 - 1;
            assert_eq!(at / frames.segment_bytes, last / frames.segment_bytes, "a body within one segment");
            log.extend_from_slice(&out[HEAD_BYTES..][..head.body_bytes]);
            out = &out[HEAD_BYTES + head.body_bytes..];
            at += head.body_bytes as u64;
        }
        log
    }

    #[test]
    fn small_spans_share_frames_and_no_frame_crosses_a_segment() {
        let log: Vec<u8> = (0..400u32).map(|n| n as u8).collect();
        let mut tail = TailCache::new(1 << 20);
        for (index, piece) in log.chunks(7).enumerate() {
            let phy = PhyOffset(index as u64 * 7);
            let buffer = Arc::new(piece.to_vec());
            tail.push(Span { phy, at: 0, bytes: piece.len() as u32, buffer }, |_| {});
        }
        let frames = Frames { segment_bytes: 128, body_max: 50, written: 333, heads: HeadFormat::Plain };
        for from in [0, 1, 120, 127, 128, 332] {
            let mut out = Vec::new();
            assert_eq!(frames.of_tail(&tail, from, &mut out), 333);
            assert_eq!(joined(&out, &frames, from), log[from as usize..333], "from {from}");
        }
        let mut out = Vec::new();
        assert_eq!((frames.of_tail(&tail, 333, &mut out), out.len()), (333, 0));
    }

    #[test]
    fn a_gap_in_the_tail_ends_the_frames() {
        let mut tail = TailCache::new(1 << 20);
        for phy in [10, 20] {
            let buffer = Arc::new(vec![1; 5]);
            tail.push(Span { phy: PhyOffset(phy), at: 0, bytes: 5, buffer }, |_| {});
        }
        let frames = Frames { segment_bytes: 128, body_max: 50, written: 25, heads: HeadFormat::Plain };
        let mut out = Vec::new();
        assert_eq!(frames.of_tail(&tail, 12, &mut out), 15);
        assert_eq!(joined(&out, &frames, 12), [1; 3]);
        assert_eq!(frames.of_tail(&tail, 15, &mut out), 15);
        let mut out = Vec::new();
        assert_eq!(frames.of_bytes(&[2; 120], 4, &mut out), 124);
        assert_eq!(joined(&out, &frames, 4), [2; 120]);
    }

    #[test]
    fn under_a_controller_no_body_crosses_an_epoch() {
        let log: Vec<u8> = (0..400u32).map(|n| n as u8).collect();
        let epochs = [(1, 0), (3, 20), (4, 130)].map(|(epoch, start)| uringmq_proto::epochs::Epoch { epoch, start });
        let epochs = Epochs::new(epochs).unwrap();
        let frames = Frames {
            segment_bytes: 128,
            body_max: 50,
            written: 400,
            heads: HeadFormat::Switch { epochs: epochs.clone(), confirm: 7 },
        };
        let mut tail = TailCache::new(1 << 20);
        tail.push(Span { phy: PhyOffset(0), at: 0, bytes: 400, buffer: Arc::new(log.clone()) }, |_| {});
        let (mut by_tail, mut by_bytes) = (Vec::new(), Vec::new());
        assert_eq!(frames.of_tail(&tail, 5, &mut by_tail), 400);
        assert_eq!(frames.of_bytes(&log[5..128], 5, &mut by_bytes), 128);
        for (out, to) in [(by_tail, 400), (by_bytes, 128)] {
            let (mut out, mut at) = (&out[..], 5);
            while !out.is_empty() {
                let head = Head::decode(out).unwrap().unwrap();
                assert_eq!((head.at, head.confirm), (at, 7));
                assert!((1..=50).contains(&head.body_bytes));
                let end = at + head.body_bytes as u64;
                for byte in [at, end - 1] {
                    assert_eq!(epochs.of(byte).unwrap().0, head.epoch, "byte {byte}");
                }
                assert_eq!(out[ha_switch::HEAD_BYTES..][..head.body_bytes], log[at as usize..end as usize]);
                out = &out[ha_switch::HEAD_BYTES + head.body_bytes..];
                at = end;
            }
            assert_eq!(at, to);
        }
    }
}
