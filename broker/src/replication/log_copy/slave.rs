//! The slave's side of replication: keeps a connection to the master. Any error closes it, and the next connection
//! resumes from the end of the log at that time.
//!
//! A slave first checks that the master belongs to its group (`known_master.rs`), then that their logs agree, and then
//! copies (`intake.rs`). In controller mode it connects twice: first as a learner, until it has *qualified* to lead
//! (`qualify.rs`), and then as a candidate for the SyncStateSet. A *learner* copies the log like any slave, but a
//! master never adds it to that set.
//!
//! `switch` is the state of controller mode, named after Apache's auto-switch HA protocol, and is `None` without
//! controllers.
mod intake;
mod known_master;

use crate::control::identity;
use crate::control::registration::Master;
use crate::replication::election::state::ControllerModeState;
use crate::replication::election::{own_writes, qualify};
use crate::replication::log_copy::LogCopy;
use crate::replication::log_copy::truncate;
use crate::replication::peers::agree::{self, Disagreement};
use crate::replication::peers::calls;
use crate::replication::peers::connected_slave::Rate;
use crate::replication::peers::link::Link;
use crate::replication::repair::healing::{self, fresh_start};
use crate::replication::repair::whole_log::peers::first_offset;
use futures_lite::future;
use intake::{Intake, append_and_report, receive, report};
use known_master::KnownMaster;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_proto::ha;
use uringmq_proto::ha_switch::{Handshake, Reply, SwitchError};
use uringmq_runtime::timeout;
use uringmq_store::StoreError;

const FINDING: &str = "divergedLog";
/// The shortest pause before reconnecting; `RETRY` is the longest. Only controller mode starts short, because sends may
/// wait for this slave.
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY: Duration = Duration::from_secs(1);
/// If comparing the logs takes longer than this, the slave reconnects, because a master closes silent connections.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The status of a slave's connection to its master, as reported to operators.
#[derive(Default)]
pub(crate) struct Following {
    master: RefCell<Option<String>>,
    last_read_ms: Cell<i64>,
    last_write_ms: Cell<i64>,
    pub received: Rate,
}

impl Following {
    /// The master's HA address while this slave is connected to it.
    pub(crate) fn master(&self) -> Option<String> {
        self.master.borrow().clone()
    }

    pub(crate) fn last_read_ms(&self) -> i64 {
        self.last_read_ms.get()
    }

    pub(crate) fn last_write_ms(&self) -> i64 {
        self.last_write_ms.get()
    }

    fn record_read(&self, bytes: usize, now_ms: i64) {
        self.last_read_ms.set(now_ms);
        self.received.add(bytes);
    }

    fn record_write(&self, now_ms: i64) {
        self.last_write_ms.set(now_ms);
    }
}

