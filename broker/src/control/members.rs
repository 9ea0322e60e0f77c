//! Decides who counts as a member of each consumer group, and notifies the members when that changes.
//!
//! Runs on shard 0. The connected clients are in `metadata/clients.rs`. This module adds the absent members that a
//! group still awaits, and leaves out those that a strict group refuses (`grace.rs`). `Control::publish_groups` calls
//! [`review`] for each group that has changed.
//!
//! A group *awaits* the members that were connected before this broker's restart: they keep their share of the queues
//! for a grace period, in which they can reconnect. A *strict* group requires the same subscriptions, its *terms*, of
//! all members; by default a group is strict while they disagree.
//! A *roster* gives the shards each member's own subscriptions, for a group whose members are not alike.
mod conflicts;
mod file;
mod grace;

use super::{Control, is_stopping};
use grace::Grace;
use hashbrown::{HashMap, HashSet};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::debug;
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::clients::Left;
use uringmq_broker_rules::metadata::notices::Notices;
use uringmq_broker_rules::metadata::roster::Roster;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_proto::body::heartbeat::MessageModel;
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::types::ConnId;
use uringmq_runtime::{Timer, spawn_local, timeout, yield_to_io};
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// How often grace periods are checked, and changes of membership saved.
const TICK: Duration = Duration::from_secs(1);
/// The interval between scans for expired clients and queue locks.
const SCAN: Duration = Duration::from_secs(10);

/// Why the members of a group are notified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A client's heartbeat or unregistration. Only then does the group's `notifyConsumerIdsChangedEnable` apply.
    Request,
    /// Something that the broker has noticed, such as a closed connection.
    Broker,
}

#[derive(Default)]
pub(crate) struct Members {
    /// The groups that are strict or await members.
    graces: RefCell<HashMap<Arc<str>, Grace>>,
    /// The steady time at which each group's next grace period ends. `take_grace` and `put_grace` keep it in step with
    /// `graces`.
    deadlines: RefCell<BTreeSet<(i64, Arc<str>)>>,
    pub conflicts: conflicts::Conflicts,
    /// The groups for which a check for untaken offset resets is scheduled, by `handlers/untaken_resets.rs`.
    reset_checks: RefCell<HashSet<Arc<str>>>,
    notices: RefCell<Notices>,
    /// Set when a pause of `notices` begins, to wake [`notify_after_pauses`].
    pause_began: Event,
    file: file::MembersFile,
    /// The groups whose rows in `file` may be outdated. A row takes a visit to each member, so only a save builds it.
    unsaved: RefCell<BTreeSet<Arc<str>>>,
    saving: AsyncLock,
    /// Set by each [`review`], to wake [`end_graces_and_save`].
    changed: Event,
}

impl Members {
    pub(super) async fn load(io: &Io, config: &BrokerConfig) -> Result<Self, StoreError> {
        Ok(Members { file: file::MembersFile::load(io, config).await?, ..Members::default() })
    }

    pub(super) async fn save(&self, control: &Control) {
        // The lock makes the save at a stop wait for the rows that a periodic save has taken.
        let _turn = self.saving.take().await;
        for (index, name) in self.unsaved.take().into_iter().enumerate() {
            self.file.set(self.row_of(control, name));
            yield_periodically(index, STATISTICS_ROWS).await;
        }
        self.file.save(&control.remote).await;
    }

    fn row_of(&self, control: &Control, group: Arc<str>) -> file::Row {
        if control.groups.borrow().get(&group).is_none() {
            // An empty row removes the group from the file.
            return file::Row { group, ids: BTreeSet::new(), required: None };
        }
        let (graces, no_grace) = (self.graces.borrow(), Grace::default());
        let grace = graces.get(&group).unwrap_or(&no_grace);
        let ids = grace.ids_to_await(control.clients.borrow().group(&group));
        file::Row { group, ids, required: grace.required() }
    }

    /// Removes a group's grace and its deadline. [`Members::put_grace`] returns both after a change.
    fn take_grace(&self, name: &Arc<str>) -> Grace {
        let grace = self.graces.borrow_mut().remove(name).unwrap_or_default();
        if let Some(due_ms) = grace.due_ms() {
            self.deadlines.borrow_mut().remove(&(due_ms, name.clone()));
        }
        grace
    }

