//! The members of one consumer group. Each has its own subscriptions, from which the group's are derived.
//!
//! Kept on shard 0. A member is one connection. A *direct* heartbeat is one that no other broker has forwarded. In a v2
//! heartbeat, a client may send only a *fingerprint* of its subscriptions (`without_sub`).
//!
//! Each subscription has a *version*, a reading of its client's clock, and a *form*, the text of its filter in a
//! spelling that can be compared. A member's *terms* are the forms on all its topics, and whether it broadcasts.
use super::kinds::Kinds;
use super::{Beat, Client, HeartbeatOutcome, NoMemory};
use crate::metadata::snapshot::OnlineGroup;
use crate::metadata::subscriptions::{Subscribed, Subscriptions};
use hashbrown::HashMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use uringmq_base::memory::Account;
use uringmq_base::shared_map::SharedMap;
use uringmq_proto::body::heartbeat::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel, SubscriptionData};
use uringmq_proto::types::ConnId;

/// The fingerprint of a v1 heartbeat, and of a member that has sent no other.
const NO_FINGERPRINT: i32 = 0;

#[derive(Debug)]
pub struct Member {
    pub client: Client,
    pub subscriptions: Arc<Subscriptions>,
    /// The member's place in the order of joining.
    pub seniority: u64,
    /// The fingerprint of the last v2 heartbeat.
    fingerprint: i32,
    has_beaten_directly: bool,
}

impl Member {
    /// Stores the fingerprint of a v2 heartbeat. Returns whether the client must send its subscriptions in full.
    fn record_fingerprint(&mut self, beat: &Beat<'_>) -> bool {
        if beat.fingerprint == NO_FINGERPRINT {
            return false;
        }
        let before = std::mem::replace(&mut self.fingerprint, beat.fingerprint);
        let has_changed = before != NO_FINGERPRINT && before != beat.fingerprint;
        // A client that has reconnected may omit subscriptions that it sent only on its old connection.
        let lacks_subscriptions = beat.without_sub && self.subscriptions.topics.is_empty();
        has_changed || lacks_subscriptions
    }
}

/// A consumer group with at least one member.
#[derive(Debug)]
pub struct ConsumerGroup {
    members: BTreeMap<ConnId, Member>,
    kinds: Kinds,
    /// The subscriptions of the members that have named a topic, in a form that a roster can share.
    known: SharedMap<ConnId, Arc<Subscriptions>>,
    /// How many members have ever joined, which numbers their seniority.
    joins: u64,
    pub consume_type: ConsumeType,
    /// Broadcasting only if all members broadcast.
    pub model: MessageModel,
    pub from_where: ConsumeFromWhere,
    /// The newest subscription to each topic of any member.
    pub subscriptions: BTreeMap<String, SubscriptionData>,
    /// The same subscriptions, compiled.
    compiled: BTreeMap<String, Subscribed>,
    /// The connection of each client id's last direct heartbeat.
    last_conns: HashMap<Arc<str>, ConnId>,
    /// The client ids that two live connections use.
    shared_ids: BTreeMap<Arc<str>, [ConnId; 2]>,
}

impl ConsumerGroup {
    pub(super) fn empty() -> Self {
        ConsumerGroup {
            members: BTreeMap::new(),
            kinds: Kinds::default(),
            known: SharedMap::default(),
            joins: 0,
            consume_type: ConsumeType::default(),
            model: MessageModel::default(),
            from_where: ConsumeFromWhere::default(),
            subscriptions: BTreeMap::new(),
            compiled: BTreeMap::new(),
            last_conns: HashMap::new(),
            shared_ids: BTreeMap::new(),
        }
    }

    pub fn members(&self) -> impl Iterator<Item = &Client> {
        self.subscribers().map(|member| &member.client)
    }

