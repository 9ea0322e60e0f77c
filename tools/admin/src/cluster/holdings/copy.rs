//! Copies rows from one broker group to another. A copy sends only what differs, so it can be repeated.
//!
//! `copyMetadata` calls [`Cluster::copy_holdings`], and a node with `--join` [`Cluster::fill_new_group`]. A row is one
//! user, policy, consumer group or topic (`table.rs`). Rows are copied first, in the order of [`Kind`]; then the
//! NameServers' lists of ordered topics are updated, and last the messages of compaction topics are sent.
use super::compare::{Difference, summary};
use super::table::{Holdings, Kind};
use super::{compacted, order};
use crate::cluster::key_moves::CONSEQUENCE;
use crate::cluster::settings::{Edit, is_on};
use crate::cluster::{Bound, Broker, Cluster, Failure, Fields, MASTER_ID, Outcome};
use serde::Serialize;
use serde_json::{Map, Value, json};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::request;
use uringmq_proto::headers::offset::UpdateConsumerOffset;
use uringmq_proto::names;
use uringmq_security::acl::wire::COPY_FIELD;

/// The flags of `copyMetadata`; `tools/cli/src/copy.rs` describes each.
#[derive(Default)]
pub struct Options<'a> {
    pub topics: &'a [String],
    pub all_topics: bool,
    pub overwrite: bool,
    pub recreate: bool,
    pub with_state: bool,
    pub move_keys: bool,
    pub dry_run: bool,
}

impl Options<'_> {
    fn has_topic(&self, name: &str) -> bool {
        self.all_topics || self.topics.iter().any(|topic| topic == name)
    }
}

/// One row of the result.
#[derive(Serialize)]
pub struct Step {
    difference: String,
    result: &'static str,
    /// What a difference needs that this copy has left as it is.
    pub needs: Option<String>,
}

struct Copier<'a> {
    cluster: &'a Cluster,
    source: &'a Holdings,
    target: &'a Broker,
    options: &'a Options<'a>,
    steps: Vec<Step>,
}

impl Cluster {
    /// Creates on the master of the new broker group `name` the users, policies and consumer groups of the registered
    /// groups, and returns their number. It changes nothing that exists. That master need not be registered.
    ///
    /// # Errors
    /// Fails if there is no other group, or one cannot be read. The call can be repeated.
    pub fn fill_new_group(&self, name: &str, master: &str) -> Outcome<usize> {
        let cluster = self.broker_config(master)?.remove("brokerClusterName").unwrap_or_default();
        let target = Broker { cluster, name: name.to_owned(), id: MASTER_ID, address: master.to_owned() };
        let sources = self.other_groups(&target)?;
        if sources.is_empty() {
            return Err(format!("cluster {} has no other broker group", target.cluster).into());
        }
        for side in sources.iter().chain([&Holdings::read(self, &target)?]) {
            if let Some(unread) = &side.unread
                && is_on(&side.config, "authenticationEnabled")
            {
                return Err(format!("not read from {}: {unread}", side.broker.name).into());
            }
        }
        let mut copied = 0;
        for source in &sources {
            let steps = self.copy_holdings(source, &target, &Options::default())?;
            copied += steps.iter().filter(|step| step.needs.is_none()).count();
        }
        Ok(copied)
    }

    /// Reads the other groups of a broker's cluster. Fails if one is missing or has no master.
    pub(super) fn other_groups(&self, own: &Broker) -> Outcome<Vec<Holdings>> {
        let mut missing = self.missing_brokers().into_iter();
        if let Some(gone) = missing.find(|it| it.is_group_gone && it.cluster == own.cluster && it.name != own.name) {
            return Err(format!("broker group {} is missing", gone.name).into());
        }
        let read = |leader: &Broker| match leader.id {
            MASTER_ID => Holdings::read_with_offsets(self, leader),
            _ => Err(format!("broker group {} has no master", leader.name).into()),
        };
        self.leaders()?.iter().filter(|it| it.cluster == own.cluster && it.name != own.name).map(read).collect()
    }

