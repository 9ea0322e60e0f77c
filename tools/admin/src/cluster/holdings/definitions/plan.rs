//! Lists the steps that make a cluster what a file defines. Making a plan changes nothing.
use super::file::Definitions;
use super::sites::{Site, Sites};
use super::wanted::Wanted;
use super::yaml::END;
use crate::cluster::holdings::compare::{Difference, fields_of, summary};
use crate::cluster::holdings::order;
use crate::cluster::holdings::table::{Holdings, Key, Kind};
use crate::cluster::key_moves::{is_keyed, writable_queues};
use crate::cluster::risks::{self, MOVES_KEYS};
use crate::cluster::settings::new_topic;
use crate::cluster::{Cluster, Outcome};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use uringmq_proto::names;

/// The most deletions whose messages are counted. Each count takes several requests.
const COUNTED_MAX: usize = 20;

/// The flags of `apply`; `tools/cli/src/definitions.rs` describes each.
#[derive(Clone, Copy, Default)]
pub struct Options {
    pub prune: bool,
    pub dry_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Create,
    Change,
    Delete,
}

#[derive(Serialize)]
pub struct Step {
    /// A broker group, the address of one of Apache's slaves, or the NameServers.
    on: String,
    action: Action,
    what: String,
    details: Option<String>,
    /// Why the step needs a confirmation.
    pub risk: Option<String>,
}

pub struct Plan<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) targets: Vec<Target<'a>>,
    /// The lists of ordered topics to store in the NameServers. An empty one is to be removed.
    pub(super) lists: order::Lists,
    pub steps: Vec<Step>,
}

pub(super) struct Target<'a> {
    pub site: &'a Site,
    pub wanted: Holdings,
    /// The rows to delete.
    pub surplus: BTreeSet<&'a Key>,
}

impl Target<'_> {
    pub(super) fn differences(&self) -> impl Iterator<Item = Difference<'_>> {
        self.wanted.differences(&self.site.holdings)
    }

    /// Whether the broker has the row once the plan is carried out.
    pub(super) fn will_have(&self, key: &Key) -> bool {
        let stays = self.site.holdings.rows.contains_key(key) && !self.surplus.contains(key);
        self.site.is_master() && (stays || self.wanted.rows.contains_key(key))
    }

    fn step(&self, action: Action, key: &Key, details: Option<String>, risks: &[&str]) -> Step {
        let on = if self.site.is_master() { self.site.name() } else { self.site.address() };
        let risk = (!risks.is_empty()).then(|| risks.join("; "));
        Step { on: on.to_owned(), action, what: key.to_string(), details, risk }
    }
}

impl<'a> Plan<'a> {
    /// Checks the whole file against the cluster. The error names the first faults.
    pub fn new(cluster: &'a Cluster, sites: &'a Sites, file: &Definitions, options: Options) -> Outcome<Self> {
        if options.prune && !file.is_whole {
            return Err(format!(
                "--prune deletes what the file lacks, so it needs proof that the file is not cut off; \
                 end it with a line '{END}', as dump does"
            )
            .into());
        }
        let Wanted { holdings, mut faults, missing_passwords, mut warnings, mut kept } =
            Wanted::of(file, sites, options.prune);
        if options.dry_run { &mut warnings } else { &mut faults }.extend(missing_passwords);
        let caller = cluster.credentials.as_ref().map(|credentials| credentials.name());
        let mut plan = Plan { cluster, targets: Vec::new(), lists: order::Lists::new(), steps: Vec::new() };
        for (site, wanted) in sites.all.iter().zip(holdings) {
            let mut surplus = surplus(file, sites, site, &wanted);
            // The caller must be able to finish this run, and to start the next.
            for key in surplus.extract_if(.., |key| key.is_of_user() && Some(key.name.as_str()) == caller) {
                warnings.extend(options.prune.then(|| format!("{key} stays, because that user runs this command")));
            }
            if !options.prune {
                kept.extend(std::mem::take(&mut surplus).iter().map(ToString::to_string));
            }
            plan.targets.push(Target { site, wanted, surplus });
        }
        faults.extend(plan.targets.iter().flat_map(|target| plan.impossible_steps(target, caller)));
        if !faults.is_empty() {
            return Err(format!("nothing was changed: {}", summary(&Vec::from_iter(faults))).into());
        }
        if !kept.is_empty() {
            warnings.insert(format!("not in the file, and kept without --prune: {}", summary(&Vec::from_iter(kept))));
        }
        for warning in warnings {
            cluster.warn(warning);
        }
        plan.list_changes();
        plan.list_orders()?;
        plan.list_deletions();
        Ok(plan)
    }