/// Why a connection to the master ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("{0}: {1}")]
    Resolve(String, String),
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("{0}")]
    Protocol(#[from] ha::HaError),
    #[error("{0}")]
    Switch(#[from] SwitchError),
    #[error("failed to get the HA address of {0}: {1}")]
    NoAddress(String, String),
    #[error("commit log shares no epoch with the master's, so the point of divergence is unknown; {}", agree::CURE)]
    NoCommonEpoch,
    #[error("restarting to truncate the commit log at {0}")]
    Truncate(u64),
    #[error("this commit log ends at {own}, but the master's now starts at {master}; restarting to set it aside")]
    FreshStart { own: u64, master: u64 },
    #[error("the controller reports a different master")]
    AnotherMaster,
    #[error("the master was silent for {0:?} (haHousekeepingInterval)")]
    Silent(Duration),
    #[error("the master sent data from offset {got}, but this commit log ends at {wanted}")]
    WrongOffset { got: u64, wanted: u64 },
    #[error("{0}")]
    Disagreement(#[from] Disagreement),
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("failed to fetch the users and policies that the next records need: {0}")]
    Users(calls::SyncError),
    #[error("the broker is stopping")]
    Stopping,
}

impl Ended {
    fn needs_operator(&self) -> bool {
        use Disagreement::{Behind, Settled};
        matches!(self, Ended::NoCommonEpoch | Ended::Disagreement(Behind { .. } | Settled(_)))
    }
}

/// Replicates from the master, reconnecting as needed, until shutdown begins.
pub(crate) async fn follow(log_copy: &LogCopy) {
    let shard = &log_copy.shard;
    let mut history = History { last_error: String::new(), last_master: String::new(), last_change: Instant::now() };
    while !shard.stopping.is_closed() {
        if let Some(master) = address_to_follow(log_copy).await {
            let ended = future::or(follow_master(log_copy, &master), async {
                future::or(shard.stopping.closed(), another_master(log_copy)).await;
                Err(if shard.stopping.is_closed() { Ended::Stopping } else { Ended::AnotherMaster })
            });
            let ended = ended.await.err();
            update_finding(shard, ended.as_ref());
            let error = ended.map(|e| e.to_string()).unwrap_or_default();
            *following(log_copy).master.borrow_mut() = None;
            let has_followed = shard.marks.following.swap(0, Ordering::Relaxed) != 0;
            history.record_and_log(&master, error, has_followed);
        }
        if log_copy.replication.try_local().is_some_and(|replication| replication.stop.requested()) {
            return; // the log must not change once a shutdown or a truncation is scheduled
        }
        let pause = if switch(log_copy).is_some() { history.growing_pause() } else { RETRY };
        future::or(shard.sleep(pause), another_master(log_copy)).await;
    }
}

/// How the earlier connections ended.
struct History {
    last_error: String,
    last_master: String,
    /// When the master last changed, or replication last ended with a new error.
    last_change: Instant,
}

impl History {
    /// `has_followed` says that the connection got as far as replicating.
    fn record_and_log(&mut self, master: &str, error: String, has_followed: bool) {
        let is_new_error = error != self.last_error;
        if master != self.last_master || (has_followed && is_new_error) {
            master.clone_into(&mut self.last_master);
            self.last_change = Instant::now();
        }
        if is_new_error {
            warn!(master, error, "not replicating from master; retrying");
        } else {
            debug!(master, error, "not replicating from master");
        }
        self.last_error = error;
    }

    /// The pause before reconnecting, which grows with the time for which nothing has changed.
    fn growing_pause(&self) -> Duration {
        (self.last_change.elapsed() / 4).clamp(RETRY_MIN, RETRY)
    }
}

/// Sets the finding if the connection has ended for a cause that only an operator can remove, and clears it otherwise.
fn update_finding(shard: &Shard, ended: Option<&Ended>) {
    // A master of another group has a finding of its own, from `master_identity.rs`.
    let is_master_foreign = shard.findings.level(identity::FINDING) == Some(Level::Fault);
    match ended {
        _ if is_master_foreign => shard.findings.clear(FINDING),
        Some(Ended::Disagreement(Disagreement::Unknown(error))) if error.is_denial() => {
            let text = format!(
                "this slave keeps its log, but does not replicate, because the master refuses to compare \
                 their logs: {error}; the user in innerClientAuthenticationCredentials must be a super user on \
                 the master"
            );
            shard.findings.set(FINDING, Level::Fault, text);
        }
        Some(ended) if ended.needs_operator() => shard.findings.set(FINDING, Level::Fault, ended.to_string()),
        _ => shard.findings.clear(FINDING),
    }
}

fn following(log_copy: &LogCopy) -> &Following {
    &log_copy.replication.local().following
}

fn switch(log_copy: &LogCopy) -> Option<&ControllerModeState> {
    log_copy.replication.local().switch.as_ref()
}

/// Resolves when the controller names a different master, and never without a controller.
async fn another_master(log_copy: &LogCopy) {
    match switch(log_copy) {
        Some(switch) => switch.master_changed.wait().await,
        None => future::pending().await,
    }
}

/// Returns the master's HA address. In controller mode returns its broker address instead, where the HA address can be
/// queried.
async fn address_to_follow(log_copy: &LogCopy) -> Option<String> {
    match switch(log_copy) {
        Some(switch) => {
            let view = switch.view();
            let other = view.master.as_ref().filter(|master| master.id != switch.replicas.id);
            other.map(|master| master.address.clone())
        }
        None => master_ha_address(log_copy).await,
    }
}

/// Returns `haMasterAddress` if set, or else the HA address that a NameServer returned at registration.
async fn master_ha_address(log_copy: &LogCopy) -> Option<String> {
    let configured = log_copy.shard.config().ha_master_address.clone();
    if !configured.is_empty() {
        return Some(configured);
    }
    log_copy.control.run(|control| async move { control.registration.master_ha_address() }).await?
}

/// What a connection to the master is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Controller mode: the slave connects as a learner, and disconnects once it could serve as master.
    Qualifying,
    /// The slave replicates until the connection fails.
    Following,
}

