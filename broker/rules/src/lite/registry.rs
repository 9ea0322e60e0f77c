//! The lite topics that each client of each group subscribes to, by queue name. The state lives on shard 0 and is not
//! persisted, because clients periodically resend their full subscription set, and gateways restore it. It
//! does not access queues or offsets.
//!
//! A pop does not search all its client's queues. It checks those on an [`Agenda`], where a queue is put when the
//! client subscribes to it, and when it may have new messages. An *attempt id* identifies a client's pop request. The
//! client repeats it after a lost response, and must then get the same messages.
use super::agenda::Agenda;
use hashbrown::HashMap;
use smallvec::SmallVec;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;
use uringmq_proto::body::lite::Subscriber;
use uringmq_proto::names;
use uringmq_proto::types::ConnId;

/// The number of a client's latest pops that it can repeat by their attempt ids.
const ATTEMPTS_MAX: usize = 4;

/// A client that subscribes to lite topics. Many clients may share one proxy connection, and they stay registered when
/// it closes.
pub struct Client {
    pub queues: BTreeSet<Arc<str>>,
    /// The connection on which the client last subscribed.
    pub conn: ConnId,
    /// The steady time at which the client last subscribed or popped.
    pub heard_ms: i64,
    /// Whether a full list of its subscriptions has arrived. Otherwise it may have some from before the broker's start.
    pub has_listed: bool,
    agenda: Agenda,
    /// The attempt ids of the latest pops that returned messages, each with its queues; newest first.
    attempts: VecDeque<(Arc<str>, Vec<Arc<str>>)>,
}

/// The clients of one group on one parent topic.
#[derive(Default)]
pub struct Members {
    clients: HashMap<Arc<str>, Client>,
    /// The ids of each queue's subscribers: the reverse of `Client::queues`.
    by_queue: HashMap<Arc<str>, SmallVec<Arc<str>, 1>>,
    /// The sum of the sizes of the clients' `queues`.
    subscriptions: usize,
    /// Set for a wildcard group, whose clients consume all lite topics and share this schedule of queues to check.
    wildcard: Option<Agenda>,
}

impl Members {
    pub fn client(&self, id: &str) -> Option<&Client> {
        self.clients.get(id)
    }

    /// Registers the client if it is new, and updates its connection and last activity time.
    pub fn join(&mut self, id: &Arc<str>, conn: ConnId, heard_ms: i64) {
        let new = || Client {
            queues: BTreeSet::new(),
            conn,
            heard_ms,
            has_listed: false,
            agenda: Agenda::default(),
            attempts: VecDeque::new(),
        };
        let client = self.clients.entry(id.clone()).or_insert_with(new);
        client.conn = conn;
        client.heard_ms = heard_ms;
    }

    pub fn mark_listed(&mut self, id: &str) {
        if let Some(client) = self.clients.get_mut(id) {
            client.has_listed = true;
        }
    }

    /// Whether the full list of a client in an exclusive group subscribes it to `queue`. Such a list only repeats what
    /// the client believes, so it neither evicts another client nor undoes an eviction.
    pub fn may_list(&self, id: &str, queue: &str, is_evicted: bool) -> bool {
        match self.by_queue.get(queue) {
            Some(subscribers) => subscribers.iter().any(|subscriber| &**subscriber == id),
            None => !is_evicted,
        }
    }

    /// Updates the client's last activity time, so that a client that only pops does not expire.
    pub fn hear(&mut self, id: &str, now_ms: i64) {
        if let Some(client) = self.clients.get_mut(id) {
            client.heard_ms = now_ms;
        }
    }

    /// Records the queues from which a pop returned messages, in case its response is lost.
    pub fn record_attempt(&mut self, id: &str, attempt: &Arc<str>, queues: Vec<Arc<str>>) {
        if let Some(client) = self.clients.get_mut(id) {
            client.attempts.truncate(ATTEMPTS_MAX - 1);
            client.attempts.push_front((attempt.clone(), queues));
        }
    }