    fn impossible_steps(&self, target: &Target<'_>, caller: Option<&str>) -> Vec<String> {
        let mut faults = Vec::new();
        for difference in target.differences() {
            let (key, name) = (difference.key, target.site.name());
            if difference.needs_recreation() {
                faults.push(format!("{key}: cleanup.policy and queue.type cannot change on {name}; delete it first"));
            }
            let has_several = |policy: &Value| policy["entries"].as_array().is_some_and(|entries| entries.len() > 1);
            let mut policies = difference.row.as_object().into_iter().flat_map(Map::values);
            if key.kind == Kind::Policy && target.site.is_apache && policies.any(has_several) {
                faults.push(format!("{key}: Apache's broker {name} keeps only one entry for each resource"));
            }
            if key.kind == Kind::User && difference.other.is_some() && Some(key.name.as_str()) == caller {
                faults.push(format!("{key} runs this command, and so cannot change its own type or status"));
            }
        }
        // Apache's NameServer can only forget a topic's routes to all brokers of a cluster.
        let deleted = target.surplus.iter().filter(|key| key.kind == Kind::Topic && target.site.is_apache);
        for key in deleted.filter(|key| self.stays_somewhere(key)) {
            faults.push(format!("{key} would keep its route to Apache's broker {}", target.site.name()));
        }
        faults
    }

    pub(super) fn stays_somewhere(&self, key: &Key) -> bool {
        self.targets.iter().any(|target| target.will_have(key))
    }

    fn list_changes(&mut self) {
        let mut steps = Vec::new();
        for target in &self.targets {
            for difference in target.differences() {
                let action = if difference.other.is_some() { Action::Change } else { Action::Create };
                let risks = self.risks(target, &difference);
                steps.push(target.step(action, difference.key, details(&difference), &risks));
            }
        }
        self.steps = steps;
    }