/// The outcome of a handshake.
#[derive(Default)]
struct HandshakeOutcome {
    /// Whether the handshake showed that the logs match. False if the epochs do not describe this log, and
    /// outside controller mode, which has no handshake. The caller must then compare records.
    logs_agree: bool,
    master_end: u64,
}

/// Exchanges handshakes in controller mode. If the tail of this log has diverged from the master's, the broker restarts
/// to truncate it. `end` is the end offset of this log.
async fn shake_hands(log_copy: &LogCopy, link: &Link, end: u64, phase: Phase) -> Result<HandshakeOutcome, Ended> {
    let shard = &log_copy.shard;
    let Some(switch) = switch(log_copy) else { return Ok(HandshakeOutcome::default()) };
    // Persist that this replica started empty before any data arrives. Otherwise, after a restart, it would not know
    // that it still lacks the data that predates its log.
    if end == 0 {
        switch.replica_state.save(shard).await?;
    }
    let config = shard.config();
    // This slave will reconnect once it has caught up as a learner. When the old connection closes, an Apache master
    // removes its broker id from the SyncStateSet, even if the new connection has joined by then. So if no send depends
    // on its reports, the learner uses its negated id, which no replica has.
    let id = switch.replicas.id;
    let qualifying = phase == Phase::Qualifying;
    let is_anonymous = qualifying && config.all_in_sync() && !switch.view().set.contains(&id);
    let handshake = Handshake {
        from_last_file: config.sync_from_last_file,
        learner: config.learner || qualifying,
        broker_id: if is_anonymous { -id } else { id },
    };
    link.write_all(&handshake.encode()).await?;
    let reply = read_reply(link, Duration::from_millis(config.ha_housekeeping_ms)).await?;
    // Drop an earlier master's epoch for which no data arrived. It would claim the records that this master sends.
    switch.epochs.edit(|epochs| {
        let is_unknown_to_master = epochs.last().is_some_and(|last| !reply.epochs.entries().contains(&last));
        if is_unknown_to_master { epochs.cut(end) } else { false }
    });
    let epochs = switch.epochs.get().clone();
    info!(end, own = ?epochs.entries(), there = reply.end, epochs = ?reply.epochs.entries(), "handshake from master");
    // Check whether the master has already deleted the bytes that this slave needs next. Only whole segments expire, so
    // that is possible only if the master's log ends in a later segment.
    if end > 0 && end / config.segment_bytes < reply.end / config.segment_bytes {
        start_afresh_if_behind(log_copy, end).await?;
    }
    if end == 0 {
        return Ok(HandshakeOutcome { logs_agree: true, master_end: reply.end });
    }
    // Epochs say nothing about records that were written without controllers, so the caller must compare records.
    if epochs.entries().is_empty() || own_writes::may_exist(&shard.io, &config.store_root).await {
        return Ok(HandshakeOutcome { logs_agree: false, master_end: reply.end });
    }
    let common_end = epochs.common_prefix_end(end, &reply.epochs, reply.end).ok_or(Ended::NoCommonEpoch)?;
    if common_end < end {
        let why = format!("the master's epochs match this commit log only up to {common_end}, not {end}");
        let new_end = truncate::cut_at(log_copy, end, common_end, &why).await?;
        // The end stays if the logs have no whole record in common.
        return Err(if new_end < end { Ended::Truncate(new_end) } else { Ended::NoCommonEpoch });
    }
    Ok(HandshakeOutcome { logs_agree: true, master_end: reply.end })
}

/// Reads the master's response to the handshake. No bytes can follow it, because the master sends nothing more until
/// the first offset report.
async fn read_reply(link: &Link, silence_max: Duration) -> Result<Reply, Ended> {
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let got = timeout(silence_max, link.read(&mut buffer)).await.ok_or(Ended::Silent(silence_max))??;
        bytes.extend_from_slice(&buffer[..got]);
        if let Some((reply, _)) = Reply::decode(&bytes)? {
            return Ok(reply);
        }
    }
}