    /// The members with their subscriptions.
    pub fn subscribers(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// One member for all whose subscriptions differ at most in their versions, in the order of the members.
    pub fn one_of_each_kind(&self) -> impl Iterator<Item = &Member> {
        self.kinds.firsts().into_iter().map(|conn| &self.members[&conn])
    }

    /// The subscriptions of the members that have named a topic. The copy is free.
    pub fn known_subscriptions(&self) -> SharedMap<ConnId, Arc<Subscriptions>> {
        self.known.clone()
    }

    /// Whether members differ so that messages would be skipped or left waiting. Those that all broadcast never do.
    /// gRPC clients divide no queues, and some name their topics one by one, so only their filters must match.
    pub fn disagrees(&self) -> bool {
        let known = || self.one_of_each_kind().map(|member| &member.subscriptions).filter(|own| own.are_known());
        if known().all(|own| own.is_broadcasting) || known().zip(known().skip(1)).all(|(a, b)| a.terms == b.terms) {
            return false;
        }
        let mut forms = BTreeMap::new();
        let mut filters = known().flat_map(|own| &own.terms.filters);
        !known().all(|own| own.are_from_gateway())
            || filters.any(|(topic, form)| *forms.entry(topic).or_insert(form) != form)
    }

    pub fn member(&self, conn: ConnId) -> Option<&Member> {
        self.members.get(&conn)
    }

    /// Returns the members' client ids, sorted and deduplicated. A reconnecting client may briefly have two
    /// connections.
    pub fn client_ids(&self) -> Vec<String> {
        let mut ids: Vec<String> = self.members().map(|client| client.client_id.to_string()).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Builds the snapshot that the shards use to validate and filter the pulls of members that agree.
    pub fn online(&self) -> OnlineGroup {
        let subscriptions = self.compiled.iter().map(|(topic, newest)| (topic.as_str().into(), newest.filter()));
        OnlineGroup {
            broadcasting: self.model == MessageModel::Broadcasting,
            from_where: (self.consume_type == ConsumeType::Passively).then_some(self.from_where),
            subscriptions: subscriptions.collect(),
        }
    }

    /// Adds or refreshes the member that sent a heartbeat.
    ///
    /// # Errors
    /// If the memory for subscriptions is used up, a new member or a new filter is refused. An existing member then
    /// keeps its subscriptions, and its heartbeat still counts as a sign of life.
    pub(super) fn register(
        &mut self,
        beat: &Beat<'_>,
        data: &ConsumerData,
        now_ms: i64,
        memory: &Account,
    ) -> Result<HeartbeatOutcome, NoMemory> {
        let known = self.members.get_mut(&beat.conn).filter(|known| &*known.client.client_id == beat.client_id);
        let is_new = known.is_none();
        let before = match known {
            Some(member) => {
                member.client = Client::of(beat, now_ms);
                member.subscriptions.clone()
            }
            None => Arc::new(Subscriptions::none(data.message_model, memory.pool())),
        };
        let terms = self.members.values().map(|member| &member.subscriptions.terms);
        // `None` if the subscriptions stay as they are.
        let changed = if beat.without_sub { None } else { before.after(data, &self.compiled, terms, memory.pool()) };
        // A new version of a known filter is no growth, and must not be refused: a Java client sends one after each
        // rebalance, and cannot pull until the broker has it.
        let grows = is_new || changed.as_ref().is_some_and(|changed| changed.have_filter_beyond(&before));
        if grows && memory.used() > memory.limit() {
            return Err(NoMemory);
        }
        if is_new {
            self.join(Client::of(beat, now_ms), before);
        }
        let member = self.members.get_mut(&beat.conn).expect("it has joined");
        let mut outcome = HeartbeatOutcome { notify: is_new, visible: is_new, send_all: false };
        if let Some(changed) = changed {
            outcome.notify |= changed.terms != member.subscriptions.terms;
            outcome.visible = true;
            self.kinds.remove(beat.conn, &member.subscriptions);
            self.kinds.add(beat.conn, &changed);
            member.subscriptions = Arc::new(changed);
            self.known.set(&beat.conn, member.subscriptions.are_known().then(|| member.subscriptions.clone()));
        }
        outcome.send_all = member.record_fingerprint(beat);
        outcome.visible |= self.consume_type != data.consume_type;
        self.consume_type = data.consume_type;
        self.from_where = data.consume_from_where;
        if outcome.visible {
            self.merge(Some(beat.conn));
        }
        Ok(outcome)
    }

    fn join(&mut self, client: Client, subscriptions: Arc<Subscriptions>) {
        self.remove(client.conn);
        self.joins += 1;
        self.kinds.add(client.conn, &subscriptions);
        let member = Member {
            client,
            subscriptions,
            seniority: self.joins,
            fingerprint: NO_FINGERPRINT,
            has_beaten_directly: false,
        };
        self.members.insert(member.client.conn, member);
    }

    pub(super) fn remove(&mut self, conn: ConnId) -> Option<Member> {
        let member = self.members.remove(&conn)?;
        self.kinds.remove(conn, &member.subscriptions);
        self.known.set(&conn, None);
        let id = &member.client.client_id;
        if self.last_conns.get(id) == Some(&conn) {
            self.last_conns.remove(id);
        }
        if self.shared_ids.get(id).is_some_and(|conns| conns.contains(&conn)) {
            self.shared_ids.remove(id);
        }
        self.merge(None);
        Some(member)
    }

    /// Derives the group's model and subscriptions, after a member has left or the one on `changed` has changed.
    ///
    /// Most members of a large group have the same filters, and differ only in their versions. The previous result has
    /// the newest of those versions, so it is enough to read the changed member and one member of each kind. If
    /// that gives a topic another filter than before, the previous version does not apply, and all members are read.
    fn merge(&mut self, changed: Option<ConnId>) {
        let changed = changed.and_then(|conn| self.members.get(&conn));
        let sample = changed.into_iter().chain(self.one_of_each_kind());
        let mut merged = self.newest_of(sample.map(|member| &*member.subscriptions));
        let has_new_filter =
            merged.iter().any(|(topic, new)| self.compiled.get(topic).is_none_or(|old| old.form() != new.form()));
        if has_new_filter {
            merged = self.newest_of(self.members.values().map(|member| &*member.subscriptions));
        }
        self.subscriptions = merged.iter().map(|(topic, newest)| (topic.clone(), newest.data())).collect();
        self.compiled = merged;
        let all_broadcast = self.one_of_each_kind().all(|member| member.subscriptions.is_broadcasting);
        self.model = if all_broadcast { MessageModel::Broadcasting } else { MessageModel::Clustering };
    }

    /// The subscription with the highest version on each topic of `members`. The group's previous subscription counts
    /// too while one of them has the same filter, so the version of a filter never goes back.
    fn newest_of<'a>(&self, members: impl Iterator<Item = &'a Subscriptions>) -> BTreeMap<String, Subscribed> {
        let is_newer = |a: &Subscribed, b: &Subscribed| a.version > b.version;
        let mut merged: BTreeMap<String, Subscribed> = BTreeMap::new();
        for own in members.flat_map(|own| &own.topics) {
            let topic = own.topic();
            let previous = self.compiled.get(topic).filter(|known| known.form() == own.form() && is_newer(known, own));
            let candidate = previous.unwrap_or(own);
            if merged.get(topic).is_none_or(|newest| is_newer(candidate, newest)) {
                merged.insert(topic.to_owned(), candidate.clone());
            }
        }
        merged
    }

    /// Records a heartbeat that no other broker forwarded. Returns true if it reveals that two connections share a
    /// client id, which shows when they take turns: a client that has reconnected never uses its old connection again.
    pub fn record_direct_beat(&mut self, conn: ConnId) -> bool {
        let Some(member) = self.members.get_mut(&conn) else { return false };
        if member.subscriptions.is_broadcasting || member.subscriptions.are_from_gateway() {
            return false; // its id does not decide which queues it reads
        }
        let has_beaten_before = std::mem::replace(&mut member.has_beaten_directly, true);
        let id = &member.client.client_id;
        match self.last_conns.insert(id.clone(), conn) {
            Some(other) if has_beaten_before && other != conn && !self.shared_ids.contains_key(id) => {
                self.shared_ids.insert(id.clone(), [conn, other]);
                true
            }
            _ => false,
        }
    }

    /// Returns two members for each client id that several use.
    pub fn namesakes(&self) -> impl Iterator<Item = [&Client; 2]> {
        self.shared_ids.values().map(|conns| conns.map(|conn| &self.members[&conn].client))
    }
}
