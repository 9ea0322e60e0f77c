//! Carries out a plan, in an order after each step of which a new plan finds the rest.
//!
//! What clients need comes before the topics that attract them. Settings follow the topics, so that a topic has its own
//! retention before the group's becomes shorter. Deletions come last.
use super::plan::{Plan, Target};
use crate::cluster::deletion::{TIER_TIMEOUT, topics_of_group};
use crate::cluster::holdings::compare::Difference;
use crate::cluster::holdings::sender::{Sender, as_request, attribute_text};
use crate::cluster::holdings::table::{Key, Kind};
use crate::cluster::{Failure, Outcome, none_if_code};
use serde_json::json;
use std::collections::BTreeSet;
use uringmq_config::properties;
use uringmq_proto::body::pop::{MessageRequestMode, SetMessageRequestMode};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::names;

/// The most topics or groups in one request. With the largest settings that a broker takes, they still fit a frame.
const PUT_BATCH: usize = 200;
/// A broker deletes the names of a list one by one.
const DELETE_BATCH: usize = 50;

fn at(what: impl std::fmt::Display) -> impl FnOnce(Failure) -> Failure {
    move |failure| Failure { text: format!("at {what}: {}", failure.text), ..failure }
}

impl Plan<'_> {
    /// Stops at the first failure.
    pub fn execute(&self) -> Outcome<()> {
        // Brokers set a topic's flag `order` again for as long as it has a list.
        for (topic, _) in self.lists.iter().filter(|(_, list)| list.is_empty()) {
            self.cluster.withdraw_order(topic).map_err(at(format!("the list of topic {topic}")))?;
        }
        for kind in [Kind::User, Kind::Policy, Kind::Group, Kind::Ban, Kind::Topic] {
            self.put_all(kind)?;
        }
        for (topic, list) in self.lists.iter().filter(|(_, list)| !list.is_empty()) {
            self.cluster.publish_order(topic, list).map_err(at(format!("the list of topic {topic}")))?;
        }
        self.put_all(Kind::RequestMode)?;
        self.put_all(Kind::Setting)?;
        self.delete_groups_and_topics()?;
        for target in &self.targets {
            target.surplus.iter().try_for_each(|key| self.delete_row(target, key).map_err(at(key)))?;
        }
        Ok(())
    }

    fn sender<'a>(&'a self, target: &'a Target<'_>) -> Sender<'a> {
        Sender { cluster: self.cluster, address: target.site.address() }
    }

    fn put_all(&self, kind: Kind) -> Outcome<()> {
        for target in &self.targets {
            let rows = Vec::from_iter(target.differences().filter(|difference| difference.key.kind == kind));
            for batch in
                rows.chunks(if matches!(kind, Kind::Topic | Kind::Group | Kind::Setting) { PUT_BATCH } else { 1 })
            {
                let sent = match kind {
                    Kind::Topic | Kind::Group => self.put_list(target, batch),
                    Kind::Setting => self.put_settings(target, batch),
                    _ => self.sender(target).put(&batch[0]),
                };
                let more = if batch.len() > 1 { format!(" and the next {}", batch.len() - 1) } else { String::new() };
                sent.map_err(at(format!("{}{more}", batch[0].key)))?;
            }
        }
        Ok(())
    }

    /// Sends topics or groups in one request, or one by one to a broker that lacks that request.
    fn put_list(&self, target: &Target<'_>, batch: &[Difference<'_>]) -> Outcome<()> {
        let sender = self.sender(target);
        let rows = Vec::from_iter(batch.iter().map(as_request));
        let (code, body) = match batch[0].key.kind {
            Kind::Topic => (request::UPDATE_AND_CREATE_TOPIC_LIST, json!({"topicConfigList": rows})),
            _ => (request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, json!({"groupConfigList": rows})),
        };
        if let Some(remark) = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, sender.ask(code, &[], Some(&body)))? {
            sender.pass_on(remark);
            return Ok(());
        }
        batch.iter().try_for_each(|difference| match difference.key.kind {
            Kind::Topic => {
                let attributes = attribute_text(difference);
                let config = &target.wanted.topics[&difference.key.name];
                let header = CreateTopic { attributes: Some(&attributes), ..CreateTopic::of(config) };
                sender.send(request::UPDATE_AND_CREATE_TOPIC, &header.ext(), None)
            }
            _ => sender.put(difference),
        })
    }

    /// One request has all keys, because a broker checks them against each other.
    fn put_settings(&self, target: &Target<'_>, batch: &[Difference<'_>]) -> Outcome<()> {
        let pair = |it: &Difference<'_>| (it.key.name.clone(), it.row["value"].as_str().unwrap_or_default().to_owned());
        let body = properties::write(&mut batch.iter().map(pair).collect());
        let answer = self.cluster.ok(target.site.address(), request::UPDATE_BROKER_CONFIG, &[], body.as_bytes())?;
        self.sender(target).pass_on(answer.remark);
        Ok(())
    }

    /// A group goes after its retries and dead letters, which no later plan would find without it.
    fn delete_groups_and_topics(&self) -> Outcome<()> {
        let of_kind = |target: &Target<'_>, kind| {
            Vec::from_iter(target.surplus.iter().filter(|key| key.kind == kind).map(|key| key.name.clone()))
        };
        let topics_of = |key: &Key| match key.kind {
            Kind::Topic => vec![key.name.clone()],
            Kind::Group => topics_of_group(&key.name).to_vec(),
            _ => Vec::new(),
        };
        let surplus = self.targets.iter().flat_map(|target| &target.surplus);
        let unrouted =
            BTreeSet::from_iter(surplus.filter(|key| !self.stays_somewhere(key)).flat_map(|key| topics_of(key)));
        let cluster_name = &self.targets[0].site.holdings.broker.cluster;
        let delete_routes = || {
            let delete =
                |topic| self.cluster.delete_routes(cluster_name, topic).map_err(at(format!("the route of {topic}")));
            unrouted.iter().map(String::as_str).try_for_each(delete)
        };
        // Apache's broker does not withdraw a route, and no later plan would find one without its topic.
        if self.targets.iter().any(|target| target.site.is_apache) {
            delete_routes()?;
        }
        for target in &self.targets {
            let topics = Vec::from_iter(target.surplus.iter().flat_map(|key| topics_of(key)));
            self.delete_list(target, Kind::Topic, &topics)?;
        }
        // A registration may have restored a route until now.
        delete_routes()?;
        self.targets.iter().try_for_each(|target| self.delete_list(target, Kind::Group, &of_kind(target, Kind::Group)))
    }

    /// Deletes topics or groups in batches, or one by one on a broker that lacks those requests.
    fn delete_list(&self, target: &Target<'_>, kind: Kind, all: &[String]) -> Outcome<()> {
        let (sender, broker) = (self.sender(target), std::slice::from_ref(&target.site.holdings.broker));
        // Apache's broker creates a deleted group again at once, unless its offsets go too.
        let with_offsets = target.site.is_apache;
        for batch in all.chunks(DELETE_BATCH) {
            let (code, body) = match kind {
                Kind::Topic => (request::DELETE_TOPIC_IN_BROKER_LIST, json!({"topicList": batch})),
                _ => (
                    request::DELETE_SUBSCRIPTION_GROUP_LIST,
                    json!({"groupNameList": batch, "cleanOffset": with_offsets}),
                ),
            };
            let timeout = TIER_TIMEOUT.max(self.cluster.timeout.get());
            let sent = self.cluster.with_timeout(sender.address, timeout, || sender.send(code, &[], Some(&body)));
            let sent = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, sent);
            if sent.map_err(at(Key::new(kind, &batch[0])))?.is_some() {
                continue;
            }
            for name in batch {
                let deleted = match kind {
                    Kind::Topic => self.cluster.delete_topic(broker, name),
                    _ => self.cluster.delete_group(broker, name, with_offsets),
                };
                deleted.map_err(at(Key::new(kind, name)))?;
            }
        }
        Ok(())
    }

    fn delete_row(&self, target: &Target<'_>, key: &Key) -> Outcome<()> {
        let sender = self.sender(target);
        let delete_policy =
            || sender.send(request::AUTH_DELETE_ACL, &[("subject", format!("User:{}", key.name).into())], None);
        match key.kind {
            Kind::Policy => delete_policy(),
            Kind::User => {
                // Apache's broker would keep the policy for the next user of that name.
                if target.site.is_apache && target.site.holdings.row(Kind::Policy, &key.name).is_some() {
                    delete_policy()?;
                }
                sender.send(request::AUTH_DELETE_USER, &[("username", key.name.as_str().into())], None)
            }
            Kind::Ban => sender.set_readable(&key.name, true),
            Kind::RequestMode => {
                let (topic, group) = names::split_topic_group(&key.name).unwrap_or_default();
                let mode = SetMessageRequestMode {
                    consumer_group: group.to_owned(),
                    mode: MessageRequestMode::Pull,
                    pop_share_queue_num: 0,
                    topic: topic.to_owned(),
                };
                sender.send(request::SET_MESSAGE_REQUEST_MODE, &[], Some(&json!(mode)))
            }
            Kind::Topic | Kind::Group | Kind::Offsets | Kind::Setting => Ok(()),
        }
    }
}
