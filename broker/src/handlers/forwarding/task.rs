//! The per-client task that forwards queued requests to the master.
use super::client::Client;
use super::link::Link;
use super::{HOLD_MAX, Mode};
use crate::handlers::Services;
use crate::replication::peers::calls::SyncError;
use futures_lite::future;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_proto::codes::response;
use uringmq_runtime::{sleep, spawn_local};

/// The minimum pause between connection attempts. The pause grows with the time waited, up to `RETRY_MAX`.
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(200);
/// An idle forwarding connection to the master is closed after this time.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The forwarding tasks of one shard.
#[derive(Default)]
pub(super) struct Tasks {
    running: Cell<usize>,
    /// Whether [`watch_master`] runs.
    is_watching: Cell<bool>,
}

impl Tasks {
    pub(super) fn any(&self) -> bool {
        self.running.get() > 0
    }
}

pub(super) fn wake(services: &'static Services, client: Rc<Client>) {
    let state = &services.forwarding;
    if client.has_task() {
        return client.wakeup.set();
    }
    client.set_has_task(true);
    state.tasks.running.update(|count| count + 1);
    if !state.tasks.is_watching.replace(true) {
        spawn_local(watch_master(services)).detach();
    }
    spawn_local(run(services, client)).detach();
}

/// Returns the address of the master to forward to; `None` if there is none or the broker is not forwarding.
pub(super) fn target(services: &Services) -> Option<String> {
    let master = services.replicas.as_ref()?.other_master()?;
    if services.forwarding.mode.get() == Mode::Forward { Some(master) } else { None }
}

/// Polls for a change of master and wakes all forwarding tasks of this shard, so that they share one timer.
async fn watch_master(services: &Services) {
    let state = &services.forwarding;
    let mut known = target(services);
    while state.tasks.any() {
        sleep(RETRY_MIN).await;
        let current = target(services);
        if known != current {
            known = current;
            state.changes.increment();
        }
    }
    state.tasks.is_watching.set(false);
}

/// Each round connects to the master, and forwards until the link ends or the mode or the master changes. The task ends
/// when no request is left in the client's queue.
async fn run(services: &'static Services, client: Rc<Client>) {
    let state = &services.forwarding;
    while let Some(waited) = serve_overdue(services, &client) {
        let master = target(services);
        let next_change = state.changes.at() + 1;
        let changed = || state.changes.reached(next_change);
        match &master {
            Some(master) => {
                let opening = uringmq_runtime::timeout(
                    HOLD_MAX.saturating_sub(waited),
                    Link::open(&services.shard, &state.links, master, &client),
                );
                let abandoned = async {
                    changed().await;
                    None
                };
                match future::or(abandoned, opening).await {
                    Some(Ok(link)) => {
                        state.outage.end();
                        future::or(changed(), forward(services, &client, &link)).await;
                        link.close(&services.shard, || target(services).as_ref() != Some(master)).await;
                    }
                    failed => record_failure(services, master, failed.and_then(Result::err)),
                }
            }
            None if state.mode.get() == Mode::Forward => {
                let is_final = false; // a master may yet be elected
                state.outage.record_failure(None, is_final, Instant::now());
            }
            None => {}
        }
        let retry_pause = (waited / 8).clamp(RETRY_MIN, RETRY_MAX);
        uringmq_runtime::timeout(retry_pause, changed()).await;
    }
    client.set_has_task(false);
    state.tasks.running.update(|count| count - 1);
}

/// Takes the queued requests that should no longer wait for a master, and serves or refuses them on this broker.
/// Returns how long the first remaining request has waited.
fn serve_overdue(services: &'static Services, client: &Client) -> Option<Duration> {
    let shard = &services.shard;
    let state = &services.forwarding;
    let now = Instant::now();
    let ends_all = match state.mode.get() {
        Mode::Serve => true,
        Mode::Hold => false,
        Mode::Forward => {
            !shard.config.borrow().forward_to_master || state.outage.should_fail_fast(target(services).as_deref(), now)
        }
    };
    client.drop_abandoned(shard);
    for held in client.take_while(|held| ends_all || now >= held.since + HOLD_MAX) {
        state.serve_here(services, client, held);
    }
    shard.push_appends();
    client.waiting_since().map(|since| now.saturating_duration_since(since))
}

fn record_failure(services: &Services, master: &str, error: Option<SyncError>) {
    let is_temporary = |code| matches!(code, response::GO_AWAY | response::SYSTEM_BUSY);
    let is_final = matches!(error, Some(SyncError::Refused { answered, .. }) if !is_temporary(answered));
    let outage = &services.forwarding.outage;
    let now = Instant::now();
    outage.record_failure(Some(master), is_final, now);
    if outage.should_fail_fast(Some(master), now) {
        let error = error.map_or("no response".to_owned(), |error| error.to_string());
        warn!(master, error, "failed to forward requests to the master; refusing them");
    }
}

/// Forwards the client's requests until the link fails or goes idle, or the client disconnects.
async fn forward(services: &Services, client: &Client, link: &Link) {
    while link.is_usable() {
        client.drop_abandoned(&services.shard);
        let sent = link.send_queue();
        if let Some(replicas) = &services.replicas {
            replicas.forwarded.fetch_add(sent as u64, Ordering::Relaxed);
        }
        if !client.conn.is_open() {
            return;
        }
        let was_woken = uringmq_runtime::timeout(IDLE_MAX, client.wakeup.wait()).await.is_some();
        if !was_woken && link.is_idle() {
            return;
        }
    }
}
