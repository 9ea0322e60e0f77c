//! Finds what the cluster would lose with a broker group, besides unconsumed messages.
//!
//! `drain` shows each such loss as an [`Obstacle`]. The group's [`Holdings`] are compared with those of each *heir*:
//! another group of its cluster that takes sends now. Every heir needs the users and consumer groups.
use super::compare::{Difference, NO_RESERVE_TIME, RESERVE_TIME, summary};
use super::table::{Holdings, Kind, RETENTION};
use super::{compacted, order};
use crate::cluster::settings::Config;
use crate::cluster::{Broker, Cluster, Outcome};
use serde::Serialize;
use std::collections::BTreeMap;
use uringmq_config::settings::key::AUTO_HOURS;
use uringmq_monitor::report::is_system_topic;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_proto::codes::request;
use uringmq_proto::names;

/// A reason why a broker group cannot be stopped yet.
#[derive(Serialize)]
pub struct Obstacle {
    cause: String,
    remedy: String,
}

impl Obstacle {
    pub fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Obstacle { cause: cause.into(), remedy: remedy.into() }
    }
}

/// Compares a group with those that remain. Whatever cannot be compared is an obstacle too.
pub fn obstacles(cluster: &Cluster, master: &Broker) -> Vec<Obstacle> {
    compare(cluster, master).unwrap_or_else(|failure| {
        vec![Obstacle::new(format!("the groups are not compared: {}", failure.text), "see uringmq admin doctor")]
    })
}

fn has_tier(config: &Config) -> bool {
    config.get("tieredStoreUrl").is_some_and(|url| !url.is_empty())
}

/// Whether an operator has made the group keep all topics for replays: for longer than by default, or in the tier for
/// longer than on disk.
fn keeps_all_long(config: &Config) -> bool {
    let hours = |key: &str| config.get(key).and_then(|text| text.parse::<u32>().ok());
    let on_disk = hours(RETENTION).unwrap_or(AUTO_HOURS);
    let in_tier = if has_tier(config) { hours("tieredStoreFileReservedTime").unwrap_or(0) } else { 0 };
    on_disk > AUTO_HOURS || in_tier > on_disk
}

/// Only a running group replays what it keeps, so retiring it ends the history of topics that have one.
pub fn of_history(cluster: &Cluster, master: &Broker) -> Outcome<Option<Obstacle>> {
    let table: TopicConfigSerializeWrapper = cluster.get(&master.address, request::GET_ALL_TOPIC_CONFIG, &[])?;
    let config = cluster.broker_config(&master.address)?;
    let mut topics = Vec::new();
    for (name, topic) in table.topic_config_table {
        let is_of_group = names::is_retry_or_dlq(&name);
        let has_history = match topic.attributes.get(RESERVE_TIME).map(String::as_str) {
            None | Some(NO_RESERVE_TIME) => {
                keeps_all_long(&config) && !is_of_group && !is_system_topic(&name, &master.cluster, &master.name)
            }
            // Every group has an audit trail, so that would make all drains need `--ignoreHistory`.
            Some(hours) => hours != "0" && name != names::AUDIT_TOPIC,
        };
        if has_history {
            topics.push(name);
        }
    }
    if topics.is_empty() {
        return Ok(None);
    }
    if !has_tier(&config) {
        return Ok(Some(Obstacle::new(
            format!("its disk keeps the history of {}, which no other group can replay", summary(&topics)),
            "keep the group until that has expired, or copy it with uringmq admin export -t TOPIC; then add \
             --ignoreHistory",
        )));
    }
    Ok(Some(Obstacle::new(
        format!("its tier keeps the history of {}, which no other group can replay", summary(&topics)),
        "keep the group until that has expired, copy it with uringmq admin export -t TOPIC, or keep the bucket for \
         uringmq store restore --read-only; then add --ignoreHistory",
    )))
}