    fn put_grace(&self, name: &Arc<str>, grace: Grace) {
        self.deadlines.borrow_mut().extend(grace.due_ms().map(|due_ms| (due_ms, name.clone())));
        if !grace.is_empty() {
            self.graces.borrow_mut().insert(name.clone(), grace);
        }
    }

    fn next_due(&self, now_ms: i64) -> Option<Arc<str>> {
        self.deadlines.borrow().first().filter(|(due_ms, _)| *due_ms <= now_ms).map(|(_, name)| name.clone())
    }

    /// Schedules a group's check for untaken offset resets. Returns false if one is scheduled already.
    pub(crate) fn schedule_reset_check(&self, group: &str) -> bool {
        self.reset_checks.borrow_mut().insert(group.into())
    }

    pub(crate) fn begin_reset_check(&self, group: &str) {
        self.reset_checks.borrow_mut().remove(group);
    }
}

/// Begins to await the members that were connected before the restart, and starts the periodic tasks.
pub(super) fn start(control: &'static Control) {
    let until_ms = control.shard.steady_ms() + control.shard.config().member_grace_ms;
    let mut names = Vec::new();
    for row in control.members.file.take_loaded() {
        control.members.take_grace(&row.group); // discards any grace that the group has got since the start
        control.members.put_grace(&row.group, Grace::resumed(row.ids, row.required, until_ms));
        names.push(row.group);
    }
    control.publish_groups(&names);
    spawn_local(end_graces_and_save(control)).detach();
    spawn_local(notify_after_pauses(control)).detach();
    spawn_local(scan_periodically(control)).detach();
}

/// Updates all that follows from a group's members and attributes. Returns the roster to publish with the group.
pub(super) fn review(control: &Control, name: &Arc<str>) -> Option<Arc<Roster>> {
    let members = &control.members;
    let mut grace = members.take_grace(name);
    members.unsaved.borrow_mut().insert(name.clone());
    members.changed.set();
    let strictness = control.groups.borrow().get(name).map(|config| attributes::strictness(name, &config.attributes));
    let Some(strictness) = strictness else {
        // The group does not exist, so its grace is not put back.
        members.conflicts.set(name, Vec::new());
        return None;
    };
    let clients = control.clients.borrow();
    let group = clients.group(name);
    let must_rebalance =
        grace.update(group, strictness, control.shard.steady_ms(), control.shard.config.borrow().member_grace_ms);
    if must_rebalance {
        notify_members(control, name, Cause::Broker);
    }
    let required = grace.required();
    let roster = Roster::of(group, required.clone());
    let disagrees = roster.as_ref().is_some_and(Roster::disagrees) && group.is_some_and(|group| group.disagrees());
    let found = group.map(|group| conflicts::find(name, group, disagrees, required.as_deref()));
    members.conflicts.set(name, found.unwrap_or_default());
    members.put_grace(name, grace);
    roster.map(Arc::new)
}

/// Returns the sorted client ids among which a group's queues are divided; `None` if no member is connected.
pub(crate) fn sharing_ids(control: &Control, name: &str) -> Option<Vec<String>> {
    let clients = control.clients.borrow();
    let group = clients.group(name)?;
    let graces = control.members.graces.borrow();
    Some(graces.get(name).map_or_else(|| group.client_ids(), |grace| grace.sharing_ids(group)))
}

/// Stops awaiting a client that has unregistered before its first heartbeat.
pub(crate) fn stop_awaiting(control: &Control, name: &str, client_id: &str) {
    let was_awaited = control.members.graces.borrow_mut().get_mut(name).is_some_and(|it| it.stop_awaiting(client_id));
    if was_awaited {
        control.publish_groups(&[name.into()]);
        notify_members(control, name, Cause::Request);
    }
}

