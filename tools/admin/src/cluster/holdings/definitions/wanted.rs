//! Turns a file into the holdings that each site must have, and finds all that is wrong with it.
use super::file::{Definitions, Group, Placed, Settings, Topic, User, in_effect};
use super::sites::{Site, Sites};
use super::yaml::{Named, Variants};
use crate::cluster::holdings::table::{Holdings, Kind, policy_row};
use crate::cluster::settings::is_on;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use uringmq_broker_rules::config::GROUP_KEYS;
use uringmq_broker_rules::metadata::attributes::{self, MIXED};
use uringmq_broker_rules::metadata::topics::queues_of;
use uringmq_config::settings::key::{AUTO, Keeps};
use uringmq_monitor::report::is_system_topic;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::pop::{MessageRequestMode, SetMessageRequestMode};
use uringmq_proto::names;

type Checked = Result<(), String>;

pub(super) struct Wanted {
    /// One for each site, in their order.
    pub holdings: Vec<Holdings>,
    /// Why the file cannot be applied.
    pub faults: BTreeSet<String>,
    /// The new users whose password cannot be read. A dry run does not need them.
    pub missing_passwords: BTreeSet<String>,
    pub warnings: BTreeSet<String>,
    /// The policy entries that `holdings` have only because nothing is pruned.
    pub kept: BTreeSet<String>,
}

/// Builds the holdings of one site.
struct Builder<'a> {
    file: &'a Definitions,
    sites: &'a Sites,
    site: &'a Site,
    prunes: bool,
    holdings: Holdings,
    wanted: &'a mut Wanted,
}

impl Wanted {
    pub(super) fn of(file: &Definitions, sites: &Sites, prunes: bool) -> Self {
        let [faults, missing_passwords, warnings, kept] = Default::default();
        let mut wanted = Wanted { holdings: Vec::new(), faults, missing_passwords, warnings, kept };
        for site in &sites.all {
            let broker = site.holdings.broker.clone();
            let holdings = Holdings { broker, is_exact: true, lists_users: true, ..Holdings::default() };
            let holdings = Builder { file, sites, site, prunes, holdings, wanted: &mut wanted }.build();
            wanted.holdings.push(holdings);
        }
        wanted
    }
}

impl<'a> Builder<'a> {
    fn build(mut self) -> Holdings {
        let sections = &self.file.sections;
        if let Some(settings) = &sections.settings {
            let added = self.variant(settings).and_then(|own| own.map_or(Ok(()), |own| self.add_settings(own)));
            self.wanted.faults.extend(added.err().map(|why| format!("settings: {why}")));
        }
        if self.site.is_master() {
            self.add_all("topic", sections.topics.as_ref(), Self::add_topic);
            self.add_all("group", sections.groups.as_ref(), Self::add_group);
            let fault = self.check_counts().err();
            self.wanted.faults.extend(fault);
        }
        match (&sections.users, self.site.unread_users()) {
            (Some(users), Some(why)) if self.prunes || !users.0.is_empty() => {
                let name = self.site.name();
                self.wanted.faults.insert(format!("the file has users, but this was not read from {name}: {why}"));
            }
            (users, _) => self.add_all("user", users.as_ref(), Self::add_user),
        }
        self.holdings
    }

    fn add_all<T: Placed>(
        &mut self,
        noun: &str,
        section: Option<&'a Named<Variants<T>>>,
        add: fn(&mut Self, &str, &T) -> Checked,
    ) {
        for (name, variants) in section.into_iter().flat_map(|section| &section.0) {
            let added = self.variant(variants).and_then(|own| own.map_or(Ok(()), |own| add(self, name, own)));
            self.wanted.faults.extend(added.err().map(|why| format!("{noun} {name}: {why}")));
        }
    }

