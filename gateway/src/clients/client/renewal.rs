//! Keeps a push consumer's messages invisible while it processes them. Each renewal produces a new receipt handle, but
//! the consumer keeps using the original, so original handles are mapped to current handles.
//!
//! A message is *held* from its receive ([`begin`]) until the consumer *settles* it, for example by an acknowledgement
//! ([`Claim::settle`]). To *release* it is to shorten its invisible time, so that the broker soon delivers it again.
//! An *attempt id* is the client's name for one receive. It is unrelated to [`Attempt`], which says whether the
//! delivery counts against the group's retry limit if the message comes again.
//!
//! A renewal makes the previous handle outdated, so requests about one message must not overlap. Each takes the lock of
//! the message's [`Slot`] first. To end the renewal, it is enough to empty the slot: [`tick`] then removes the entry.
use super::Client;
use super::handle::{Attempt, Handle, Subject};
use crate::api::Code;
use crate::base::budget::Charge;
use crate::base::fault::Outcome;
use crate::base::lock;
use crate::base::peer::Peer;
use futures_util::{StreamExt, stream};
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;
use tracing::debug;

/// The memory that is charged for each held message.
const BYTES_EACH: usize = 768;
/// The invisible time of a message that is released because its consumer or its call has ended.
const RELEASED: Duration = Duration::from_secs(1);
/// The maximum number of concurrent `CHANGE_MESSAGE_INVISIBLETIME` requests in one round for a client.
const AT_ONCE: usize = 64;

/// A message that a push consumer has not settled.
struct Held {
    subject: Arc<Subject>,
    lite_topic: Option<String>,
    delivered: Instant,
    /// The connection that the message was sent on. If the message may have been lost with it, renewal stops.
    delivered_on: Arc<Peer>,
    /// How long after `delivered` the message is renewed.
    renewed_for: Duration,
    slot: Arc<Slot>,
    _charge: Charge,
}

impl Held {
    /// How much longer the message may be renewed. This is not the rest of its invisible time.
    fn renewal_time_left(&self) -> Duration {
        self.renewed_for.saturating_sub(self.delivered.elapsed())
    }

    /// Whether the message stays with its consumer when the gateway stops.
    fn outlasts_stop(&self) -> bool {
        !self.renewal_time_left().is_zero() && self.delivered_on.has_received(self.delivered)
    }
}

struct Current {
    handle: Handle,
    /// When the invisible time ends. The times inside the handle come from the broker's clock.
    expires: Instant,
    /// Whether the message will return at `expires`, because the consumer may never have received it.
    is_given_up: bool,
}

/// A message's current handle. It is locked during any broker request about the message, and `None` once renewal has
/// ended.
type Slot = tokio::sync::Mutex<Option<Current>>;
type Locked = OwnedMutexGuard<Option<Current>>;

#[derive(Default)]
pub(crate) struct Renewals {
    /// The held messages, by the text of the handle that the consumer has.
    by_first_handle: Mutex<HashMap<String, Held>>,
    /// The messages of each receive, by its attempt id.
    by_attempt: Mutex<HashMap<String, Vec<Weak<Slot>>>>,
}

/// Exclusive access to a message's current receipt handle. The handle is not renewed while the claim exists.
pub(crate) struct Claim<'a> {
    renewals: &'a Renewals,
    /// The handle in the client's request. It is used as it is if this gateway does not renew the message.
    given: Handle,
    /// `None` if the message is not held.
    slot: Option<Locked>,
}

impl Claim<'_> {
    pub(crate) fn handle(&self) -> &Handle {
        self.slot.as_deref().and_then(Option::as_ref).map_or(&self.given, |current| &current.handle)
    }

    /// Stops renewing the message, unless `outcome` is an error that the client may retry. Returns `outcome` unchanged.
    pub(crate) fn settle<T>(mut self, outcome: Outcome<T>) -> Outcome<T> {
        let is_final = outcome.as_ref().err().is_none_or(|fault| fault.code == Code::InvalidReceiptHandle);
        if is_final && let Some(slot) = self.slot.as_mut() {
            **slot = None;
            lock(&self.renewals.by_first_handle).remove(&self.given.text);
        }
        outcome
    }
}

impl Renewals {
    pub(crate) fn count(&self) -> usize {
        lock(&self.by_first_handle).len()
    }

