//! Tracks connected producers and consumers by group and connection. The control role owns this state and passes in the
//! steady time. This module sends nothing; it reports which groups changed.
mod group;
mod kinds;

pub use group::ConsumerGroup;
pub use group::Member;

use crate::metadata::senders::Senders;
use hashbrown::HashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Arc;
use uringmq_base::memory::Account;
use uringmq_proto::body::heartbeat::{ConsumerData, MessageModel};
use uringmq_proto::body::stats::{Connection, ProducerInfo};
use uringmq_proto::command::language_name;
use uringmq_proto::types::ConnId;

/// One client connection's membership in a producer or consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    pub client_id: Arc<str>,
    pub conn: ConnId,
    pub peer: SocketAddr,
    pub language: u8,
    pub version: i32,
    pub last_beat_ms: i64,
}

impl Client {
    fn of(beat: &Beat<'_>, now_ms: i64) -> Self {
        let &Beat { client_id, conn, peer, language, version, .. } = beat;
        Client { client_id: client_id.into(), conn, peer, language, version, last_beat_ms: now_ms }
    }

    pub fn connection(&self) -> Connection {
        Connection {
            client_addr: self.peer.to_string(),
            client_id: self.client_id.to_string(),
            language: language_name(self.language).to_owned(),
            version: self.version,
        }
    }

    fn producer_info(&self) -> ProducerInfo {
        ProducerInfo {
            client_id: self.client_id.to_string(),
            language: language_name(self.language).to_owned(),
            last_update_timestamp: self.last_beat_ms,
            remote_ip: format!("/{}", self.peer),
            version: self.version,
        }
    }
}

/// The client-level fields of a heartbeat, shared by all its groups.
#[derive(Clone, Copy, Debug)]
pub struct Beat<'a> {
    pub client_id: &'a str,
    pub conn: ConnId,
    pub peer: SocketAddr,
    pub language: u8,
    pub version: i32,
    /// The fingerprint of a v2 heartbeat; 0 for a v1 heartbeat.
    pub fingerprint: i32,
    /// Whether this is a v2 heartbeat that omits its subscriptions.
    pub without_sub: bool,
}

/// The actions required after registering one consumer of a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatOutcome {
    /// Notify the group's members, because a connection joined or the subscriptions changed.
    pub notify: bool,
    /// Publish the group to the shards, because its snapshot changed.
    pub visible: bool,
    /// Ask the client to resend its subscriptions (v2 heartbeats only).
    pub send_all: bool,
}

/// A new member or a new filter does not fit into the memory for subscriptions.
#[derive(Debug, PartialEq, Eq)]
pub struct NoMemory;

/// The groups that a connection belongs to.
#[derive(Debug, Default)]
struct Memberships {
    consumer: BTreeSet<Arc<str>>,
    producer: BTreeSet<Arc<str>>,
}

/// A consumer group that lost a member. `gone` means that it has no members left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    pub group: Arc<str>,
    pub model: MessageModel,
    pub gone: bool,
}

#[derive(Debug, Default)]
pub struct Clients {
    consumers: HashMap<Arc<str>, ConsumerGroup>,
    producers: BTreeMap<Arc<str>, BTreeMap<ConnId, Client>>,
    by_conn: HashMap<ConnId, Memberships>,
    pub senders: Senders,
}

impl Clients {
    pub fn group(&self, group: &str) -> Option<&ConsumerGroup> {
        self.consumers.get(group)
    }

    pub fn group_mut(&mut self, group: &str) -> Option<&mut ConsumerGroup> {
        self.consumers.get_mut(group)
    }

    /// Returns the members of a producer group; `None` if none is connected.
    pub fn producers(&self, group: &str) -> Option<impl Iterator<Item = &Client>> {
        self.producers.get(group).map(BTreeMap::values)
    }

