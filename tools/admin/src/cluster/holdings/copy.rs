//! Copies rows from one broker group to another. A copy sends only what differs, so it can be repeated.
//!
//! `copyMetadata` calls [`Cluster::copy_holdings`], and a node with `--join` [`Cluster::fill_new_group`]. A row is one
//! user, policy, consumer group or topic (`table.rs`). Rows are copied first, in the order of [`Kind`]; then the
//! NameServers' lists of ordered topics are updated, and last the messages of compaction topics are sent.
use super::compare::{Difference, summary};
use super::sender::{Sender, attribute_text};
use super::table::{Holdings, Kind};
use super::{compacted, order};
use crate::cluster::key_moves::CONSEQUENCE;
use crate::cluster::settings::{Edit, is_on};
use crate::cluster::{Bound, Broker, Cluster, Failure, MASTER_ID, Outcome};
use serde::Serialize;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::request;
use uringmq_proto::headers::offset::UpdateConsumerOffset;
use uringmq_proto::names;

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
                self.sender().send(request::DELETE_TOPIC_IN_BROKER, &[("topic", topic.as_str().into())], None)?;
            }
            target.rows.retain(|key, _| key.topic() != Some(&topic));
            target.topics.remove(&topic);
            self.cluster.warn(format!("--recreate deletes the messages of topic {topic} on {}", self.target.name));
        }
        Ok(())
    }

    /// Sends one row to the target. `before` is what the target had before this copy.
    fn put(&self, difference: &Difference<'_>, before: &Holdings) -> Outcome<()> {
        let key = difference.key;
        match key.kind {
            Kind::Topic => self.put_topic(difference, before.topics.get(&key.name)),
            Kind::Offsets => {
                let (topic, group) = names::split_topic_group(&key.name).unwrap_or_default();
                let config = before.topics.get(topic).unwrap_or(&self.source.topics[topic]);
                (0..config.read_queue_nums).try_for_each(|queue| self.start_at_first(topic, group, queue))
            }
            _ => self.sender().put(difference),
        }
    }

    fn sender(&self) -> Sender<'_> {
        Sender { cluster: self.cluster, address: &self.target.address }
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
        let attributes = attribute_text(difference);
        let apply = &|config: &mut TopicConfig| config.clone_from(&wanted);
        let edit = Edit { name, apply, attributes: Some(&*attributes).filter(|it| !it.is_empty()), merges: false };
        self.cluster.warn_if_edit_moves_keys(std::slice::from_ref(self.target), &edit);
        let (remark, _) = self.cluster.edit_topic(&self.target.address, &edit)?;
        self.sender().pass_on(remark);
        Ok(())
    }

    fn start_at_first(&self, topic: &str, consumer_group: &str, queue_id: i32) -> Outcome<()> {
        let first = self.cluster.queue_offset(self.target, (topic, queue_id), Bound::First)?;
        let header = UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset: first.max(0) };
        self.sender().send(request::UPDATE_CONSUMER_OFFSET, &header.ext(), None)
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
