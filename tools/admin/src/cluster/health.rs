//! Looks for the usual faults of a cluster, and names the remedy of each.
//!
//! `doctor` prints the result of [`check`], and the console counts it for a metric. A function `of_x` returns the
//! checks of the subject x. A check that rests on one server's view of another is marked as *hearsay*. A broken link
//! between nodes can falsify it, so [`Nodes::amend`] reviews those checks at the end.
mod access;
mod check;
mod groups;
mod links;
mod nodes;
mod recovery;
mod remedies;
mod servers;

pub use check::Check;
pub use check::State;

use super::agreement::{self, Configured};
use super::holdings::compare::summary;
use super::settings::Config;
use super::{Broker, Cluster, Failure, Outcome, findings, none_if_code};
use crate::time::{now_ms, show_span};
use check::Area;
use nodes::Nodes;
use remedies::{LIST_ALL, START_OR_FORGET};
use std::collections::{BTreeMap, HashSet};
use uringmq_monitor::conflicts::{Conflict, Kind};
use uringmq_monitor::findings::{Level, parse as parse_finding};
use uringmq_monitor::report::{Node, Scope};
use uringmq_proto::body::on_call::{AUTHORITIES, MissingBroker};
use uringmq_proto::body::tier::TierStatus;
use uringmq_proto::codes::{request, response};

const OPEN_FILES_MIN: u64 = 16_384;
/// The default of `diskMaxUsedSpaceRatio`.
const DISK_WARN_RATIO: f64 = 0.75;
/// The default of `diskSpaceWarningLevelRatio`, from which sends are refused.
const DISK_FAIL_RATIO: f64 = 0.9;
const CLOCK_MS_MAX: i64 = 1000;
const TIER_LAG_MS_MAX: i64 = 120_000;
const KEEP_APART: &str =
    "Unless a failover is under way, -n may name separate clusters. Do not merge them; check each by itself.";

