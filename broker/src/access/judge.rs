//! Checks one user's rights on a resource name or a stored message. Retry, dead-letter and lite topics are checked
//! against the group or topic that they belong to.
use super::Access;
use std::net::IpAddr;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_security::acl::{Actions, Caller, Entry, Kind, User};

const NAME_CHARS_SHOWN: usize = 300;

pub(crate) type Verdict = Result<(), BrokerError>;

pub(crate) struct Judge<'a> {
    access: &'a Access,
    user: &'a User,
    peer: IpAddr,
}

/// Whether `topic` is an internal topic, which may hold the messages of any topic or the progress of any group.
fn is_internal_topic(topic: &str) -> bool {
    topic.starts_with(names::SYSTEM_TOPIC_PREFIX) || names::is_send_forbidden(topic)
}

impl Judge<'_> {
    /// Runs `check` for a normal user. A super user always passes, and an anonymous caller is always refused.
    pub(super) fn run(
        access: &Access,
        caller: Caller<'_>,
        peer: IpAddr,
        check: impl FnOnce(&Judge<'_>) -> Verdict,
    ) -> Verdict {
        match caller {
            _ if caller.is_super() => Ok(()),
            Caller::User(user) => check(&Judge { access, user, peer }),
            Caller::Anonymous | Caller::WhiteAddress => {
                let why = "Authorization failed. Please verify your access rights and try again.";
                Err(access.refusal(why.to_owned()))
            }
        }
    }

    #[cold]
    fn refuse(&self, kind: Kind, name: &str, why: &str) -> Verdict {
        let user = self.user.name();
        let peer = self.peer;
        let name = String::from_iter(name.chars().take(NAME_CHARS_SHOWN));
        let remark = format!("User:{user} has no permission to access {kind:?}:{name} from {peer}, {why}");
        Err(self.access.refusal(remark))
    }

    fn verdict(&self, kind: Kind, name: &str, actions: Actions) -> Verdict {
        match self.user.decide(kind, name, actions, self.peer).map(Entry::allows) {
            Some(true) => Ok(()),
            Some(false) => self.refuse(kind, name, "the decision is deny."),
            None => {
                self.refuse(kind, name, &format!("no matched policies. It needs {}.", actions.names().join(" or ")))
            }
        }
    }

    pub(crate) fn cluster(&self, actions: Actions) -> Verdict {
        self.verdict(Kind::Cluster, &self.access.shard.config.borrow().cluster_name, actions)
    }

    /// Checks the right to see the names, settings and statistics of the whole cluster.
    pub(crate) fn inspection(&self) -> Verdict {
        self.cluster(Actions::GET | Actions::LIST)
    }

    /// Refuses with a remark that a super user is required. Super users never get here, because `run` lets them pass.
    pub(crate) fn super_user(&self) -> Verdict {
        self.refuse(Kind::Cluster, &self.access.shard.config.borrow().cluster_name, "this needs a super user.")
    }

    pub(crate) fn group(&self, name: &str, actions: Actions) -> Verdict {
        self.verdict(Kind::Group, name, actions)
    }

    /// Whether a Deny entry covers the group by its name or a prefix of it. A blanket `*` does not count.
    pub(super) fn denies_group_by_name(&self, name: &str, actions: Actions) -> bool {
        let entry = self.user.decide(Kind::Group, name, actions, self.peer);
        entry.is_some_and(|entry| !entry.allows() && !entry.name().is_empty())
    }

    pub(crate) fn topic(&self, name: &str, actions: Actions) -> Verdict {
        self.topic_of(None, name, actions)
    }

    /// Checks `actions` on both the group and a topic that the group consumes.
    pub(crate) fn both(&self, group: &str, topic: &str, actions: Actions) -> Verdict {
        self.group(group, actions)?;
        self.topic_of(Some(group), topic, actions)
    }

    /// Checks `actions` on the topic `name`. `group` is the request's consumer group, if any; it is used to split the
    /// name of a POP retry topic into group and topic.
    fn topic_of(&self, group: Option<&str>, name: &str, actions: Actions) -> Verdict {
        // A group's consumers write to its retry and dead-letter topics, so sending to them needs Sub on the group.
        let of_group = if actions == Actions::PUB { Actions::SUB } else { actions };
        if let Some(owner) = name.strip_prefix(names::RETRY_PREFIX) {
            return self.retry_topic(group, owner, of_group);
        }
        if let Some(owner) = name.strip_prefix(names::DLQ_PREFIX) {
            let entry = self.user.decide(Kind::Topic, name, actions, self.peer);
            if !entry.is_some_and(|entry| entry.name().starts_with(names::DLQ_PREFIX)) {
                return self.group(owner, of_group);
            }
        }
        let name = names::lite_parts(name).map_or(name, |(parent, _)| parent);
        self.verdict(Kind::Topic, name, actions)
    }

    /// Checks `actions` on a retry topic. `owner` is the name without `%RETRY%`: a group, or a group and a topic joined
    /// by `+` or `_`. Underscores are ambiguous, so every plausible split must pass.
    fn retry_topic(&self, named_group: Option<&str>, owner: &str, actions: Actions) -> Verdict {
        let popped = |(group, topic): (&str, &str)| {
            self.group(group, actions)?;
            if topic.starts_with(names::RETRY_PREFIX) { Ok(()) } else { self.topic(topic, actions) }
        };
        if let Some(parts) = owner.split_once('+') {
            return popped(parts);
        }
        let is_group = |name: &str| self.access.shard.groups.borrow().get(name).is_some();
        if is_group(owner) || owner.len() > names::TOPIC_BYTES_MAX {
            return self.group(owner, actions);
        }
        // A retry topic that does not exist is split only at the request's own group. Otherwise the first heartbeat of
        // a new group `a_b` would be checked as group `a` on topic `b`.
        let exists = self.access.shard.topic(&names::retry_topic(owner)).is_some();
        let is_real = |(group, topic): &(&str, &str)| {
            named_group == Some(group) || (exists && is_group(group) && self.access.shard.topic(topic).is_some())
        };
        let mut splits = splits(owner).filter(is_real).peekable();
        if splits.peek().is_none() { self.group(owner, actions) } else { splits.try_for_each(popped) }
    }

    /// Checks Sub on the POP retry topic `%RETRY%<group>_<topic>`, which a pop also reads. Rights on `group` and
    /// `topic` are not enough, because another group's retry topic can have the same name.
    pub(super) fn pop_retries(&self, group: &str, topic: &str) -> Verdict {
        let name = names::pop_retry_topic(group, topic, false);
        if self.access.shard.topic(&name).is_some() { self.topic_of(Some(group), &name, Actions::SUB) } else { Ok(()) }
    }

    /// As [`Judge::topic`], for a request that returns or copies the topic's messages. No pattern covers the audit trail.
    pub(crate) fn messages(&self, group: Option<&str>, topic: &str, actions: Actions) -> Verdict {
        let names_it = |entry: &Entry| entry.name() == names::AUDIT_TOPIC;
        if topic == names::AUDIT_TOPIC && self.user.decide(Kind::Topic, topic, actions, self.peer).is_some_and(names_it)
        {
            self.verdict(Kind::Topic, topic, actions)
        } else if is_internal_topic(topic) {
            self.refuse(Kind::Topic, topic, "only a super user can read the broker's internal topics.")
        } else {
            self.topic_of(group, topic, actions)
        }
    }

    /// Checks `actions` on the topic of a stored record that was looked up by offset. A message that waits in an
    /// internal topic is checked against its real topic.
    pub(crate) fn record(&self, group: Option<&str>, bytes: &[u8], actions: Actions) -> Verdict {
        let Ok(Found::Record(record)) = record::parse(bytes, false) else { return self.super_user() };
        let property = |name| message::property(record.properties, name);
        let real_topic = if is_internal_topic(record.topic) { property(prop::REAL_TOPIC) } else { None };
        let topic = real_topic.unwrap_or(record.topic);
        let mut light_queues = property(prop::INNER_MULTI_DISPATCH).into_iter().flat_map(|names| names.split(','));
        let in_light_queue = light_queues.any(|name| names::is_light_queue(name) && self.topic(name, actions).is_ok());
        if in_light_queue && self.access.shard.config.borrow().light_queues() {
            Ok(())
        } else {
            // The request has not named the topic, so the refusal must not reveal it.
            let why = || format!("it needs {} on the message's topic.", actions.names().join(" or "));
            self.messages(group, topic, actions).or_else(|_| self.refuse(Kind::Topic, "(hidden)", &why()))
        }
    }

    /// Checks Pub on the topic of a send, and on other topics that its properties affect: the light queues in
    /// `INNER_MULTI_DISPATCH`, and the topic of the timer message that `TIMER_DEL_UNIQKEY` cancels.
    pub(crate) fn send(&self, topic: &str, properties: &str) -> Verdict {
        self.topic(topic, Actions::PUB)?;
        // Fast path: few messages have either property. A substring search is several times cheaper than parsing. A
        // search for `M`, which both names contain and the clients' standard properties lack, is cheaper still.
        let has = |name: &str| properties.contains(name);
        if !properties.as_bytes().contains(&b'M') || !(has(prop::INNER_MULTI_DISPATCH) || has(prop::TIMER_DEL_UNIQKEY))
        {
            return Ok(());
        }
        message::properties(properties).try_for_each(|(name, value)| match name {
            prop::INNER_MULTI_DISPATCH => value.split(',').try_for_each(|queue| self.topic(queue, Actions::PUB)),
            // The value is `<topic>+<unique key>`. A bare key can cancel a timer message of any topic, so it needs
            // Update on the cluster.
            prop::TIMER_DEL_UNIQKEY => match value.split_once('+') {
                Some((recalled, _)) => self.topic(recalled, Actions::PUB),
                None => self.cluster(Actions::UPDATE),
            },
            _ => Ok(()),
        })
    }

    pub(super) fn reply_topic(&self) -> String {
        names::reply_topic(&self.access.shard.config.borrow().cluster_name)
    }
}

/// The groups and topics whose POP retry topic would be the retry topic of the group `owner`.
fn splits(owner: &str) -> impl Iterator<Item = (&str, &str)> {
    owner.match_indices('_').map(|(at, _)| (&owner[..at], &owner[at + 1..]))
}

/// Refuses a new group whose retry topic holds another group's POP retries, because rights on the new group would then
/// open them. `_` in the older form of such a name makes it ambiguous.
pub(crate) fn check_new_group(access: &Access, name: &str) -> Verdict {
    let shard = &access.shard;
    let is_group = |name: &str| shard.groups.borrow().get(name).is_some();
    if !access.keeper.authorizes() || is_group(name) || shard.topic(&names::retry_topic(name)).is_none() {
        return Ok(());
    }
    match splits(name).find(|(group, topic)| is_group(group) && shard.topic(topic).is_some()) {
        Some(_) => Err(BrokerError::refused(
            response::NO_PERMISSION,
            format!(
                "%RETRY%{name} has the retries of another group, so a super user must create {name} with updateSubGroup"
            ),
        )),
        None => Ok(()),
    }
}