    /// Returns the next producer group name after `name`, so that a caller can iterate without holding a borrow.
    pub fn producer_group_after(&self, name: &str) -> Option<Arc<str>> {
        self.producers.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).next().map(|(name, _)| name.clone())
    }

    pub fn producer_group_count(&self) -> usize {
        self.producers.len()
    }

    /// The connections of a producer, the oldest first.
    pub fn producer_conns(&self, client_id: &str) -> Vec<ConnId> {
        let all = self.producers.values().flat_map(BTreeMap::values);
        let mut conns = Vec::from_iter(all.filter(|client| &*client.client_id == client_id).map(|client| client.conn));
        conns.sort_by_key(|conn| conn.serial);
        conns
    }

    /// Returns all producers by group, for `GET_ALL_PRODUCER_INFO`.
    pub fn producer_infos(&self) -> BTreeMap<String, Vec<ProducerInfo>> {
        let infos = |members: &BTreeMap<ConnId, Client>| members.values().map(Client::producer_info).collect();
        self.producers.iter().map(|(group, members)| (group.to_string(), infos(members))).collect()
    }

    /// Registers or refreshes one consumer of a heartbeat, and charges its subscriptions to `memory`. After a refusal,
    /// a member keeps its previous subscriptions, and any other client stays outside the group.
    pub fn register_consumer(
        &mut self,
        beat: &Beat<'_>,
        data: &ConsumerData,
        now_ms: i64,
        memory: &Account,
    ) -> Result<HeartbeatOutcome, NoMemory> {
        let name = self.consumers.get_key_value(data.group_name.as_str()).map(|(name, _)| name.clone());
        let name = name.unwrap_or_else(|| data.group_name.as_str().into());
        let group = self.consumers.entry(name.clone()).or_insert_with(ConsumerGroup::empty);
        let outcome = group.register(beat, data, now_ms, memory);
        if outcome.is_ok() {
            self.by_conn.entry(beat.conn).or_default().consumer.insert(name);
        } else if group.members().next().is_none() {
            self.consumers.remove(&name);
        }
        outcome
    }

    /// Registers or refreshes one producer of a heartbeat.
    pub fn register_producer(&mut self, beat: &Beat<'_>, group: &str, now_ms: i64) {
        let name = self.producers.get_key_value(group).map_or_else(|| group.into(), |(name, _)| name.clone());
        self.producers.entry(name.clone()).or_default().insert(beat.conn, Client::of(beat, now_ms));
        self.by_conn.entry(beat.conn).or_default().producer.insert(name);
    }

    /// Removes a connection from a consumer group. Returns `None` if it was not a member.
    pub fn leave_consumer(&mut self, conn: ConnId, group: &str) -> Option<Left> {
        let left = self.remove_member(conn, group)?;
        self.forget(conn, |of_conn| _ = of_conn.consumer.remove(group));
        Some(left)
    }

    pub fn leave_producer(&mut self, conn: ConnId, group: &str) {
        self.remove_producer(conn, group);
        self.forget(conn, |of_conn| _ = of_conn.producer.remove(group));
    }

    /// Removes a closed connection from all its groups, and returns the affected consumer groups.
    pub fn close(&mut self, conn: ConnId) -> Vec<Left> {
        self.senders.close(conn);
        let Some(of_conn) = self.by_conn.remove(&conn) else { return Vec::new() };
        of_conn.producer.iter().for_each(|group| self.remove_producer(conn, group));
        of_conn.consumer.iter().filter_map(|group| self.remove_member(conn, group)).collect()
    }

    /// Removes clients without a heartbeat for more than `expiry_ms`. Returns the affected consumer groups and the
    /// connections to close.
    pub fn expire(&mut self, expiry_ms: i64, now_ms: i64) -> (Vec<Left>, Vec<ConnId>) {
        let old = |client: &&Client| now_ms.saturating_sub(client.last_beat_ms) > expiry_ms;
        let consumers = self.consumers.iter().flat_map(|(name, group)| {
            group.members().filter(old).map(|client| (client.conn, name.clone(), true)).collect::<Vec<_>>()
        });
        let producers = self.producers.iter().flat_map(|(name, members)| {
            members.values().filter(old).map(|client| (client.conn, name.clone(), false)).collect::<Vec<_>>()
        });
        let expired: Vec<(ConnId, Arc<str>, bool)> = consumers.chain(producers).collect();
        let mut left = Vec::new();
        for (conn, group, consumer) in &expired {
            match consumer {
                true => left.extend(self.leave_consumer(*conn, group)),
                false => self.leave_producer(*conn, group),
            }
        }
        let mut conns: Vec<ConnId> = expired.into_iter().map(|(conn, ..)| conn).collect();
        conns.sort();
        conns.dedup();
        (left, conns)
    }

    fn remove_member(&mut self, conn: ConnId, name: &str) -> Option<Left> {
        let (key, group) = self.consumers.get_key_value(name)?;
        let (key, model) = (key.clone(), group.model);
        let group = self.consumers.get_mut(name)?;
        group.remove(conn)?;
        let gone = group.members().next().is_none();
        if gone {
            self.consumers.remove(name);
        }
        Some(Left { group: key, model, gone })
    }

    fn remove_producer(&mut self, conn: ConnId, group: &str) {
        if let Some(members) = self.producers.get_mut(group) {
            members.remove(&conn);
            if members.is_empty() {
                self.producers.remove(group);
            }
        }
    }

    fn forget(&mut self, conn: ConnId, change: impl FnOnce(&mut Memberships)) {
        if let Some(of_conn) = self.by_conn.get_mut(&conn) {
            change(of_conn);
            if of_conn.consumer.is_empty() && of_conn.producer.is_empty() {
                self.by_conn.remove(&conn);
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
