//! The workload of the cluster rig that locks and unlocks queues. No request reads a lock, so a new client tries to
//! take it: a grant shows that it was free.
use super::Client;
use super::requests::RETRIES;
use super::session::Session;
use crate::cluster::nodes::GROUP_NAME;
use crate::cluster::operation::{ABSENT, Action};
use serde_json::json;
use uringmq_proto::body::lock::LockBatchResponse;
use uringmq_proto::codes::request;

/// The name of both the topic and the consumer group.
const NAME: &str = "Locks";
const HELD: &str = "held";
/// The average number of visits per unlock, for each queue.
const VISITS_PER_UNLOCK: [u32; 4] = [2, 2, 2, 60];
const QUEUES: usize = VISITS_PER_UNLOCK.len();
/// The age up to which a lock must still be held. Locks expire after 60 s.
const TRUSTED_MS: i64 = 55_000;
/// A lock refusal that takes longer than this may mean that the lock was granted but not confirmed by the slaves.
const PROMPT_MS: i64 = 500;

#[derive(Default)]
struct Queue {
    /// The clients that may hold the queue's lock.
    clients: Vec<usize>,
    /// When the current holder requested the lock. Cleared when unlocking begins.
    granted_ms: Option<i64>,
}

#[derive(Default)]
pub(super) struct Locks {
    queues: [Queue; QUEUES],
    key: usize,
}

fn body(key: usize, client: usize) -> Vec<u8> {
    let queue = json!({"topic": NAME, "brokerName": GROUP_NAME, "queueId": key});
    json!({"consumerGroup": NAME, "clientId": format!("client{client}"), "mqSet": [queue]}).to_string().into_bytes()
}

fn lock(session: &mut Session, key: usize, client: usize) -> Option<bool> {
    let response = session.succeed(request::LOCK_BATCH_MQ, &[], &body(key, client))?;
    Some(!uringmq_proto::body::parse::<LockBatchResponse>(&response.body).ok()?.lock_ok_mq_set.is_empty())
}

/// Locks a queue that should be free, with retries. A refusal yields `Some(false)` only if it is prompt and lies
/// between two replicated sends; otherwise the outcome is unknown (`None`).
fn lock_with_retries(session: &mut Session, key: usize, client: usize) -> Option<bool> {
    // The second request is a renewal, which must not succeed before the grant is confirmed.
    if lock(session, key, client)? || lock(session, key, client)? {
        return Some(true);
    }
    session.confirm()?;
    match lock(session, key, client)? {
        true => Some(true),
        false if session.last.done_ms - session.last.begun_ms > PROMPT_MS => None,
        false => session.confirm().map(|()| false),
    }
}

impl Queue {
    fn unlock(&mut self, session: &mut Session, key: usize) -> Option<()> {
        self.granted_ms = None;
        let unlock = |client: &usize| session.change(request::UNLOCK_BATCH_MQ, &[], &body(key, *client)).is_some();
        if self.clients.iter().all(unlock) {
            self.clients.clear();
        }
        session.record(Action::Unlock, key, ABSENT, 0)
    }

    fn contend(&mut self, session: &mut Session, key: usize) -> Option<()> {
        let client = session.serial();
        let begun_ms = session.last.done_ms;
        let outcome =
            if self.clients.is_empty() { lock_with_retries(session, key, client) } else { lock(session, key, client) };
        if self.granted_ms.is_some_and(|granted_ms| session.last.done_ms - granted_ms > TRUSTED_MS) {
            self.clients.push(client);
            return self.unlock(session, key);
        }
        match outcome {
            Some(false) => return session.record(Action::Read, key, HELD, 0),
            Some(true) => {
                session.record(Action::Read, key, ABSENT, 0);
                self.granted_ms = Some(begun_ms);
            }
            None => session.mark_indeterminate("not granted"),
        }
        self.clients.push(client);
        session.record(Action::Lock, key, HELD, 0)
    }
}

impl Client for Locks {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        session.put_topic(NAME, QUEUES as u32)?;
        session.put_group(NAME, RETRIES)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        let queue = &mut self.queues[self.key];
        // Keep the lock after a failed request, to check that the next master has it.
        let is_due = session.last.failure.is_none() && fastrand::u32(..VISITS_PER_UNLOCK[self.key]) == 0;
        if is_due && queue.granted_ms.is_some() { queue.unlock(session, self.key) } else { Some(()) }
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        self.key = (self.key + 1) % QUEUES;
        let queue = &mut self.queues[self.key];
        if queue.granted_ms.is_none() && !queue.clients.is_empty() {
            queue.unlock(session, self.key)?;
        }
        queue.contend(session, self.key).map(|()| true)
    }
}