    fn risks(&self, target: &Target<'_>, difference: &Difference<'_>) -> Vec<&'static str> {
        let (present, name) = (&target.site.holdings, difference.key.name.as_str());
        // A group without offsets has not begun to consume the topic.
        let is_consumed = || present.row(Kind::Offsets, name).is_some();
        match (difference.key.kind, difference.other) {
            (Kind::Topic, other) => {
                let has_tier = present.config.get("tieredStoreUrl").is_some_and(|url| !url.is_empty());
                let tier_hours = if has_tier { target.site.number("tieredStoreFileReservedTime") } else { None };
                let new = &target.wanted.topics[name];
                let mut risks = risks::of_topic(present.topics.get(name), new, tier_hours.unwrap_or(0));
                if other.is_none() && is_keyed(new) && writable_queues(new) > 0 && self.has_messages(name) {
                    risks.push(MOVES_KEYS);
                }
                risks
            }
            (Kind::Group, Some(old)) => risks::of_group(old, difference.row),
            (Kind::Policy, Some(old)) => risks::of_policy(old, difference.row),
            (Kind::Setting, Some(old)) => {
                let [old, new] = [old, difference.row].map(|row| row["value"].as_str().unwrap_or_default());
                risks::of_setting(name, old, new)
            }
            (Kind::Ban, _) if is_consumed() => vec!["hides the topic's messages from the group"],
            (Kind::RequestMode, _) if is_consumed() => vec!["changes the order of delivery"],
            _ => Vec::new(),
        }
    }

    /// Whether a broker group has messages of the topic, or cannot tell.
    fn has_messages(&self, topic: &str) -> bool {
        let sites = self.targets.iter().map(|target| target.site);
        let holders = sites.filter(|site| site.is_master() && site.holdings.has_topic(topic));
        let holders = Vec::from_iter(holders.map(|site| site.holdings.broker.clone()));
        !holders.is_empty() && self.cluster.topic_loss(&holders, topic).messages != Some(0)
    }

    /// Producers take the queues of an ordered topic from its list in a NameServer.
    fn list_orders(&mut self) -> Outcome<()> {
        let masters = Vec::from_iter(self.targets.iter().filter(|target| target.site.is_master()));
        let topics = BTreeSet::from_iter(masters.iter().flat_map(|target| target.wanted.topics.keys()));
        let holdings = masters.iter().flat_map(|target| [&target.wanted, &target.site.holdings]);
        let ordered = holdings.flat_map(|holdings| holdings.topics.values()).filter(|config| config.order);
        let ordered = BTreeSet::from_iter(ordered.map(|it| &it.topic_name).filter(|name| topics.contains(name)));
        if ordered.is_empty() {
            return Ok(());
        }
        let stored = order::lists_of_each(self.cluster)?;
        let cluster_name = &masters[0].site.holdings.broker.cluster;
        let mut foreign = self.cluster.listed_groups()?.broker_addr_table;
        foreign.retain(|_, group| group.cluster != *cluster_name);
        let (mut lists, mut steps) = (order::Lists::new(), Vec::new());
        for topic in ordered {
            let key = Key::new(Kind::Topic, topic);
            let old = Vec::from_iter(stored.iter().filter_map(|lists| lists.get(topic)));
            let of_others = old.iter().copied().flatten().filter(|(broker, _)| foreign.contains_key(*broker));
            let mut list = BTreeMap::from_iter(of_others.map(|(broker, queues)| (broker.clone(), *queues)));
            let mut is_ordered = false;
            for target in masters.iter().filter(|target| target.will_have(&key)) {
                let present = &target.site.holdings;
                let config = target.wanted.topics.get(topic).unwrap_or_else(|| &present.topics[topic]);
                is_ordered |= config.order;
                if !present.is_draining {
                    list.insert(target.site.name().to_owned(), config.write_queue_nums);
                }
            }
            if !is_ordered {
                list.clear();
            } else if list.is_empty() {
                continue; // All its groups drain, and that may be undone.
            }
            let is_outdated = old.iter().any(|old| **old != list);
            let action = match is_outdated {
                true if list.is_empty() => Action::Delete,
                true => Action::Change,
                false if !list.is_empty() && old.len() < stored.len() => Action::Create,
                false => continue,
            };
            let queues = Vec::from_iter(list.iter().map(|(broker, queues)| format!("{broker}:{queues}")));
            steps.push(Step {
                on: "NameServers".to_owned(),
                action,
                what: format!("queues of ordered topic {topic}"),
                details: (!queues.is_empty()).then(|| queues.join(";")),
                risk: (is_outdated && self.has_messages(topic)).then(|| MOVES_KEYS.to_owned()),
            });
            lists.insert(topic.clone(), list);
        }
        if !lists.is_empty()
            && let further = Vec::from_iter(self.cluster.further_name_servers()?)
            && !further.is_empty()
        {
            let further = further.join(";");
            self.cluster.warn(format!("only the NameServers of -n get the lists of ordered topics; add {further}"));
        }
        self.lists = lists;
        self.steps.extend(steps);
        Ok(())
    }

    fn list_deletions(&mut self) {
        let mut counted = 0;
        for target in &self.targets {
            let broker = slice::from_ref(&target.site.holdings.broker);
            for key in &target.surplus {
                let risks: &[&str] = match key.kind {
                    Kind::Topic => &["deletes its messages"],
                    Kind::Group if target.site.is_apache => &["deletes its offsets, retries and dead letters"],
                    Kind::Group => &["deletes its retries and dead letters"],
                    Kind::RequestMode => &["changes the order of delivery"],
                    Kind::User => &["deletes its password, which no dump has"],
                    Kind::Policy => &risks::of_policy(&target.site.holdings.rows[*key], &Value::Null),
                    _ => &[],
                };
                let loss = match key.kind {
                    _ if counted == COUNTED_MAX => None,
                    Kind::Topic => Some(self.cluster.topic_loss(broker, &key.name).to_string()),
                    Kind::Group => Some(self.cluster.group_loss(broker, &key.name).to_string()),
                    _ => None,
                };
                counted += usize::from(loss.is_some());
                self.steps.push(target.step(Action::Delete, key, loss, risks));
            }
        }
    }
}