impl Cluster {
    /// Runs the checks of `doctor`, and counts those that do not pass, by area and state.
    pub fn count_problems(&self) -> Vec<([&'static str; 2], usize)> {
        let mut counts = BTreeMap::new();
        for labels in check(self).iter().filter_map(Check::labels) {
            *counts.entry(labels).or_default() += 1;
        }
        counts.into_iter().collect()
    }
}

/// Runs all checks. The nodes are asked first, which also finds the servers that do not respond. Requests to those
/// then fail at once, instead of each waiting for its timeout, until `forget_silent`.
pub fn check(cluster: &Cluster) -> Vec<Check> {
    let mut nodes = Nodes::behind_name_servers(cluster);
    let (mut checks, brokers) = of_name_servers(cluster);
    nodes.ask_peers(cluster, &brokers);
    checks.extend(cluster.missing_brokers().iter().map(|broker| of_missing(broker).about(Area::Replicas)));
    checks.extend(of_forgotten_brokers(cluster));
    let mut seen = Vec::new();
    for broker in &brokers {
        let subject = format!("{} at {}", broker.name, broker.address);
        if !brokers.iter().any(|other| other.name == broker.name && other.is_master()) {
            let text = "has no master, so it takes no messages".to_owned();
            let remedy = "Start its master. In controller mode, see getSyncStateSet.";
            let check = Check::fail(&subject, text, remedy).about(Area::Replicas);
            checks.push(check.hearsay_of_group(&broker.address, &broker.name));
        }
        match inspect(cluster, broker, &subject, &mut checks) {
            Ok(config) => seen.push(Configured { broker, config }),
            Err(failure) => checks.push(of_unseen(broker, &subject, failure)),
        }
    }
    // `seen` is sorted by name and id, so each chunk is one broker group, with its master first if that has responded.
    let mut leaders = Vec::new();
    for replicas in seen.chunk_by(|a, b| a.broker.name == b.broker.name) {
        let leader = replicas[0].broker;
        checks.extend(of_agreement(&leader.name, replicas, nodes.has_address(&leader.address)));
        checks.extend(servers::check(cluster, leader, &seen, &mut nodes));
        leaders.push(leader);
    }
    checks.extend(seen.iter().filter_map(|one| of_outside_address(one, &seen)));
    checks.extend(groups::check(cluster, &leaders));
    checks.extend(nodes.ways_back(cluster, &brokers));
    cluster.forget_silent();
    let mut checks = nodes.amend(checks);
    if checks.iter().any(|check| check.remedy == Some(KEEP_APART)) {
        // Two masters of one name may belong to separate clusters. The advice to list every NameServer in every broker
        // would merge those.
        checks.retain(|check| check.remedy != Some(LIST_ALL));
    }
    // Groups that share a server each report it.
    let mut said = HashSet::new();
    checks.retain(|check| said.insert((check.subject.clone(), check.finding.clone())));
    checks
}

/// Checks the NameServers that this client was given. Also returns their brokers, sorted by name and id.
fn of_name_servers(cluster: &Cluster) -> (Vec<Check>, Vec<Broker>) {
    let lists = Vec::from_iter(cluster.namesrv.iter().map(|address| cluster.brokers_at(address)));
    let mut brokers = Vec::from_iter(lists.iter().flatten().flatten().cloned());
    brokers.sort_by_key(|broker| (broker.name.clone(), broker.id, broker.address.clone()));
    brokers.dedup();
    let mut checks = Vec::from_iter(brokers.windows(2).filter_map(|pair| of_two_masters(&pair[0], &pair[1])));
    for (address, known) in cluster.namesrv.iter().zip(lists) {
        let subject = &format!("NameServer {address}");
        let check = match known.map(|known| known.len()) {
            Ok(0) => Check::fail(subject, "no broker is registered".to_owned(), LIST_ALL),
            Ok(count) if count < brokers.len() => {
                Check::fail(subject, format!("knows {count} of {} brokers", brokers.len()), LIST_ALL)
            }
            Ok(count) => Check::ok(subject, format!("responds; registered brokers: {count}")),
            Err(failure) => {
                let remedy = "Check that it runs, that -n or NAMESRV_ADDR names it, and whether it needs --tls.";
                Check::fail(subject, failure.text, remedy)
            }
        };
        checks.push(check.about(Area::NameServers).hearsay_of(address));
    }
    if checks.is_empty() {
        checks.push(Check::fail("NameServer", "none is set".to_owned(), LIST_ALL).about(Area::NameServers));
    }
    (checks, brokers)
}

fn of_two_masters(one: &Broker, other: &Broker) -> Option<Check> {
    (one.name == other.name && one.is_master() && other.is_master()).then(|| {
        let text = format!("has two masters, {} and {}", one.address, other.address);
        Check::fail(&one.name, text, KEEP_APART).about(Area::Replicas).hearsay_of(&one.address)
    })
}

/// Adds the checks of one broker, and returns its configuration. That is empty if it could not be read.
fn inspect(cluster: &Cluster, broker: &Broker, subject: &str, checks: &mut Vec<Check>) -> Outcome<Config> {
    let asked_ms = now_ms();
    let (mut report, conflicts) = cluster.report_with_conflicts(broker, &Scope::Node)?;
    let answered_ms = now_ms();
    cluster.name_slaves(&broker.address, &mut report.node.replication.ha_connection_info);
    checks.push(of_readiness(subject, &report.node).hearsay_of(&broker.address));
    checks.extend(of_broker(subject, &report.node, (asked_ms, answered_ms)));
    let runtime_info = cluster.runtime_info(&broker.address);
    let authorities = runtime_info.as_ref().ok().and_then(|table| table.get(AUTHORITIES).cloned());
    match runtime_info {
        Ok(table) => checks.extend(of_runtime_info(cluster, table, &report.node, broker, subject)),
        Err(failure) => checks.push(Check::unchecked(subject, "its findings", &failure.text)),
    }
    if broker.is_master() {
        checks.extend(of_members(subject, conflicts));
    }
    // A broker without `GET_TIER_STATUS`, such as Apache's, has no tier to check.
    match none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, cluster.tier_status(&broker.address)) {
        Ok(status) => checks.extend(status.and_then(|status| of_tier(subject, status))),
        Err(failure) => checks.push(Check::unchecked(subject, "its tier", &failure.text)),
    }
    match cluster.broker_config(&broker.address) {
        Ok(mut config) => {
            // Nodes must agree on this like on a key. One that misses a CA fails at the next step of its replacement.
            config.extend(authorities.map(|names| ("ca.pem".to_owned(), names)));
            checks.push(access::of_broker(subject, &config));
            if broker.is_master() {
                checks.extend(access::of_policies(cluster, &broker.address, subject, &config));
                checks.extend(access::of_former_users(cluster, &broker.address, subject, &config));
            }
            Ok(config)
        }
        Err(failure) => {
            checks.push(Check::unchecked(subject, "its keys and access", &failure.text));
            Ok(Config::new())
        }
    }
}