    pub fn copy_holdings(&self, source: &Holdings, target: &Broker, options: &Options<'_>) -> Outcome<Vec<Step>> {
        if let Some(topic) = options.topics.iter().find(|topic| !source.has_topic(topic)) {
            return Err(format!("{} has no topic {topic} that can be copied", source.broker.name).into());
        }
        let mut copier = Copier { cluster: self, source, target, options, steps: Vec::new() };
        copier.copy_rows()?;
        let filled = Holdings::read(self, target)?;
        copier.update_order(&filled)?;
        if options.with_state {
            copier.copy_state(&filled)?;
        }
        Ok(copier.steps)
    }
}

impl Difference<'_> {
    /// The command that settles this difference on `target`, if no copy can.
    pub(super) fn manual_remedy(&self, target: &Broker) -> Option<String> {
        let Broker { address, .. } = target;
        let name = &self.key.name;
        match self.key.kind {
            Kind::Setting => Some(format!(
                "uringmq admin updateBrokerConfig -b {address} -k {name} -v {} (with a restart, if it says so)",
                self.row["value"]
            )),
            Kind::User if self.other.is_none() && self.row["password"].is_null() => {
                Some(format!("uringmq admin createUser -b {address} -u {name} (its password cannot be read)"))
            }
            _ => None,
        }
    }
}

