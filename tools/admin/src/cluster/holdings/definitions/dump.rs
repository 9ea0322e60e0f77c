//! Writes what the masters have defined as a file, without the defaults.
use super::file::{HEAD, in_effect};
use super::sites::{Site, Sites};
use super::yaml::END;
use crate::cluster::Cluster;
use crate::cluster::holdings::compare::{TOPIC_DEFAULTS, summary};
use crate::cluster::holdings::table::Kind;
use crate::cluster::settings::new_topic;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_proto::body::group::{GroupRetryPolicy, SubscriptionGroupConfig};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::names;
use uringmq_security::acl::Preview;
use uringmq_security::acl::wire::{AclInfo, UserInfo};

type Entry = Map<String, Value>;
/// The entries of one section on one broker group, by name.
type Entries = BTreeMap<String, Entry>;

/// The defaults in which Apache's broker, and a node, differ from UringMQ's broker.
const APACHE_DEFAULTS: [(&str, &str); 3] =
    [("fileReservedTime", "72"), ("cleanFileForciblyEnable", "true"), ("allAckInSyncStateSet", "false")];
const NODE_DEFAULTS: [(&str, &str); 2] = [("inSyncReplicas", "2"), ("minInSyncReplicas", "2")];

/// The fields of a group that a file has under their own names.
const GROUP_FIELDS: [&str; 10] = [
    "consumeEnable",
    "consumeBroadcastEnable",
    "consumeFromMinEnable",
    "consumeTimeoutMinute",
    "retryMaxTimes",
    "retryQueueNums",
    "brokerId",
    "whichBrokerWhenConsumeSlowly",
    "notifyConsumerIdsChangedEnable",
    "groupSysFlag",
];

/// Returns the definitions as JSON and as the text of a file. What is left out becomes a warning.
pub fn dump(cluster: &Cluster, sites: &Sites) -> (Value, String) {
    let static_topics = BTreeSet::from_iter(sites.masters().flat_map(|site| site.holdings.static_topics.keys()));
    if !static_topics.is_empty() {
        cluster.warn(format!("static topics are left out: {}", summary(&Vec::from_iter(static_topics))));
    }
    let mut sections = Entry::new();
    let by_group = Vec::from_iter(sites.masters().map(|site| (site.name(), settings(site))));
    if by_group.iter().any(|(_, entry)| !entry.is_empty()) {
        sections.insert("settings".to_owned(), variants(by_group, sites));
    }
    sections.insert("topics".to_owned(), section(sites, topics));
    sections.insert("groups".to_owned(), section(sites, groups));
    match sites.masters().find_map(Site::unread_users) {
        Some(why) => cluster.warn(format!("the dump has no section users, because this was not read: {why}")),
        None => {
            let variables = password_variables(sites);
            sections.insert("users".to_owned(), section(sites, |site| users(site, &variables)));
        }
    }
    let paragraph = |section| serde_norway::to_string(&BTreeMap::from([section])).expect("texts and numbers");
    let text = format!("{HEAD}\n{}{END}\n", Vec::from_iter(sections.iter().map(paragraph)).join("\n"));
    (sections.into(), text)
}

fn section(sites: &Sites, entries_of: impl Fn(&Site) -> Entries) -> Value {
    let mut by_name = BTreeMap::<String, Vec<_>>::new();
    for site in sites.masters() {
        for (name, entry) in entries_of(site) {
            by_name.entry(name).or_default().push((site.name(), entry));
        }
    }
    by_name.into_iter().map(|(name, by_group)| (name, variants(by_group, sites))).collect()
}

/// Joins the equal entries of several broker groups. One that all groups have does not name them.
fn variants(by_group: Vec<(&str, Entry)>, sites: &Sites) -> Value {
    let mut joined: Vec<(Vec<&str>, Entry)> = Vec::new();
    for (group, entry) in by_group {
        match joined.iter_mut().find(|(_, known)| *known == entry) {
            Some((groups, _)) => groups.push(group),
            None => joined.push((vec![group], entry)),
        }
    }
    let placed = |(groups, entry): (Vec<&str>, Entry)| {
        let brokers = (groups.len() < sites.masters().count()).then(|| ("brokers".to_owned(), json!(groups)));
        Value::from_iter(brokers.into_iter().chain(entry))
    };
    let mut all = Vec::from_iter(joined.into_iter().map(placed));
    if all.len() == 1 { all.remove(0) } else { all.into() }
}