fn of_unseen(broker: &Broker, subject: &str, failure: Failure) -> Check {
    if failure.code == Some(response::NO_PERMISSION) {
        return Check::fail(subject, failure.text, "Use a user with Get on the cluster.");
    }
    let remedy = "Clients connect to this address too: set brokerIP1 to one that they reach, and open the port.";
    Check::fail(subject, failure.text, remedy).about(Area::Replicas).hearsay_of(&broker.address)
}

fn of_agreement(name: &str, replicas: &[Configured<'_>], are_nodes: bool) -> Option<Check> {
    let count = replicas.iter().filter(|replica| !replica.config.is_empty()).count();
    if count < 2 {
        return None;
    }
    if are_nodes && let Some(sizes) = agreement::segment_sizes(replicas) {
        let remedy = "Such nodes stop copying at the end of a segment. Start each that differs from the master with an \
                      empty --dir and without that key.";
        return Some(Check::fail(name, sizes, remedy));
    }
    let found = agreement::differences(replicas, are_nodes);
    if found.is_empty() {
        return Some(Check::ok(name, format!("{count} of its replicas agree on the keys that should be equal")));
    }
    Some(Check::warn(name, format!("{}; give all replicas the same values", found.join("; ")), ""))
}

fn of_outside_address(one: &Configured<'_>, all: &[Configured<'_>]) -> Option<Check> {
    let has_address = |it: &Configured<'_>| it.config.get("outsideAddress").is_some_and(|value| !value.is_empty());
    if one.config.is_empty() || has_address(one) {
        return None;
    }
    let other = all.iter().find(|it| it.broker.cluster == one.broker.cluster && has_address(it))?;
    Some(Check::warn(
        &format!("{} at {}", one.broker.name, one.broker.address),
        format!("has no outsideAddress, unlike {}, so outside clients get its inside address", other.broker.address),
        "Set outsideAddress on every broker.",
    ))
}

/// Apache's NameServer forgets a broker that is down, so the loss of a whole group would pass unseen.
fn of_forgotten_brokers(cluster: &Cluster) -> Option<Check> {
    let remembers = |address: &String| cluster.ok(address, request::GET_MISSING_BROKERS, &[], b"").is_ok();
    if cluster.namesrv.iter().any(remembers) {
        return None;
    }
    Some(Check::unchecked("NameServers", "brokers that are down", "no NameServer lists them").about(Area::Replicas))
}

fn of_missing(broker: &MissingBroker) -> Check {
    let effect = if broker.is_group_gone { "its messages cannot be read" } else { "its group has one replica less" };
    Check::fail(
        &format!("{} at {}", broker.name, broker.address),
        format!("has been missing for {}, so {effect}", show_span(broker.missing_for_ms)),
        START_OR_FORGET,
    )
    .hearsay_of(&broker.address)
}