fn compare(cluster: &Cluster, master: &Broker) -> Outcome<Vec<Obstacle>> {
    let own = Holdings::read_with_offsets(cluster, master)?;
    let others = cluster.other_groups(master)?;
    let remaining = Vec::from_iter(others.iter().filter(|other| !other.is_draining));
    let mut heirs = Vec::new();
    let mut causes = vec!["no other broker group of the cluster takes sends".to_owned()];
    for other in &others {
        match other.refusal(cluster)? {
            Some(why) => causes.push(format!("{} {why}", other.broker.name)),
            None => heirs.push(other),
        }
    }
    if heirs.is_empty() {
        let remedy = if others.is_empty() {
            "add a group, or give up the topics, consumer groups and users with --ignoreDifferences"
        } else {
            "end a drain with --undo, or see uringmq admin doctor"
        };
        return Ok(vec![Obstacle::new(summary(&causes), remedy)]);
    }
    let mut found = Vec::new();
    for side in heirs.iter().copied().chain([&own]) {
        let remedy = "run this as a super user; with ACL 1.0, compare the files and add --ignoreDifferences";
        if let Some(unread) = &side.unread {
            found.push(Obstacle::new(format!("not read from {}: {unread}", side.broker.name), remedy));
        }
    }
    // One heir is enough for a topic. If none has it, it counts as missing on the first.
    let heir_of = |topic: &str| *heirs.iter().find(|heir| heir.has_topic(topic)).unwrap_or(&heirs[0]);
    for heir in &heirs {
        let needs =
            |topic: &str| heir.has_topic(topic) || (own.has_topic(topic) && heir_of(topic).broker == heir.broker);
        let differences = own.differences(heir).filter(|difference| difference.key.topic().is_none_or(needs));
        found.extend(of_differences(&own, heir, differences));
    }
    let order = order::lists(cluster)?;
    for topic in own.topics.keys() {
        let copy = format!("{} -t {topic}", copy_command(&own, heir_of(topic)));
        if order.get(topic).is_some_and(|list| list.contains_key(&master.name)) {
            found.push(Obstacle::new(format!("the NameServers list its queues of ordered topic {topic}"), &copy));
        }
        if own.has_compacted_topic(topic)
            && let keys @ 1.. = compacted::count_owed(cluster, topic, &own, &remaining)?
        {
            let cause = format!("keys of compaction topic {topic} whose newest value is only here: {keys}");
            found.push(Obstacle::new(cause, copy + " --withState"));
        }
    }
    let names = Vec::from_iter(heirs.iter().map(|heir| heir.broker.name.as_str())).join(",");
    for topic in own.static_topics.keys() {
        let remedy = format!("mqadmin remappingStaticTopic -t {topic} -b {names}");
        found.push(Obstacle::new(format!("static topic {topic} has queues here"), remedy));
    }
    Ok(found)
}

fn copy_command(from: &Holdings, to: &Holdings) -> String {
    let consent = if from.moved_by_copy(to).next().is_some() { " --moveKeys" } else { "" };
    format!("uringmq admin copyMetadata --from {} --to {}{consent}", from.broker.name, to.broker.name)
}

/// Returns one obstacle for each command that settles some of the differences.
fn of_differences<'a>(
    own: &Holdings,
    heir: &Holdings,
    differences: impl Iterator<Item = Difference<'a>>,
) -> Vec<Obstacle> {
    let copy = copy_command(own, heir);
    let mut by_remedy: BTreeMap<String, Vec<Difference<'_>>> = BTreeMap::new();
    for difference in differences {
        let remedy = difference.manual_remedy(&heir.broker).unwrap_or_else(|| {
            let name = &difference.key.name;
            if difference.key.kind == Kind::Topic && difference.needs_recreation() {
                return format!("{copy} -t {name} --recreate (deletes its messages there, so export them first)");
            }
            let topics = if difference.key.topic().is_some() { " --allTopics" } else { "" };
            format!("{copy}{topics}{}", if difference.overwrites() { " --overwrite" } else { "" })
        });
        by_remedy.entry(remedy).or_default().push(difference);
    }
    let cause = |differences: &[Difference<'_>]| format!("on {}, {}", heir.broker.name, summary(differences));
    by_remedy.iter().map(|(remedy, differences)| Obstacle::new(cause(differences), remedy)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_retention_beyond_the_default_or_the_disk_is_a_history() {
        for (on_disk, url, in_tier, is_long) in [
            ("auto", "s3://b", "72", false),
            ("auto", "s3://b", "8760", true),
            ("auto", "", "8760", false),
            ("1", "s3://b", "72", true),
            ("720", "", "72", true),
        ] {
            let rows = [(RETENTION, on_disk), ("tieredStoreUrl", url), ("tieredStoreFileReservedTime", in_tier)];
            let config = Config::from(rows.map(|(key, value)| (key.to_owned(), value.to_owned())));
            assert_eq!(keeps_all_long(&config), is_long, "{config:?}");
        }
    }
}