impl Copier<'_> {
    fn record(&mut self, difference: String, needs: Option<String>) {
        let done = if self.options.dry_run { "to copy" } else { "copied" };
        self.steps.push(Step { difference, result: if needs.is_some() { "left" } else { done }, needs });
    }

    fn copy_rows(&mut self) -> Outcome<()> {
        let source = self.source;
        let mut before = Holdings::read_with_offsets(self.cluster, self.target)?;
        self.check_key_moves(&before)?;
        if self.options.recreate {
            self.delete_unchangeable(&mut before)?;
        }
        for side in [source, &before] {
            if let Some(unread) = &side.unread {
                let needs = "a super user, or a copy of the files of ACL 1.0".to_owned();
                self.record(format!("not read from {}: {unread}", side.broker.name), Some(needs));
            }
        }
        let mut absent_users = Vec::new();
        for difference in source.differences(&before) {
            let key = difference.key;
            if key.topic().is_some_and(|topic| !self.options.has_topic(topic)) {
                continue;
            }
            let needs = match difference.manual_remedy(self.target) {
                // A shorter retention would delete messages, so settings are the operator's decision.
                Some(remedy) if key.kind == Kind::Setting => {
                    self.cluster.warn(format!("{difference}, and is not copied; see {remedy}"));
                    continue;
                }
                // The only other manual remedy is for a user whose password cannot be read.
                Some(remedy) => {
                    absent_users.push(&key.name);
                    Some(remedy)
                }
                None if key.kind == Kind::Policy && absent_users.contains(&&key.name) => Some("its user".to_owned()),
                None if difference.needs_recreation() => {
                    Some("--recreate, which deletes its messages there".to_owned())
                }
                None if difference.overwrites() && !self.options.overwrite => Some("--overwrite".to_owned()),
                None => None,
            };
            if needs.is_none() && !self.options.dry_run {
                let stopped = |it: Failure| Failure { text: format!("the copy stopped at {key}: {}", it.text), ..it };
                self.put(&difference, &before).map_err(stopped)?;
            }
            self.record(difference.to_string(), needs);
        }
        Ok(())
    }

    /// Refuses before anything is copied, because the order is lost by the time that a warning is read.
    fn check_key_moves(&self, target: &Holdings) -> Outcome<()> {
        let topics = Vec::from_iter(self.source.moved_by_copy(target).filter(|topic| self.options.has_topic(topic)));
        if topics.is_empty() || self.options.move_keys {
            return Ok(());
        }
        let why = format!("this moves message groups of {}, so it needs --moveKeys; {CONSEQUENCE}", summary(&topics));
        if !self.options.dry_run {
            return Err(why.into());
        }
        self.cluster.warn(why);
        Ok(())
    }

    /// Deletes the chosen topics that differ in an attribute that only their creation can set. They also leave
    /// `target`, so that the copy then finds them missing.
    fn delete_unchangeable(&mut self, target: &mut Holdings) -> Outcome<()> {
        let unchangeable = self.source.differences(target).filter(Difference::needs_recreation);
        let mut topics = Vec::from_iter(unchangeable.map(|difference| difference.key.name.clone()));
        topics.retain(|topic| self.options.has_topic(topic));
        for topic in topics {
            if !self.options.dry_run {
                self.send(request::DELETE_TOPIC_IN_BROKER, &[("topic", topic.as_str().into())], None)?;
            }
            target.rows.retain(|key, _| key.topic() != Some(&topic));
            target.topics.remove(&topic);
            self.cluster.warn(format!("--recreate deletes the messages of topic {topic} on {}", self.target.name));
        }
        Ok(())
    }

    fn send(&self, code: i32, ext: &Fields<'_>, body: Option<&Value>) -> Outcome<()> {
        let body = body.map(Value::to_string).unwrap_or_default();
        self.cluster.ok(&self.target.address, code, ext, body.as_bytes()).map(drop)
    }

    /// Sends one row to the target. `before` is what the target had before this copy.
    fn put(&self, difference: &Difference<'_>, before: &Holdings) -> Outcome<()> {
        let Difference { key, row, other, .. } = *difference;
        let (topic, group) = names::split_topic_group(&key.name).unwrap_or_default();
        match key.kind {
            Kind::User => {
                let code = if other.is_some() { request::AUTH_UPDATE_USER } else { request::AUTH_CREATE_USER };
                self.send(code, &[("username", key.name.as_str().into())], Some(row))
            }
            Kind::Policy => self.put_policy(difference),
            Kind::Group => {
                let mut config = row.clone();
                config["attributes"] = Value::from_iter(attribute_changes(difference));
                self.send(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], Some(&config))
            }
            Kind::Ban => {
                let ext = [("group", group.into()), ("topic", topic.into()), ("readable", false.into())];
                self.send(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &ext, None)
            }
            Kind::Topic => self.put_topic(difference, before.topics.get(&key.name)),
            Kind::Offsets => {
                let config = before.topics.get(topic).unwrap_or(&self.source.topics[topic]);
                (0..config.read_queue_nums).try_for_each(|queue| self.start_at_first(topic, group, queue))
            }
            Kind::RequestMode => self.send(request::SET_MESSAGE_REQUEST_MODE, &[], Some(row)),
            Kind::Setting => unreachable!("settings are not copied"),
        }
    }

    /// Adds all entries in one request before it deletes the others, so the user never lacks a right that it keeps.
    fn put_policy(&self, difference: &Difference<'_>) -> Outcome<()> {
        let subject = format!("User:{}", difference.key.name);
        let policies = Vec::from_iter(difference.row.as_object().into_iter().flat_map(Map::values));
        let code = if difference.other.is_some() { request::AUTH_UPDATE_ACL } else { request::AUTH_CREATE_ACL };
        let acl = json!({"subject": subject, "policies": policies});
        self.send(code, &[("subject", subject.as_str().into()), (COPY_FIELD, true.into())], Some(&acl))?;
        let surplus = difference.fields.iter().filter(|name| difference.row[name].is_null());
        surplus.filter_map(|name| name.split_once(' ')).try_for_each(|(kind, resource)| {
            let ext =
                [("subject", subject.as_str().into()), ("policyType", kind.into()), ("resource", resource.into())];
            self.send(request::AUTH_DELETE_ACL, &ext, None)
        })
    }

    fn put_topic(&self, difference: &Difference<'_>, old: Option<&TopicConfig>) -> Outcome<()> {
        let name = &difference.key.name;
        let mut wanted = self.source.topics[name].clone();
        if let Some(old) = old {
            wanted.perm |= old.perm;
            if !difference.fields.contains("readQueueNums") {
                wanted.read_queue_nums = old.read_queue_nums;
            }
            if !difference.fields.contains("writeQueueNums") {
                wanted.write_queue_nums = old.write_queue_nums;
            }
        }
        let as_text = |(name, value): (String, &str)| if value.is_empty() { name } else { format!("{name}={value}") };
        let attributes = Vec::from_iter(attribute_changes(difference).into_iter().map(as_text)).join(",");
        let apply = &|config: &mut TopicConfig| config.clone_from(&wanted);
        let edit = Edit { name, apply, attributes: Some(&*attributes).filter(|it| !it.is_empty()), merges: false };
        self.cluster.warn_if_edit_moves_keys(std::slice::from_ref(self.target), &edit);
        let (remark, _) = self.cluster.edit_topic(&self.target.address, &edit)?;
        // Apache's broker leaves this default remark in a successful response.
        if let Some(warning) = remark.filter(|remark| remark != "not set any response code") {
            self.cluster.warn(warning);
        }
        Ok(())
    }

    fn start_at_first(&self, topic: &str, consumer_group: &str, queue_id: i32) -> Outcome<()> {
        let first = self.cluster.queue_offset(self.target, (topic, queue_id), Bound::First)?;
        let header = UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset: first.max(0) };
        self.send(request::UPDATE_CONSUMER_OFFSET, &header.ext(), None)
    }

    /// Adds the target to the lists of the chosen ordered topics, and removes a draining source.
    fn update_order(&mut self, target: &Holdings) -> Outcome<()> {
        for (topic, before) in order::lists(self.cluster)? {
            if !self.options.has_topic(&topic) {
                continue;
            }
            let Some(config) = self.source.topics.get(&topic) else { continue };
            let mut list = before.clone();
            list.entry(self.target.name.clone())
                .or_insert(target.topics.get(&topic).unwrap_or(config).write_queue_nums);
            if self.source.is_draining {
                list.remove(&self.source.broker.name);
            }
            if list != before {
                if !self.options.dry_run {
                    self.cluster.publish_order(&topic, &list)?;
                }
                self.record(format!("the NameServers' list of the queues of topic {topic} is outdated"), None);
            }
        }
        Ok(())
    }

    /// Sends the newest message of each key of the chosen compaction topics, unless a group that stays has a newer one.
    fn copy_state(&mut self, target: &Holdings) -> Outcome<()> {
        let Copier { cluster, source, options, .. } = *self;
        let mut bystanders = cluster.other_groups(&source.broker)?;
        bystanders.retain(|group| group.broker.name != target.broker.name);
        let others = Vec::from_iter(bystanders.iter().filter(|group| !group.is_draining).chain([target]));
        for topic in source.topics.keys().filter(|topic| options.has_topic(topic) && source.has_compacted_topic(topic))
        {
            // A copy is stored later than its original, so it would hide a newer value on another draining group.
            let rivals = bystanders.iter().filter(|group| group.is_draining);
            let sources = Vec::from_iter(rivals.chain([source]));
            let keys = if options.dry_run {
                compacted::count_owed(cluster, topic, source, &others)?
            } else if target.has_compacted_topic(topic) {
                compacted::copy(cluster, topic, &sources, target, &others)?
            } else {
                continue;
            };
            if keys > 0 {
                self.record(format!("keys of topic {topic} are missing or older: {keys}"), None);
            }
        }
        Ok(())
    }
}

/// The attributes to set, as `+NAME`, and those to remove, as `-NAME`.
fn attribute_changes<'a>(difference: &Difference<'a>) -> Vec<(String, &'a str)> {
    let wanted = &difference.row["attributes"];
    let old = difference.other.map_or(&Value::Null, |other| &other["attributes"]);
    let names = |attributes: &'a Value| attributes.as_object().into_iter().flat_map(Map::keys);
    let all = names(wanted).chain(names(old).filter(|name| wanted[name].is_null()));
    let change = |name: &String| match wanted[name].as_str() {
        Some(value) => (format!("+{name}"), value),
        None => (format!("-{name}"), ""),
    };
    all.filter(|name| difference.other.is_none() || difference.fields.contains(name.as_str())).map(change).collect()
}