    /// If the client repeats an attempt id, has its next pop check the queues of that attempt first.
    pub fn repeat(&mut self, id: &str, attempt: Option<&str>) {
        let Some(client) = self.clients.get_mut(id) else { return };
        let Some((_, queues)) = client.attempts.iter().find(|(known, _)| Some(&**known) == attempt) else { return };
        let agenda = self.wildcard.as_mut().unwrap_or(&mut client.agenda);
        queues.iter().rev().for_each(|queue| agenda.move_to_front(queue));
    }

    /// Removes a client and its subscriptions.
    pub fn leave(&mut self, id: &str) {
        self.keep_only(id, &BTreeSet::new());
        self.clients.remove(id);
    }

    /// Whether the group consumes all lite topics of the parent topic.
    pub fn is_wildcard(&self) -> bool {
        self.wildcard.is_some()
    }

    /// Sets whether the group consumes all lite topics of the parent topic. Returns true if that changed; the caller
    /// must then have all queues checked for messages again.
    pub fn set_wildcard(&mut self, wildcard: bool) -> bool {
        let changes = wildcard != self.is_wildcard();
        if changes {
            self.wildcard = wildcard.then(Agenda::default);
        }
        changes
    }

    /// Subscribes a client to `queue`. Does nothing unless the client has joined.
    pub fn add(&mut self, id: &Arc<str>, queue: &Arc<str>) {
        let Some(client) = self.clients.get_mut(id) else { return };
        if client.queues.insert(queue.clone()) {
            client.agenda.put(queue, Instant::now());
            self.by_queue.entry(queue.clone()).or_default().push(id.clone());
            self.subscriptions += 1;
        }
    }

    /// Unsubscribes a client from `queue`. Returns false if it was not subscribed.
    pub fn remove(&mut self, id: &str, queue: &str) -> bool {
        let Some((client, ids)) = self.clients.get_mut(id).zip(self.by_queue.get_mut(queue)) else { return false };
        if !client.queues.remove(queue) {
            return false;
        }
        client.agenda.remove(queue);
        ids.retain(|known| &**known != id);
        if ids.is_empty() {
            self.by_queue.remove(queue);
        }
        self.subscriptions -= 1;
        true
    }

    /// Removes the client's subscriptions that are not in `kept`.
    pub fn keep_only(&mut self, id: &str, kept: &BTreeSet<Arc<str>>) {
        for queue in self.client(id).map(|client| &client.queues - kept).unwrap_or_default() {
            self.remove(id, &queue);
        }
    }

    /// Unsubscribes all clients except `id` from `queue`. Returns the evicted clients and their connections.
    pub fn evict_others(&mut self, id: &str, queue: &str) -> Vec<(Arc<str>, ConnId)> {
        let others = self.by_queue.get(queue).into_iter().flatten().filter(|other| &***other != id);
        let others: Vec<_> = others.map(|other| (other.clone(), self.clients[other].conn)).collect();
        for (other, _) in &others {
            self.remove(other, queue);
        }
        others
    }

    /// The schedule of queues that this client's pops check. In a wildcard group, all clients share one.
    pub fn agenda(&mut self, id: &str) -> Option<&mut Agenda> {
        let client = self.clients.get_mut(id)?;
        Some(self.wildcard.as_mut().unwrap_or(&mut client.agenda))
    }

    /// Schedules a check of `queue` at the time `at` for all its subscribers. Calls `wake` with each client id, or once
    /// with `None` for a wildcard group.
    pub fn look_at(&mut self, queue: &Arc<str>, at: Instant, wake: impl Fn(Option<&str>)) {
        if let Some(agenda) = &mut self.wildcard {
            agenda.put(queue, at);
            return wake(None);
        }
        for id in self.by_queue.get(queue).into_iter().flatten() {
            self.clients.get_mut(id).expect("a subscriber has joined").agenda.put(queue, at);
            wake(Some(id));
        }
    }

    /// Schedules an immediate check of all subscribed queues, for the client `only` or for every client. `all` lists
    /// the parent topic's lite queues, and is used for a wildcard group.
    pub fn look_again<'a>(&mut self, only: Option<&str>, all: impl Iterator<Item = &'a Arc<str>>) {
        let now = Instant::now();
        if let Some(agenda) = &mut self.wildcard {
            return all.for_each(|queue| agenda.put(queue, now));
        }
        for (_, client) in self.clients.iter_mut().filter(|(id, _)| only.is_none_or(|only| only == &***id)) {
            client.queues.iter().for_each(|queue| client.agenda.put(queue, now));
        }
    }
}