fn of_members(subject: &str, conflicts: Option<Vec<Conflict>>) -> Vec<Check> {
    let check = |conflict: &Conflict| {
        // A refused member loses no messages.
        let state = if conflict.kind == Kind::Refused { State::Warn } else { State::Fail };
        Check::new(
            state,
            subject,
            format!("group {}: {}", conflict.group, conflict.text),
            findings::remedy(conflict.kind),
        )
    };
    match conflicts.as_deref() {
        None => {
            vec![Check::unchecked(subject, "consumer groups", "it does not compare their members")]
        }
        Some([]) => vec![Check::ok(subject, "the members of each consumer group agree".to_owned())],
        Some(conflicts) => conflicts.iter().map(check).collect(),
    }
}

fn of_replicas(subject: &str, node: &Node, wanted: i32) -> Option<Check> {
    if !node.replication.master || wanted <= 1 {
        return None;
    }
    let in_sync = node.replication.in_sync_slave_nums + 1;
    let text = format!("has {in_sync} of {} replicas in sync", wanted.max(in_sync));
    let remedy = "Start its slaves, or wait until they have caught up. Until then, sends fail or have fewer copies.";
    Some(if in_sync < wanted { Check::fail(subject, text, remedy) } else { Check::ok(subject, text) })
}

/// Makes a check of each key of `GET_BROKER_RUNTIME_INFO` that can show a fault. A disk ratio is -1 if the directory
/// cannot be read, and only a broker that deduplicates has `dedupWindowMaxSeconds`.
fn of_runtime_info(
    cluster: &Cluster,
    table: BTreeMap<String, String>,
    node: &Node,
    broker: &Broker,
    subject: &str,
) -> Vec<Check> {
    let check = |(key, value): (String, String)| match key.strip_prefix("commitLogDiskRatio_") {
        Some(dir) if value.starts_with('-') => {
            Some(Check::fail(subject, format!("commit log directory {dir} is unavailable"), "Mount its disk again."))
        }
        None if key == "unconsumedExpiry" => {
            let remedy = "Start or add consumers, keep the log longer, or delete the group if it is unused.";
            Some(Check::warn(subject, value, remedy))
        }
        None if key == "wantedReplicas" => {
            Some(of_replicas(subject, node, value.parse().ok()?)?.hearsay_of_group(&broker.address, &broker.name))
        }
        None if key == "diskRefusesWrites" && value == "true" => {
            let remedy = "Free or add space. Sends resume by themselves.";
            Some(Check::fail(subject, "refuses sends because its disk is full".to_owned(), remedy))
        }
        None if key == "ioBackend" => Some(Check::ok(subject, format!("runs on {value}"))),
        None if key.starts_with("ioFallback.") => Some(Check::warn(subject, value, "")),
        _ => of_finding(subject, &key, &value),
    };
    let ignored =
        if table.contains_key("dedupWindowMaxSeconds") { None } else { of_ignored_windows(cluster, broker, subject) };
    table.into_iter().filter_map(check).chain(ignored).collect()
}

/// A broker without deduplication, such as Apache's, keeps a topic's `dedup.window`, but does not act on it.
fn of_ignored_windows(cluster: &Cluster, broker: &Broker, subject: &str) -> Option<Check> {
    let topics = match cluster.dedup_topics(broker) {
        Ok(topics) => topics,
        Err(failure) => return Some(Check::unchecked(subject, "its topics", &failure.text)),
    };
    let text = format!("does not support dedup.window, so as master it stores resends to {}", summary(&topics));
    (!topics.is_empty()).then(|| Check::warn(subject, text, "Replace it with UringMQ."))
}

fn of_finding(subject: &str, key: &str, value: &str) -> Option<Check> {
    let (level, text) = parse_finding(key, value)?;
    let state = match level {
        Level::Fine => State::Ok,
        Level::Warning => State::Warn,
        _ => State::Fail,
    };
    Some(Check::new(state, subject, text.to_owned(), ""))
}

