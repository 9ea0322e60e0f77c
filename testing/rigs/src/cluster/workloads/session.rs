//! The connection of a workload of the cluster rig to the master.
//!
//! The checkers rely on two properties. A session never returns to an older epoch, so every read goes to a master that
//! must have all of the session's acknowledged changes. A session also waits for a response as long as the epoch lasts,
//! so an abandoned request cannot take effect after a later one.
use super::Shared;
use crate::cluster::client::status;
use crate::cluster::history::Event;
use crate::cluster::operation::{Action, Call, Operation, Workload, time_of_day};
use crate::cluster::secrets;
use crate::model::clients::{Fields, Link, refusal};
use serde_json::Value as Json;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_bench::support::peer::now_ms;
use uringmq_proto::body::controller::EpochCache;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_security::signature::Credentials;

/// How often a waiting session looks for a new epoch.
const POLL: Duration = Duration::from_millis(250);
/// How long a session keeps using a deposed master, to check that it acknowledges nothing that its successor lacks.
const LINGER: Duration = Duration::from_millis(500);

pub(super) struct Session {
    workload: Workload,
    shared: Arc<Shared>,
    link: Option<Link>,
    deposed: Option<Instant>,
    serial: usize,
    pub(super) user: Credentials,
    /// The latest request.
    pub(super) last: Call,
    pub(super) last_failure: String,
    /// Whether the master may have records that the slaves have not confirmed, and that pulls therefore do not return.
    pub(super) has_unconfirmed: bool,
}

impl Session {
    pub(super) fn new(workload: Workload, shared: Arc<Shared>) -> Self {
        let user = secrets::operator();
        let last = Call::default();
        let last_failure = "none".to_owned();
        Session {
            workload,
            shared,
            link: None,
            deposed: None,
            serial: 0,
            user,
            last,
            last_failure,
            has_unconfirmed: true,
        }
    }

    /// A number that this workload has not used yet.
    pub(super) fn serial(&mut self) -> usize {
        self.serial += 1;
        self.serial
    }

    pub(super) fn does_log_turn_over(&self) -> bool {
        self.shared.turns_over
    }

    fn must_leave(&mut self) -> bool {
        let is_deposed = self.shared.history.live().epoch > self.last.epoch;
        self.shared.has_ended.load(Ordering::Relaxed)
            || is_deposed && self.deposed.get_or_insert_with(Instant::now).elapsed() > LINGER
    }

    /// Keeps the current connection, or connects to the master that the controllers name. Returns `None` until that
    /// broker has assumed the role.
    pub(super) fn connect(&mut self) -> Option<()> {
        if self.link.is_some() && !self.must_leave() {
            return Some(());
        }
        (self.link, self.deposed, self.has_unconfirmed) = (None, None, true);
        let live = self.shared.history.live();
        (self.last.broker, self.last.epoch) = (live.master?, live.epoch);
        self.link = Some(Link::connect_within(self.shared.brokers[self.last.broker], POLL).ok()?.reset_on_drop().ok()?);
        let response = self.succeed(request::GET_BROKER_EPOCH_CACHE, &[], b"");
        let leads =
            |own: EpochCache| own.broker_id == 0 && own.epoch_list.last().is_some_and(|e| e.epoch == live.epoch);
        if !response.is_some_and(|response| uringmq_proto::body::parse(&response.body).is_ok_and(leads)) {
            self.link = None;
        }
        self.link.as_ref().map(drop)
    }

    fn exchange(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<OwnedCommand, String> {
        let mut link = self.link.take().ok_or("not connected")?;
        link.write(code, &self.user.sign(ext, body), body).map_err(|error| error.to_string())?;
        loop {
            match link.read_response() {
                Ok(response) => {
                    self.link = Some(link);
                    return Ok(response);
                }
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error.to_string()),
                Err(_) if self.must_leave() => return Err("no response".to_owned()),
                Err(_) => {}
            }
        }
    }

    /// Sends a request. Returns the response if it reports a replicated success, or has one of the `expected` codes.
    pub(super) fn call(&mut self, code: i32, ext: &Fields<'_>, body: &[u8], expected: &[i32]) -> Option<OwnedCommand> {
        self.last.begun_ms = now_ms();
        let outcome = self.exchange(code, ext, body).and_then(|response| match refusal(&response) {
            Some(why) if !expected.contains(&status(&response)) => Err(why),
            None if response.get("replicated") == Some("false") => {
                // The broker has become a slave and changed only its own copy. A read there would mix that copy with
                // the answers that it gets from the master.
                self.link = None;
                Err("not replicated".to_owned())
            }
            _ => Ok(response),
        });
        (self.last.done_ms, self.last.failure) = (now_ms(), outcome.as_ref().err().cloned());
        if let Err(why) = &outcome {
            self.has_unconfirmed = true;
            self.last_failure = format!("{}, request {code}: {why}", time_of_day(self.last.done_ms));
        }
        outcome.ok()
    }

    pub(super) fn succeed(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Option<OwnedCommand> {
        self.call(code, ext, body, &[])
    }

    /// Sends an idempotent change, and repeats it once if it is not confirmed. The master then has nothing to change,
    /// but must still wait for its slaves.
    pub(super) fn change(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Option<OwnedCommand> {
        let first = self.call(code, ext, body, &[response::FLUSH_SLAVE_TIMEOUT])?;
        if first.code == response::SUCCESS {
            return Some(first);
        }
        let begun_ms = self.last.begun_ms;
        let second = self.succeed(code, ext, body);
        self.last.begun_ms = begun_ms;
        second
    }

    /// Sends a request and returns the JSON response body, or null if it is empty. `absent` lists the response codes
    /// that mean "not found" and are not failures.
    pub(super) fn query(&mut self, code: i32, ext: &Fields<'_>, absent: &[i32]) -> Option<Json> {
        let response = self.call(code, ext, b"", absent)?;
        if response.body.is_empty() { Some(Json::Null) } else { uringmq_proto::body::parse(&response.body).ok() }
    }

    /// The transaction checks that have arrived on this connection.
    pub(super) fn take_checks(&mut self) -> Vec<OwnedCommand> {
        self.link.as_mut().map(|link| std::mem::take(&mut link.checks)).unwrap_or_default()
    }

    /// Marks the latest request as indeterminate, regardless of its response code.
    pub(super) fn mark_indeterminate(&mut self, why: &str) {
        self.last.failure.get_or_insert_with(|| why.to_owned());
    }

    /// Adds the latest request to the history. Returns `None` if it is indeterminate.
    pub(super) fn record(&self, action: Action, key: usize, value: &str, due_ms: i64) -> Option<()> {
        let workload = self.workload;
        let value = value.to_owned();
        let call = self.last.clone();
        self.shared.history.add(Event::State(Operation { workload, key, action, value, due_ms, call }));
        self.last.failure.is_none().then_some(())
    }
}