/// All subscriptions, by parent topic and group.
#[derive(Default)]
pub struct Registry(HashMap<String, HashMap<String, Members>>);

impl Registry {
    /// The group's clients on a parent topic, or `None` if no client has subscribed.
    pub fn members_mut(&mut self, parent: &str, group: &str) -> Option<&mut Members> {
        self.0.get_mut(parent)?.get_mut(group)
    }

    /// Like [`Registry::members_mut`], but creates a missing entry.
    pub fn members_or_new(&mut self, parent: &str, group: &str) -> &mut Members {
        self.0.entry_ref(parent).or_default().entry_ref(group).or_default()
    }

    /// Returns the total number of clients and the total number of subscriptions.
    pub fn counts(&self) -> (usize, usize) {
        let all = self.0.values().flat_map(HashMap::values);
        all.fold((0, 0), |sum, members| (sum.0 + members.clients.len(), sum.1 + members.subscriptions))
    }

    /// Schedules an immediate check of `queue` in every group; see [`Members::look_at`]. `wake` receives the group name
    /// and the client id.
    pub fn announce(&mut self, queue: &Arc<str>, wake: impl Fn(&str, Option<&str>)) {
        let groups = names::lite_parts(queue).and_then(|(parent, _)| self.0.get_mut(parent));
        for (group, members) in groups.into_iter().flatten() {
            members.look_at(queue, Instant::now(), |client| wake(group, client));
        }
    }

    /// Lists the subscribers of a queue. A wildcard group appears once, with the client id `*`.
    pub fn subscribers(&self, queue: &str) -> Vec<Subscriber> {
        let mut all = Vec::new();
        let groups = names::lite_parts(queue).and_then(|(parent, _)| self.0.get(parent));
        for (group, members) in groups.into_iter().flatten() {
            let one = |id: &str| Subscriber { client_id: id.to_owned(), group: group.clone() };
            if members.is_wildcard() {
                all.push(one("*"));
            } else {
                all.extend(members.by_queue.get(queue).into_iter().flatten().map(|id| one(id)));
            }
        }
        all
    }

    /// Keeps only the groups that have clients and for which `keep(parent_topic, group)` is true.
    pub fn retain(&mut self, keep: impl Fn(&str, &str) -> bool) {
        self.0.retain(|parent, groups| {
            groups.retain(|group, members| !members.clients.is_empty() && keep(parent, group));
            !groups.is_empty()
        });
    }