/// If the master's log starts after `own_end`, orders a restart with an empty log, and fails with `FreshStart`.
async fn start_afresh_if_behind(log_copy: &LogCopy, own_end: u64) -> Result<(), Ended> {
    let broker = registered_master(log_copy).await.ok_or(Ended::Stopping)?;
    let bounds = async { agree::MasterLogClient::connect(&log_copy.shard, &broker).await?.bounds().await };
    let master_start = bounds.await.map_err(Disagreement::from)?.min;
    if own_end < master_start {
        fresh_start::order(log_copy.repair, own_end).await?;
        return Err(Ended::FreshStart { own: own_end, master: master_start });
    }
    Ok(())
}

/// Both addresses of the master, as a NameServer or, in controller mode, the master itself has reported them.
async fn registered_master(log_copy: &LogCopy) -> Option<Master> {
    log_copy.control.run(|control| async move { control.registration.master() }).await?
}

/// Replicates from the master at `address` until that fails. A candidate for the SyncStateSet qualifies first.
async fn follow_master(log_copy: &LogCopy, address: &str) -> Result<(), Ended> {
    let master = KnownMaster::identify(log_copy, address).await?;
    if !log_copy.shard.config().learner
        && let Some(switch) = switch(log_copy)
    {
        switch.set_qualified(false);
        follow_once(log_copy, &master, Phase::Qualifying).await?;
        switch.set_qualified(true);
    }
    follow_once(log_copy, &master, Phase::Following).await
}

/// Replicates over one connection. Returns `Ok` only when [`Phase::Qualifying`] is over.
async fn follow_once(log_copy: &LogCopy, master: &KnownMaster, phase: Phase) -> Result<(), Ended> {
    let shard = &log_copy.shard;
    let mut link = master.open_link(shard).await?;
    let end = own_log_end(shard).await?;
    let handshake = shake_hands(log_copy, &link, end, phase).await?;
    // The logs are compared through the master's broker port, if that is known.
    let broker = master.addresses(log_copy).await;
    if !handshake.logs_agree
        && let Some(broker) = broker
    {
        let comparing_since = Instant::now();
        if let Err(mismatch) = agree::check(&log_copy.shard, &broker, end).await {
            return Err(truncate::settle(log_copy, &broker, end, mismatch).await.into());
        }
        own_writes::forget(&shard.io, &shard.config().store_root).await;
        if comparing_since.elapsed() > SILENCE_MAX {
            link = master.open_link(shard).await?;
            shake_hands(log_copy, &link, end, phase).await?;
        }
    }
    shard.findings.clear(FINDING);
    info!(master = master.ha_address, end, "replicating from master");
    *following(log_copy).master.borrow_mut() = Some(master.ha_address.clone());
    // `known` holds the bytes of the log before `from` that the master will not send.
    let (from, known) = match end {
        0 => first_offset(log_copy.repair, master.addresses(log_copy).await).await,
        _ => (end, &[][..]),
    };
    let intake = Intake::new(from, known);
    report(log_copy, &link, &intake).await?;
    shard.marks.following.store(1, Ordering::Relaxed);
    // This future only sets the flag. `append_and_report` then ends the connection, between two of its steps.
    let qualified = async {
        if phase == Phase::Qualifying {
            qualify::until_able_to_lead(log_copy.election, handshake.master_end).await;
            intake.set_qualified();
        }
        future::pending().await
    };
    let ended = future::or(
        qualified,
        future::or(receive(log_copy, &link, &intake), append_and_report(log_copy, &link, &intake)),
    )
    .await;
    drop(link);
    if let Err(Ended::Store(StoreError::Corrupt { at, .. })) = ended {
        log_copy.repair.shards.run_on(0, move |repair| healing::ask_master(repair, at)).await;
    }
    ended
}

/// Returns the end of this log, once the writer has appended the pieces of any earlier connection.
async fn own_log_end(shard: &Rc<Shard>) -> Result<u64, Ended> {
    let end = shard.run_on(shard.writer_shard, |s| async move {
        let writer = s.writer();
        let end = writer.copier.as_ref().expect("a slave has a copier").end().await;
        // Write the in-memory records first, because the comparison with the master's log reads the files. If that
        // write fails, the first append reports the error.
        let _ = writer.drain_ring(&s).await;
        end
    });
    Ok(end.await.flatten().ok_or(Ended::Stopping)?.0)
}