fn of_tier(subject: &str, status: TierStatus) -> Option<Check> {
    let lag = format!("{} lacks the last {} s ({} bytes)", status.location, status.lag_ms / 1000, status.lag_bytes);
    if status.location.is_empty() {
        return None;
    }
    Some(match status.problem {
        Some(problem) => {
            let remedy = "Until this is solved, no later segment is deleted, and a full disk refuses sends.";
            Check::fail(subject, format!("{problem}; {lag}"), remedy)
        }
        None if status.lag_ms > TIER_LAG_MS_MAX.max(2 * status.period_ms as i64) => {
            Check::warn(subject, lag, "Check the network to the bucket, and whether a replica in sync is behind.")
        }
        None => Check::ok(
            subject,
            format!("{} has {} bytes; it is {} s behind", status.location, status.stored_bytes, status.lag_ms / 1000),
        ),
    })
}

fn of_readiness(subject: &str, node: &Node) -> Check {
    match &node.unready {
        None => Check::ok(subject, format!("responds; {}, {}", node.version, node.role)),
        Some(why) => Check::fail(subject, why.clone(), "Its findings or its log name the cause."),
    }
}

/// Runs the checks on one broker's report. Its clock should be between the local times of the request and the response.
fn of_broker(subject: &str, node: &Node, (asked_ms, answered_ms): (i64, i64)) -> Vec<Check> {
    let judge = |is_fine: bool, text: String, remedy| {
        if is_fine { Check::ok(subject, text) } else { Check::warn(subject, text, remedy) }
    };
    let mut checks = Vec::new();
    for disk in &node.disks {
        let text = format!("the disk of {} is {:.0} % full", disk.path, disk.used * 100.0);
        let remedy = "Add space, remove other files, or free what holds the most: see diskBytes in uringmq admin top. By default, sends are refused from 90 %.";
        checks.push(if disk.used >= DISK_FAIL_RATIO {
            Check::fail(subject, text, remedy)
        } else {
            judge(disk.used < DISK_WARN_RATIO, text, remedy)
        });
    }
    for slave in &node.replication.ha_connection_info {
        checks.push(judge(
            slave.in_sync,
            format!("slave {} is {} bytes behind", slave.addr, slave.diff),
            "Check the slave's disk, and the network between them.",
        ));
    }
    let Some(theirs) = node.now_time else {
        checks.push(Check::unchecked(subject, "clock, limits and keys", "only UringMQ reports them"));
        return checks;
    };
    let off_ms = (theirs - theirs.clamp(asked_ms, answered_ms.max(asked_ms))).abs();
    checks.push(judge(
        off_ms <= CLOCK_MS_MAX,
        format!("its clock is {off_ms} ms from this host's"),
        "Run NTP on both: timers, retries and searches by time depend on it.",
    ));
    checks.extend(node.open_files_limit.map(|limit| {
        judge(
            limit >= OPEN_FILES_MIN,
            format!("may open {limit} files"),
            "Raise ulimit -n, or LimitNOFILE in the unit: it bounds connections and open queues.",
        )
    }));
    checks.extend(node.ignored_keys.iter().map(|warning| judge(false, warning.clone(), "Correct or remove the key.")));
    checks
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_monitor::report::Disk;

    #[test]
    fn a_full_disk_a_wrong_clock_and_a_low_limit_each_have_a_remedy() {
        let states = |used, now_time, limit| {
            let node = Node {
                disks: vec![Disk { used, ..Disk::default() }],
                now_time: Some(now_time),
                open_files_limit: Some(limit),
                ..Node::default()
            };
            let checks = of_broker("b", &node, (5000, 8000));
            assert!(checks.iter().all(|check| (check.state == State::Ok) == check.remedy.is_none()));
            Vec::from_iter(checks.iter().map(|check| check.state))
        };
        assert_eq!(states(0.5, 8900, 65_536), [State::Ok; 3]);
        assert_eq!(states(0.8, 3000, 65_536), [State::Warn, State::Warn, State::Ok]);
        assert_eq!(states(0.95, 9500, 1024), [State::Fail, State::Warn, State::Warn]);
    }
}