    /// Removes the clients whose last activity was before `since_ms`.
    pub fn drop_silent(&mut self, since_ms: i64) {
        for members in self.0.values_mut().flat_map(HashMap::values_mut) {
            let silent = members.clients.iter().filter(|(_, client)| client.heard_ms < since_ms);
            let silent: Vec<Arc<str>> = silent.map(|(id, _)| id.clone()).collect();
            for id in &silent {
                members.leave(id);
            }
        }
        self.retain(|_, _| true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::time::Duration;

    const CONN: ConnId = ConnId { shard: 0, serial: 1 };

    fn queue(name: &str) -> Arc<str> {
        names::lite_queue("P", name).into()
    }

    /// In group `g`, client `a` has subscribed to `x` and `y` at the time 10, and client `b` to `y` at 20.
    fn registry() -> Registry {
        let mut registry = Registry::default();
        let members = registry.members_or_new("P", "g");
        for (id, name, heard_ms) in [("a", "x", 10), ("a", "y", 10), ("b", "y", 20)] {
            members.join(&id.into(), CONN, heard_ms);
            members.add(&id.into(), &queue(name));
        }
        registry
    }

    fn members(registry: &mut Registry) -> &mut Members {
        registry.members_mut("P", "g").unwrap()
    }

    fn subscribers(registry: &Registry, name: &str) -> Vec<String> {
        registry.subscribers(&queue(name)).into_iter().map(|subscriber| subscriber.client_id).collect()
    }

    /// Takes the queues that the client's next pop would check.
    fn checked(registry: &mut Registry, id: &str) -> Vec<Arc<str>> {
        let agenda = members(registry).agenda(id).unwrap();
        let soon = Instant::now() + Duration::from_secs(1);
        std::iter::from_fn(|| agenda.take_before(soon)).collect()
    }

    /// Announces a message, and returns who is woken.
    fn announce(registry: &mut Registry, name: &str) -> Vec<String> {
        let woken = RefCell::new(Vec::new());
        registry.announce(&queue(name), |_, client| woken.borrow_mut().push(client.unwrap_or("all").to_owned()));
        woken.take()
    }

    #[test]
    fn a_subscription_counts_once_and_needs_a_client() {
        let mut registry = registry();
        members(&mut registry).add(&"a".into(), &queue("x"));
        members(&mut registry).add(&"stranger".into(), &queue("x"));
        assert_eq!(registry.counts(), (2, 3));
        assert!(!members(&mut registry).remove("b", &queue("x")));
        assert!(members(&mut registry).remove("a", &queue("x")));
        assert_eq!(registry.counts(), (2, 2));
        assert_eq!(checked(&mut registry, "a"), [queue("y")]);
    }

    #[test]
    fn a_message_is_announced_only_to_its_subscribers() {
        let mut registry = registry();
        assert_eq!(checked(&mut registry, "a"), [queue("x"), queue("y")]);
        assert_eq!(checked(&mut registry, "b"), [queue("y")]);
        assert_eq!(announce(&mut registry, "x"), ["a"]);
        assert!(announce(&mut registry, "z").is_empty());
        assert_eq!(checked(&mut registry, "a"), [queue("x")]);
        assert!(checked(&mut registry, "b").is_empty());
    }

    #[test]
    fn the_clients_of_a_wildcard_group_share_every_queue() {
        let mut registry = registry();
        assert!(members(&mut registry).set_wildcard(true));
        assert!(!members(&mut registry).set_wildcard(true));
        assert_eq!(announce(&mut registry, "z"), ["all"]);
        assert_eq!(subscribers(&registry, "z"), ["*"]);
        assert_eq!(checked(&mut registry, "b"), [queue("z")]);
        assert!(checked(&mut registry, "a").is_empty());
    }

    #[test]
    fn an_exclusive_subscriber_evicts_the_others_from_one_queue() {
        let mut registry = registry();
        assert_eq!(members(&mut registry).evict_others("b", &queue("y")), [(Arc::<str>::from("a"), CONN)]);
        assert_eq!(subscribers(&registry, "y"), ["b"]);
        assert_eq!(subscribers(&registry, "x"), ["a"]);
    }

    #[test]
    fn a_full_list_neither_evicts_nor_undoes_an_eviction() {
        let mut registry = registry();
        for (id, name, is_evicted, wanted) in [
            ("a", "x", false, true),
            ("a", "x", true, true),
            ("b", "x", false, false),
            ("b", "free", false, true),
            ("b", "free", true, false),
        ] {
            assert_eq!(members(&mut registry).may_list(id, &queue(name), is_evicted), wanted, "{id} {name}");
        }
    }

    #[test]
    fn a_client_can_repeat_its_last_four_attempts() {
        for (later_pops, first) in [(3, "y"), (4, "x")] {
            let mut registry = registry();
            let group = members(&mut registry);
            group.record_attempt("a", &"lost".into(), vec![queue("y")]);
            for pop in 0..later_pops {
                group.record_attempt("a", &pop.to_string().into(), Vec::new());
            }
            group.repeat("a", Some("lost"));
            assert_eq!(checked(&mut registry, "a")[0], queue(first));
        }
    }

    #[test]
    fn a_silent_client_is_dropped_with_its_subscriptions() {
        let mut registry = registry();
        members(&mut registry).hear("a", 30);
        registry.drop_silent(30);
        assert_eq!(registry.counts(), (1, 2));
        assert_eq!(subscribers(&registry, "y"), ["a"]);
        registry.drop_silent(31);
        assert!(registry.members_mut("P", "g").is_none());
    }
}