/// The rows of a site that the file lacks although it has their section. Rows that vanish with another are left out.
fn surplus<'a>(file: &Definitions, sites: &Sites, site: &'a Site, wanted: &Holdings) -> BTreeSet<&'a Key> {
    let sections = &file.sections;
    let is_surplus = |key: &Key, row: &Value| {
        let (topic, group) = names::split_topic_group(&key.name).unwrap_or_default();
        let has_group = || wanted.row(Kind::Group, group).is_some();
        let is_managed = site.is_master() && !names::is_light_queue(&key.name);
        match key.kind {
            Kind::Topic => sections.topics.is_some() && is_managed,
            Kind::Group => sections.groups.is_some() && is_managed,
            Kind::Ban => has_group(),
            Kind::RequestMode => {
                let has_topic = if sections.topics.is_some() { wanted } else { &site.holdings }.has_topic(topic);
                has_group() && has_topic && row["mode"] == "POP"
            }
            Kind::User => sections.users.is_some() && !sites.is_own_user(&key.name),
            Kind::Policy => {
                wanted.row(Kind::User, &key.name).is_some() && row.as_object().is_some_and(|it| !it.is_empty())
            }
            Kind::Offsets | Kind::Setting => false,
        }
    };
    let rows = site.holdings.rows.iter().filter(|(key, row)| !wanted.rows.contains_key(key) && is_surplus(key, row));
    rows.map(|(key, _)| key).collect()
}

/// Says what a step changes. A password is never among the differing fields, because only a new user gets one.
fn details(difference: &Difference<'_>) -> Option<String> {
    let Difference { key, row, other, fields } = difference;
    let parts = match (key.kind, other) {
        (Kind::Policy, _) => {
            let added = row.as_object().into_iter().flat_map(Map::keys).map(String::as_str);
            let resources = if other.is_some() { Vec::from_iter(fields.iter().copied()) } else { added.collect() };
            let describe = |name: &str| {
                let old = other.and_then(|other| other.get(name)).map(|old| format!(" (was {})", rights(old)));
                format!("{} {}{}", name.trim_start_matches("Custom "), rights(&row[name]), old.unwrap_or_default())
            };
            Vec::from_iter(resources.into_iter().map(describe))
        }
        (Kind::Topic, None) => {
            let attributes = row["attributes"].as_object().into_iter().flatten();
            let attributes = attributes.map(|(name, value)| format!("{name} {}", value.as_str().unwrap_or_default()));
            let mut usual = json!(new_topic(&key.name));
            usual["readQueueNums"] = row["writeQueueNums"].clone();
            let unusual = ["readQueueNums", "perm", "order"].into_iter().filter(|name| row[name] != usual[name]);
            let unusual = unusual.map(|name| format!("{name} {}", row[name]));
            [format!("queues {}", row["writeQueueNums"])].into_iter().chain(unusual).chain(attributes).collect()
        }
        (Kind::User, None) => Vec::from_iter(row["userType"].as_str().map(str::to_owned)),
        (_, None) => Vec::new(),
        (kind, Some(other)) => {
            let sides = [*other, *row].map(|row| fields_of(kind, row));
            let describe = |name: &&str| {
                let [old, new] = sides.each_ref().map(|side| side.get(name).map_or("unset", String::as_str));
                format!("{name} {old} -> {new}")
            };
            fields.iter().map(describe).collect()
        }
    };
    (!parts.is_empty()).then(|| summary(&parts))
}

/// Describes the entries of a policy for one resource.
fn rights(policy: &Value) -> String {
    let joined =
        |list: &Value| Vec::from_iter(list.as_array().into_iter().flatten().filter_map(Value::as_str)).join(",");
    let describe = |entry: &Value| {
        let sources = joined(&entry["sourceIps"]);
        let from = if sources.is_empty() { "" } else { " from " };
        format!("{} {}{from}{sources}", entry["decision"].as_str().unwrap_or_default(), joined(&entry["actions"]))
    };
    match policy["entries"].as_array() {
        Some(entries) => Vec::from_iter(entries.iter().map(describe)).join(" and "),
        None => "is removed".to_owned(),
    }
}