/// A number or a switch as such, so that it is written without quotes.
fn scalar(text: &str) -> Value {
    let typed = text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<bool>().map(Value::from));
    typed.ok().filter(|value| value.to_string().as_str() == text).unwrap_or_else(|| text.into())
}

/// A dump of Apache's broker is meant for nodes, so it has the defaults of neither.
fn settings(site: &Site) -> Entry {
    let defaults = BrokerConfig::default().group_values();
    let is_default = |key: &str, value: &str| {
        let with = |own: &[(&str, &str)]| {
            own.iter().find(|(name, _)| *name == key).map_or(defaults[key].as_str(), |(_, value)| value) == value
        };
        match site {
            Site { is_apache: true, .. } => with(&APACHE_DEFAULTS) || with(&NODE_DEFAULTS),
            Site { is_node: true, .. } => with(&NODE_DEFAULTS),
            _ => with(&[]),
        }
    };
    let values = defaults.keys().filter_map(|key| Some((key, site.setting(key)?)));
    values.filter(|(key, value)| !is_default(key, value)).map(|(key, value)| (key.clone(), scalar(value))).collect()
}

/// The `fields` in which `row` differs from `default`.
fn changed(row: &Value, default: &Value, fields: &[&str]) -> Entry {
    let differing = fields.iter().filter(|name| row[name] != default[name]);
    differing.map(|name| ((*name).to_owned(), row[name].clone())).collect()
}

fn add_attributes<'a>(entry: &mut Entry, attributes: impl Iterator<Item = (&'a String, &'a String)>) {
    let attributes = Entry::from_iter(attributes.map(|(key, value)| (key.clone(), scalar(value))));
    if !attributes.is_empty() {
        entry.insert("attributes".to_owned(), attributes.into());
    }
}

fn topics(site: &Site) -> Entries {
    let listed = site.holdings.topics.iter().filter(|(name, _)| !names::is_light_queue(name));
    listed.map(|(name, config)| (name.clone(), topic(config))).collect()
}

fn topic(config: &TopicConfig) -> Entry {
    let mut entry = Entry::new();
    if config.read_queue_nums == config.write_queue_nums {
        // It is written even if it is the default, since it is the first thing that a reader looks for.
        entry.insert("queues".to_owned(), config.read_queue_nums.into());
    } else {
        entry.insert("readQueueNums".to_owned(), config.read_queue_nums.into());
        entry.insert("writeQueueNums".to_owned(), config.write_queue_nums.into());
    }
    entry.extend(changed(&json!(config), &json!(new_topic("")), &["perm", "order", "topicSysFlag"]));
    let is_set = |(key, value): &(&String, &String)| !TOPIC_DEFAULTS.contains(&(key.as_str(), value.as_str()));
    add_attributes(&mut entry, config.attributes.iter().filter(is_set));
    entry
}

fn groups(site: &Site) -> Entries {
    let holdings = &site.holdings;
    let listed = holdings.rows_of(Kind::Group).filter(|(name, _)| !names::is_light_queue(name));
    let mut entries = Entries::from_iter(listed.map(|(name, row)| (name.to_owned(), group(row))));
    for (pair, _) in holdings.rows_of(Kind::Ban) {
        let (topic, group) = names::split_topic_group(pair).unwrap_or_default();
        if let Some(entry) = entries.get_mut(group) {
            let topics = entry.entry("forbiddenTopics").or_insert_with(|| json!([]));
            topics.as_array_mut().expect("created as a list").push(topic.into());
        }
    }
    for (pair, mode) in holdings.rows_of(Kind::RequestMode).filter(|(_, mode)| mode["mode"] == "POP") {
        let (topic, group) = names::split_topic_group(pair).unwrap_or_default();
        if holdings.has_topic(topic)
            && let Some(entry) = entries.get_mut(group)
        {
            let shared = changed(mode, &json!({"popShareQueueNum": 0}), &["popShareQueueNum"]);
            entry.entry("popTopics").or_insert_with(|| json!({}))[topic] = shared.into();
        }
    }
    entries
}