    /// The variant for this site's broker group.
    fn variant<T: Placed>(&self, Variants(variants): &'a Variants<T>) -> Result<Option<&'a T>, String> {
        let mut named = BTreeSet::new();
        for brokers in variants.iter().filter_map(T::brokers) {
            if brokers.0.is_empty() {
                return Err("brokers is empty; leave it out for all broker groups".to_owned());
            }
            for name in &brokers.0 {
                if self.sites.masters().all(|site| site.name() != name) {
                    let known = Vec::from_iter(self.sites.masters().map(Site::name)).join(", ");
                    return Err(format!("the cluster has no broker group {name}, only {known}"));
                }
                if !named.insert(name) {
                    return Err(format!("brokers names {name} twice"));
                }
            }
        }
        let mut others = variants.iter().filter(|variant| variant.brokers().is_none());
        let fallback = others.next();
        if others.next().is_some() {
            return Err(
                "each dash starts a definition for other broker groups, so only one may lack brokers".to_owned()
            );
        }
        let names_site =
            |variant: &&T| variant.brokers().is_some_and(|it| it.0.iter().any(|name| name == self.site.name()));
        Ok(variants.iter().find(names_site).or(fallback))
    }

    fn add_settings(&mut self, settings: &Settings) -> Checked {
        let site = self.site;
        for (key, value) in &settings.values {
            if site.setting(key).is_none() || (site.is_apache && value == AUTO) {
                return Err(format!("{} does not know {key}={value}", site.address()));
            }
            if site.is_node
                && GROUP_KEYS[key.as_str()] == Keeps::Quorum
                && let Some(nodes) = site.number("totalReplicas")
                && value.parse().is_ok_and(|quorum: u32| quorum > nodes)
            {
                return Err(format!("{key} exceeds the {nodes} nodes of {}", site.name()));
            }
            self.holdings.add(Kind::Setting, key, json!({"value": value}));
        }
        Ok(())
    }

    fn add_topic(&mut self, name: &str, topic: &Topic) -> Checked {
        let present = &self.site.holdings;
        let is_system = self.sites.masters().any(|site| is_system_topic(name, &present.broker.cluster, site.name()));
        if names::is_retry_or_dlq(name) || is_system || names::is_light_queue(name) {
            return Err("the brokers manage this topic themselves".to_owned());
        }
        if self.sites.masters().any(|site| site.holdings.static_topics.contains_key(name)) {
            return Err("it is a static topic, which only mqadmin changes".to_owned());
        }
        let mut config = topic.config(name)?;
        let can_forward = is_on(&present.config, "enableControllerMode") && is_on(&present.config, "forwardToMaster");
        let is_static = false;
        attributes::check_aliases(&config, is_static, can_forward).map_err(|error| error.to_string())?;
        let refuses_mixed = present.config.get("enableMixedMessageType").is_some_and(|value| value == "false");
        let old = present.topics.get(name);
        let is_mixed =
            |attributes: &attributes::Attributes| attributes.get("message.type").is_some_and(|it| it == MIXED);
        if refuses_mixed && is_mixed(&config.attributes) && !old.is_some_and(|old| is_mixed(&old.attributes)) {
            return Err("message.type MIXED needs the key enableMixedMessageType=true".to_owned());
        }
        match (old, self.site.number("maxTopicLength")) {
            (Some(old), _) => config.topic_filter_type = old.topic_filter_type,
            (None, Some(most)) if name.len() > most as usize => {
                return Err(format!("its name has more than {most} bytes (maxTopicLength)"));
            }
            (None, _) => {}
        }
        self.holdings.add_topic(config);
        Ok(())
    }

    /// The brokers' own topics and groups count too, so a file just below a limit is refused only by the broker.
    fn check_counts(&self) -> Checked {
        let (wanted, present) = (&self.holdings, &self.site.holdings);
        let count_of = |kind| {
            let new = wanted.rows_of(kind).filter(|(name, _)| present.row(kind, name).is_none()).count();
            (present.rows_of(kind).count() as u64, new as u64)
        };
        let more_queues = wanted
            .topics
            .iter()
            .map(|(name, config)| queues_of(config).saturating_sub(present.topics.get(name).map_or(0, queues_of)));
        let queues = (present.topics.values().map(queues_of).sum(), more_queues.sum());
        let counts =
            [("maxTopics", count_of(Kind::Topic)), ("maxGroups", count_of(Kind::Group)), ("maxQueues", queues)];
        for (key, (count, more)) in counts {
            if let Some(most) = self.site.number(key)
                && more > 0
                && count + more > u64::from(most)
            {
                return Err(format!("{} would need {key} above {}, but has {most}", self.site.name(), count + more));
            }
        }
        Ok(())
    }

    fn add_group(&mut self, name: &str, group: &Group) -> Checked {
        if names::is_system_group(name) || names::is_light_queue(name) {
            return Err("the brokers manage this group themselves".to_owned());
        }
        let mut config = group.config(name)?;
        config.ignores_order &= !self.site.is_apache;
        if let Some(row) = self.site.holdings.row(Kind::Group, name) {
            // What a file cannot express stays as it is.
            let old: SubscriptionGroupConfig = serde_json::from_value(row.clone()).expect("the row of a group");
            config.created_ms = old.created_ms;
            config.subscription_data_set = old.subscription_data_set;
            if in_effect(&old.group_retry_policy) == config.group_retry_policy {
                config.group_retry_policy = old.group_retry_policy;
            }
        }
        self.holdings.add(Kind::Group, name, json!(config));
        for topic in &group.forbidden_topics.0 {
            if !names::is_light_queue(topic) {
                names::check_topic(topic).map_err(|error| format!("forbiddenTopics: {error}"))?;
            }
            self.holdings.add(Kind::Ban, &format!("{topic}@{name}"), json!({}));
        }
        for (topic, pop) in &group.pop_topics.0 {
            let topics = self.file.sections.topics.as_ref();
            let keeps_others = !self.prunes || topics.is_none();
            let stays_on = |site: &Site| keeps_others && site.holdings.has_topic(topic);
            if self.holdings.has_topic(topic) || stays_on(self.site) {
                let mode = SetMessageRequestMode {
                    consumer_group: name.to_owned(),
                    mode: MessageRequestMode::Pop,
                    pop_share_queue_num: pop.pop_share_queue_num.0.unwrap_or_default(),
                    topic: topic.clone(),
                };
                self.holdings.add(Kind::RequestMode, &format!("{topic}@{name}"), json!(mode));
            } else if !topics.is_some_and(|it| it.0.contains_key(topic)) && !self.sites.masters().any(stays_on) {
                return Err(format!("popTopics: topic {topic} is not defined"));
            }
        }
        Ok(())
    }

    fn add_user(&mut self, name: &str, user: &User) -> Checked {
        let present = &self.site.holdings;
        if self.sites.is_own_user(name) {
            return Err("the servers' configuration defines this user; remove it from the file".to_owned());
        }
        if !present.lists_users {
            return Err(format!("{} keeps no users while its authentication is off", self.site.address()));
        }
        let preview = user.preview(name, &present.broker.cluster)?;
        self.wanted.warnings.extend(preview.warnings.iter().map(|warning| format!("user {name}: {warning}")));
        let mut row = json!(preview.user);
        match (present.row(Kind::User, name), user.password(name, &self.file.directory)) {
            (None, Ok(password)) => row["password"] = password.into(),
            (None, Err(why)) => {
                self.wanted.missing_passwords.insert(format!("the new user {name} needs a password, but {why}"));
            }
            (Some(old), Ok(password)) if old["password"].as_str().is_some_and(|old| old != password) => {
                let warning = format!("user {name} keeps a password other than the named one; updateUser changes it");
                self.wanted.warnings.insert(warning);
            }
            (Some(_), _) => {}
        }
        self.holdings.add(Kind::User, name, row);
        let mut policy = policy_row(preview.acl);
        if policy == json!({}) {
            return Ok(());
        }
        // Only pruning removes the entries for other resources.
        if !self.prunes
            && let Some(Value::Object(old)) = present.row(Kind::Policy, name)
        {
            for (resource, entries) in old {
                if policy[resource].is_null() {
                    policy[resource] = entries.clone();
                    self.wanted.kept.insert(format!("rights of {name} on {}", resource.trim_start_matches("Custom ")));
                }
            }
        }
        self.holdings.add(Kind::Policy, name, policy);
        Ok(())
    }
}