    pub(crate) async fn claim(&self, given: Handle) -> Claim<'_> {
        let slot = lock(&self.by_first_handle).get(&given.text).map(|held| held.slot.clone());
        let slot = match slot {
            Some(slot) => Some(slot.lock_owned().await),
            None => None,
        };
        Claim { renewals: self, given, slot }
    }
}

fn invisible_time(client: &Client) -> Duration {
    Duration::from_millis(client.cluster.settings.renewed_invisible_ms as u64)
}

/// How long before its end an invisible time is renewed. A broker can be away for that long without a redelivery.
fn lead_time(client: &Client) -> Duration {
    invisible_time(client) * 2 / 3
}

/// Adds a message under `first`, the handle that its consumer has.
fn hold(client: &Client, first: String, current: Current, peer: &Arc<Peer>, renewed_for: Duration) -> Weak<Slot> {
    let held = Held {
        subject: current.handle.subject.clone(),
        lite_topic: current.handle.lite_topic.clone(),
        delivered: Instant::now(),
        delivered_on: peer.clone(),
        renewed_for,
        slot: Arc::new(Some(current).into()),
        _charge: client.cluster.budgets.held.charge(BYTES_EACH),
    };
    let slot = Arc::downgrade(&held.slot);
    lock(&client.renewals.by_first_handle).insert(first, held);
    slot
}

/// Starts renewing the messages of one receive, which are about to be sent to `peer`.
pub(crate) fn begin(
    client: &Client,
    handles: impl Iterator<Item = Handle>,
    peer: &Arc<Peer>,
    attempt_id: Option<&str>,
) {
    let expires = Instant::now() + invisible_time(client);
    let renewed_for = Duration::from_millis(client.cluster.settings.renew_max_ms as u64);
    let slots = Vec::from_iter(handles.map(|handle| {
        hold(client, handle.text.clone(), Current { handle, expires, is_given_up: false }, peer, renewed_for)
    }));
    if let Some(id) = attempt_id.filter(|id| !id.is_empty()) {
        lock(&client.renewals.by_attempt).entry_ref(id).or_default().extend(slots);
    }
}

/// A renewal that is due. Its slot stays locked until the broker has responded.
struct Due {
    locked: Locked,
    invisible: Duration,
    attempt: Attempt,
}

/// Drops expired handles, and spawns a task that renews the handles that are due. It is called once per second.
pub(crate) fn tick(client: &Arc<Client>) {
    let now = Instant::now();
    let mut due = Vec::new();
    lock(&client.renewals.by_first_handle).retain(|_, held| {
        // A locked slot has a request in flight, and waits for the next tick.
        let Ok(locked) = held.slot.clone().try_lock_owned() else { return true };
        let Some(current) = locked.as_ref().filter(|current| current.expires > now) else { return false };
        let left = current.expires - now;
        if left <= lead_time(client) && !current.is_given_up && !held.renewal_time_left().is_zero() {
            due.push(if held.delivered_on.may_have_lost(held.delivered) {
                // The connection has ended, and the consumer may never have got the message. So it must come again,
                // without counting as a failure. This last renewal says so, and keeps the end of the invisible time.
                Due { locked, invisible: left, attempt: Attempt::Spared }
            } else {
                Due { locked, invisible: invisible_time(client), attempt: Attempt::Counted }
            });
        }
        true
    });
    lock(&client.renewals.by_attempt).retain(|_, slots| slots.iter().any(|slot| slot.strong_count() > 0));
    if due.is_empty() {
        return;
    }
    let client = client.clone();
    tokio::spawn(async move {
        let renew_one = |due: Due| renew(&client, due.locked, due.invisible, due.attempt);
        stream::iter(due).for_each_concurrent(AT_ONCE, renew_one).await;
    });
}

/// Makes the message invisible for `time` from now. Any `attempt` but `Counted` gives it up: it is not renewed by a
/// later tick. After a passing failure the slot is unchanged, so the next tick tries again.
async fn renew(client: &Client, mut locked: Locked, time: Duration, attempt: Attempt) {
    let Some(current) = locked.as_mut() else { return };
    match current.handle.renew(client, time, attempt).await {
        Ok(handle) => {
            *current = Current { handle, expires: Instant::now() + time, is_given_up: attempt != Attempt::Counted };
        }
        // For example, the message was acknowledged through another gateway.
        Err(fault) if fault.code == Code::InvalidReceiptHandle => *locked = None,
        Err(fault) => debug!(client = ?client.id, fault.message, "failed to renew a receipt handle"),
    }
}

