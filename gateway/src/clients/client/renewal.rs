//! Keeps a push consumer's messages invisible while it processes them. Each renewal produces a new receipt handle, but
//! the consumer keeps using the original, so original handles are mapped to current handles.
use super::Client;
use super::handle::Handle;
use crate::api::Code;
use crate::base::budget::Charge;
use crate::base::fault::Outcome;
use crate::base::lock;
use crate::base::peer::Peer;
use futures_util::StreamExt;
use hashbrown::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::OwnedMutexGuard;
use tracing::debug;

const BYTES_EACH: usize = 512;
/// A handle is renewed this long before it expires, or after a third of its invisible time if that is later.
const AHEAD_MS: i64 = 10_000;
/// The invisible time set on a message that is released for redelivery.
const RELEASED_MS: i64 = 1000;
/// The maximum number of concurrent `CHANGE_MESSAGE_INVISIBLETIME` requests in one round for a client.
const AT_ONCE: usize = 64;

struct Renewed {
    handle: Handle,
    delivered: Instant,
    /// The local time at which `handle` was received. The times inside the handle come from the broker's clock.
    issued: Instant,
    /// The connection that the message was sent on. If the message may have been lost with it, renewal stops.
    delivered_on: Arc<Peer>,
    _charge: Charge,
}

/// A message's renewal state. It is locked during any broker request about the message, and `None` once renewal has
/// ended.
type Slot = Arc<tokio::sync::Mutex<Option<Renewed>>>;

#[derive(Default)]
pub struct Renewals {
    by_first_handle: Mutex<HashMap<String, Slot>>,
}

/// Exclusive access to a message's current receipt handle. The handle is not renewed while the claim exists.
pub struct Claim<'a> {
    renewals: &'a Renewals,
    given: Handle,
    slot: Option<OwnedMutexGuard<Option<Renewed>>>,
}

impl Claim<'_> {
    pub fn handle(&self) -> &Handle {
        self.slot.as_deref().and_then(Option::as_ref).map_or(&self.given, |renewed| &renewed.handle)
    }

    /// Stops renewing the message, unless `outcome` is an error that the client may retry. Returns `outcome` unchanged.
    pub fn settle<T>(mut self, outcome: Outcome<T>) -> Outcome<T> {
        let is_final = outcome.as_ref().err().is_none_or(|fault| fault.code == Code::InvalidReceiptHandle);
        if let Some(slot) = self.slot.as_mut().filter(|_| is_final) {
            **slot = None;
            lock(&self.renewals.by_first_handle).remove(&self.given.text);
        }
        outcome
    }
}

impl Renewals {
    pub fn count(&self) -> usize {
        lock(&self.by_first_handle).len()
    }

    pub async fn claim(&self, given: Handle) -> Claim<'_> {
        let slot = lock(&self.by_first_handle).get(&given.text).cloned();
        let slot = match slot {
            Some(slot) => Some(slot.lock_owned().await),
            None => None,
        };
        Claim { renewals: self, given, slot }
    }
}

pub fn begin(client: &Client, handle: Handle, delivered_on: &Arc<Peer>) {
    let (first, _charge) = (handle.text.clone(), client.cluster.budgets.held.charge(BYTES_EACH));
    let now = Instant::now();
    let renewed = Renewed { handle, delivered: now, issued: now, delivered_on: delivered_on.clone(), _charge };
    lock(&client.renewals.by_first_handle).insert(first, Arc::new(Some(renewed).into()));
}

/// Drops expired handles, and spawns a task that renews the handles that are about to expire.
pub fn tick(client: &Arc<Client>) {
    let (settings, now, mut due) = (&client.cluster.settings, Instant::now(), Vec::new());
    let ms_since = |then| now.duration_since(then).as_millis() as i64;
    let invisible_ms = settings.renewed_invisible_ms;
    lock(&client.renewals.by_first_handle).retain(|_, slot| {
        let Ok(guard) = slot.clone().try_lock_owned() else { return true };
        let Some(renewed) = guard.as_ref().filter(|renewed| ms_since(renewed.issued) < invisible_ms) else {
            return false;
        };
        let is_wanted = ms_since(renewed.delivered) < settings.renew_max_ms
            && !renewed.delivered_on.may_have_lost(renewed.delivered);
        if is_wanted && invisible_ms - ms_since(renewed.issued) <= AHEAD_MS.min(invisible_ms * 2 / 3) {
            due.push(guard);
        }
        true
    });
    if due.is_empty() {
        return;
    }
    let client = client.clone();
    tokio::spawn(async move {
        let renew = |mut guard: OwnedMutexGuard<Option<Renewed>>| {
            let client = &client;
            async move {
                let Some(renewed) = guard.as_mut() else { return };
                match renewed.handle.renew(client, invisible_ms, false).await {
                    Ok(handle) => (renewed.issued, renewed.handle) = (Instant::now(), handle),
                    // For example, the message was acknowledged through another gateway.
                    Err(fault) if fault.code == Code::InvalidReceiptHandle => *guard = None,
                    Err(fault) => debug!(client = ?client.id, fault.message, "failed to renew a receipt handle"),
                }
            }
        };
        futures_util::stream::iter(due).for_each_concurrent(AT_ONCE, renew).await;
    });
}

/// Releases messages for redelivery after a short delay. The delivery counts as an attempt only if `were_seen` is set.
pub async fn release(client: &Client, handles: Vec<Handle>, were_seen: bool) {
    let give = |handle| async move {
        let claim = client.renewals.claim(handle).await;
        if let Err(fault) = claim.handle().renew(client, RELEASED_MS, !were_seen).await {
            debug!(client = ?client.id, fault.message, "failed to release a message; it stays invisible longer");
        }
        let _ = claim.settle(Ok(())); // Cannot fail, because `settle` returns its argument.
    };
    futures_util::stream::iter(handles).for_each_concurrent(AT_ONCE, give).await;
}

/// Releases all auto-renewed messages of a terminated client for redelivery.
pub async fn release_all(client: &Client) {
    let (slots, mut handles) = (std::mem::take(&mut *lock(&client.renewals.by_first_handle)), Vec::new());
    for slot in slots.into_values() {
        handles.extend(slot.lock().await.take().map(|renewed| renewed.handle));
    }
    release(client, handles, true).await;
}