/// Ends grace periods, and saves the members when they have changed. Publishing a group reviews it, which removes or
/// advances its deadline.
async fn end_graces_and_save(control: &Control) {
    let shard = &control.shard;
    let members = &control.members;
    loop {
        // Without a deadline or a save to repeat, only a review brings new work. The event remembers one that happened
        // during the last save.
        if members.deadlines.borrow().is_empty() && !shard.failures.has(file::SAVE) {
            members.changed.wait().await;
        }
        shard.sleep(TICK).await;
        if shard.stopping.is_closed() {
            return;
        }
        let now_ms = shard.steady_ms();
        for (index, name) in std::iter::from_fn(|| members.next_due(now_ms)).enumerate() {
            control.publish_groups(&[name]);
            yield_periodically(index, STATISTICS_ROWS).await;
        }
        members.save(control).await;
    }
}

/// Removes a closed connection's client from its groups and notifies the remaining members. Must run on shard 0.
pub(crate) fn on_conn_closed(control: &Control, conn: ConnId) {
    if control.shard.stopping.is_closed() {
        return; // the broker has closed the connection, and its next start awaits the client
    }
    control.redrives.release(conn);
    let left = control.clients.close(conn);
    members_left(control, &left, Cause::Broker);
}

/// Publishes the groups that lost a member, and notifies their remaining members.
pub(crate) fn members_left(control: &Control, left: &[Left], cause: Cause) {
    if left.is_empty() {
        return;
    }
    for left in left.iter().filter(|left| left.gone) {
        control.filters.record_unused(&left.group);
    }
    let names = Vec::from_iter(BTreeSet::from_iter(left.iter().map(|left| left.group.clone())));
    control.publish_groups(&names);
    for name in &names {
        notify_members(control, name, cause);
    }
}

/// Notifies the members of a group, unless notifications are disabled. [`Notices`] decides when.
pub(crate) fn notify_members(control: &Control, name: &str, cause: Cause) {
    if !control.shard.config.borrow().notify_consumer_ids_changed {
        return;
    }
    let wanted = control.groups.borrow().get(name).is_none_or(|config| config.notify_consumer_ids_changed_enable);
    if cause == Cause::Request && !wanted {
        return;
    }
    let is_due = control.members.notices.borrow_mut().record_change(name, Instant::now());
    if is_due {
        control.members.pause_began.set();
        send_notices(control, name);
    }
}

/// Sends the notices that [`notify_members`] has put off.
async fn notify_after_pauses(control: &Control) {
    let Members { notices, pause_began, .. } = &control.members;
    while !control.shard.stopping.is_closed() {
        let due = notices.borrow_mut().take_due(Instant::now());
        let next_end = notices.borrow().next_end();
        match (due, next_end) {
            (Some(name), _) => {
                send_notices(control, &name);
                yield_to_io().await;
            }
            (None, Some(end)) => _ = timeout(end.saturating_duration_since(Instant::now()), pause_began.wait()).await,
            (None, None) => pause_began.wait().await,
        }
    }
}

/// Sends `NOTIFY_CONSUMER_IDS_CHANGED` to the members that divide the queues. Those of a broadcasting group, and gRPC
/// clients, read all queues.
fn send_notices(control: &Control, name: &str) {
    let clients = control.clients.borrow();
    let Some(group) = clients.group(name).filter(|group| group.model != MessageModel::Broadcasting) else { return };
    for member in group.subscribers().filter(|member| !member.subscriptions.are_from_gateway()) {
        let ext = vec![("consumerGroup", Value::from(name.to_owned()))];
        control.shard.push_oneway(member.client.conn, request::NOTIFY_CONSUMER_IDS_CHANGED, ext, Vec::new());
    }
}

/// Periodically removes clients whose heartbeats timed out, and expired queue locks. Unlike the Apache broker, it
/// notifies the remaining group members.
async fn scan_periodically(control: &Control) {
    loop {
        Timer::new(SCAN).await;
        if is_stopping(control) {
            return;
        }
        scan(control);
    }
}

fn scan(control: &Control) {
    control.locks.expire();
    let (left, conns) = control.clients.expire();
    members_left(control, &left, Cause::Broker);
    for conn in conns {
        debug!(?conn, "client heartbeat timed out");
        let close = move |s: Rc<Shard>| {
            if let Some(conn) = s.conns.get(conn) {
                conn.close("client heartbeat timed out");
            }
        };
        control.shard.tell(conn.shard, close);
    }
}