fn group(row: &Value) -> Entry {
    let config: SubscriptionGroupConfig = serde_json::from_value(row.clone()).expect("the row of a group");
    let mut entry = changed(row, &json!(SubscriptionGroupConfig::default()), &GROUP_FIELDS);
    if config.consume_message_orderly || config.ignores_order {
        entry.insert("consumeMessageOrderly".to_owned(), config.consume_message_orderly.into());
    }
    let GroupRetryPolicy { customized_retry_policy, exponential_retry_policy, .. } =
        in_effect(&config.group_retry_policy);
    if let Some(delays) = customized_retry_policy {
        let delays = Vec::from_iter(delays.next.into_iter().map(duration));
        entry.insert("retryDelays".to_owned(), if delays.is_empty() { json!([]) } else { delays.join(", ").into() });
    }
    if let Some(it) = exponential_retry_policy {
        let backoff = json!({"initial": duration(it.initial), "max": duration(it.max), "multiplier": it.multiplier});
        entry.insert("retryBackoff".to_owned(), backoff);
    }
    add_attributes(&mut entry, config.attributes.iter());
    entry
}

/// Milliseconds in the largest unit that divides them.
fn duration(ms: i64) -> String {
    let units = [(3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let (factor, unit) = units.into_iter().find(|(factor, _)| ms > 0 && ms % factor == 0).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / factor)
}

/// The name of a variable for the password of each user that a dump has. No two users share one.
fn password_variables(sites: &Sites) -> BTreeMap<&str, String> {
    let names = sites.masters().flat_map(|site| site.holdings.rows_of(Kind::User)).map(|(name, _)| name);
    let (mut variables, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for name in BTreeSet::from_iter(names.filter(|name| !sites.is_own_user(name))) {
        let letters = name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' });
        let mut variable = format!("PASSWORD_{}", String::from_iter(letters));
        let (stem, mut count) = (variable.clone(), 1);
        while !taken.insert(variable.clone()) {
            count += 1;
            variable = format!("{stem}_{count}");
        }
        variables.insert(name, variable);
    }
    variables
}

fn users(site: &Site, variables: &BTreeMap<&str, String>) -> Entries {
    let default = json!({"userType": "Normal", "userStatus": "enable"});
    let mut entries = Entries::new();
    for (name, row) in site.holdings.rows_of(Kind::User) {
        let Some(variable) = variables.get(name) else { continue };
        let mut entry = Entry::from_iter([("passwordEnv".to_owned(), variable.as_str().into())]);
        entry.extend(changed(row, &default, &["userType", "userStatus"]).into_iter().filter(|(_, it)| !it.is_null()));
        if let Some(row) = site.holdings.row(Kind::Policy, name).filter(|row| **row != json!({})) {
            entry.insert("policy".to_owned(), policy(name, row));
        }
        entries.insert(name.to_owned(), entry);
    }
    entries
}

/// Joins the entries that differ only in their resource.
fn policy(user: &str, row: &Value) -> Value {
    let policies = Vec::from_iter(row.as_object().into_iter().flat_map(Map::values));
    let listed: AclInfo = serde_json::from_value(json!({"policies": policies})).expect("the row of a policy");
    // Apache's broker keeps the spelling of a request. What UringMQ would refuse stays, so that `apply` reports it.
    let user = UserInfo { username: Some(user.to_owned()), ..UserInfo::default() };
    let acl = Preview::of(&user, &listed, None).map_or(listed, |preview| preview.acl);
    let mut resources = BTreeMap::<_, BTreeSet<String>>::new();
    for policy in acl.policies.unwrap_or_default() {
        for entry in policy.entries.unwrap_or_default() {
            let mut sources = entry.source_ips.unwrap_or_default();
            sources.sort();
            let actions = entry.actions.unwrap_or_default().join(", ");
            let rest = (policy.policy_type.clone(), entry.decision, actions, sources);
            resources.entry(rest).or_default().extend(entry.resource);
        }
    }
    let defaults = json!({"sourceIps": [], "decision": "Allow", "policyType": "Custom"});
    let grants = resources.into_iter().map(|((kind, decision, actions, sources), resources)| {
        let all = json!({
            "resources": resources, "actions": actions, "sourceIps": sources, "decision": decision, "policyType": kind,
        });
        changed(&all, &defaults, &["resources", "actions", "sourceIps", "decision", "policyType"])
    });
    grants.collect()
}