async fn release(client: &Client, handle: &Handle, after: Duration, attempt: Attempt) {
    if let Err(fault) = handle.renew(client, after, attempt).await {
        debug!(client = ?client.id, fault.message, "failed to release a message; it stays invisible longer");
    }
}

async fn release_slots(client: &Client, slots: Vec<Arc<Slot>>, after: Duration, attempt: Attempt) {
    let release_one = |slot: Arc<Slot>| async move {
        let Some(current) = slot.lock().await.take() else { return };
        release(client, &current.handle, after, attempt).await;
    };
    stream::iter(slots).for_each_concurrent(AT_ONCE, release_one).await;
}

/// Releases the messages of a response that could not be sent.
pub(crate) async fn release_unsent(client: &Client, handles: Vec<Handle>) {
    let release_one = |handle| async move {
        let claim = client.renewals.claim(handle).await;
        release(client, claim.handle(), RELEASED, Attempt::Uncounted).await;
        let _ = claim.settle(Ok(())); // Cannot fail, because `settle` returns its argument.
    };
    stream::iter(handles).for_each_concurrent(AT_ONCE, release_one).await;
}

/// Releases the messages of earlier receives with this attempt id. A client repeats an id only if it got no messages.
pub(crate) async fn release_attempt(client: &Client, attempt_id: &str) {
    let Some(slots) = lock(&client.renewals.by_attempt).remove(attempt_id) else { return };
    let slots = slots.iter().filter_map(Weak::upgrade).collect();
    Box::pin(release_slots(client, slots, Duration::ZERO, Attempt::Uncounted)).await;
}

/// Releases the messages of a consumer that has ended. It may only have prefetched them.
pub(crate) async fn release_all(client: &Client) {
    let slots = lock(&client.renewals.by_first_handle).drain().map(|(_, held)| held.slot).collect();
    release_slots(client, slots, RELEASED, Attempt::Spared).await;
}

/// Keeps the consumer's messages invisible for at least `time`, because the gateway is stopping.
pub(crate) async fn prolong(client: &Client, time: Duration) {
    let time = time.max(invisible_time(client));
    let kept = |held: &Held| held.outlasts_stop().then(|| held.slot.clone());
    let slots = Vec::from_iter(lock(&client.renewals.by_first_handle).values().filter_map(kept));
    let renew = |slot: Arc<Slot>| async move { renew(client, slot.lock_owned().await, time, Attempt::Counted).await };
    stream::iter(slots).for_each_concurrent(AT_ONCE, renew).await;
}

/// A held message, in the form that passes from a stopping gateway to its next start.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Saved {
    group: String,
    topic: String,
    lite_topic: Option<String>,
    first_handle: String,
    handle: String,
    first_pop_ms: Option<i64>,
    renewed_for_ms: u64,
}

pub(crate) fn save(client: &Client) -> Vec<Saved> {
    let saved = |(first, held): (&String, &Held)| {
        let (handle, first_pop_ms) = match held.slot.try_lock().as_deref() {
            Ok(Some(Current { handle, .. })) => (handle.text.clone(), handle.first_pop_ms),
            Ok(None) => return None,
            // A request is replacing the current handle. A UringMQ broker also finds the message by its first.
            Err(_) => (first.clone(), None),
        };
        Some(Saved {
            group: held.subject.group.clone(),
            topic: held.subject.topic.clone(),
            lite_topic: held.lite_topic.clone(),
            first_handle: first.clone(),
            handle,
            first_pop_ms,
            renewed_for_ms: held.renewal_time_left().as_millis() as u64,
        })
    };
    lock(&client.renewals.by_first_handle).iter().filter(|(_, held)| held.outlasts_stop()).filter_map(saved).collect()
}

/// Resumes the renewal of a saved message. It is due at once, and the broker refuses it if the handle has expired.
pub(crate) fn restore(client: &Client, saved: Saved, peer: &Arc<Peer>) {
    let Saved { group, topic, lite_topic, first_handle, handle, first_pop_ms, renewed_for_ms } = saved;
    let subject = Arc::new(Subject { group, topic });
    let handle = Handle { first_pop_ms, ..Handle::new(subject, lite_topic.as_deref(), handle) };
    let current = Current { handle, expires: Instant::now() + lead_time(client), is_given_up: false };
    hold(client, first_handle, current, peer, Duration::from_millis(renewed_for_ms));
}
