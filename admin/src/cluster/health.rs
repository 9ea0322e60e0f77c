//! Looks for the usual faults of a cluster, and names the remedy of each.
use super::{Broker, Cluster, Outcome, agreement, findings, parse};
use crate::time::{now_ms, show_span};
use serde::Serialize;
use uringmq_monitor::conflicts::{Conflict, Kind};
use uringmq_monitor::findings::{Level, parse as parse_finding};
use uringmq_monitor::report::{Node, Scope};
use uringmq_proto::body::on_call::MissingBroker;
use uringmq_proto::body::route::ClusterInfo;
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::body::tier::TierStatus;
use uringmq_proto::codes::{request, response};

const OPEN_FILES_MIN: u64 = 16_384;
/// The defaults of `diskMaxUsedSpaceRatio` and `diskSpaceWarningLevelRatio`.
const DISK_RATIOS: (f64, f64) = (0.75, 0.9);
const CLOCK_MS_MAX: i64 = 1000;
const TIER_LAG_MS_MAX: i64 = 120_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Ok,
    Warn,
    Fail,
}

#[derive(Serialize)]
pub struct Check {
    pub(crate) state: State,
    pub(crate) subject: String,
    pub(crate) finding: String,
    /// `None` if no remedy is needed, or if the finding names it.
    pub(crate) remedy: Option<&'static str>,
}

impl Check {
    pub fn ok(subject: &str, text: String) -> Self {
        Self::new(State::Ok, subject, text, "")
    }

    pub fn warn(subject: &str, text: String, remedy: &'static str) -> Self {
        Self::new(State::Warn, subject, text, remedy)
    }

    pub fn fail(subject: &str, text: String, remedy: &'static str) -> Self {
        Self::new(State::Fail, subject, text, remedy)
    }

    fn new(state: State, subject: &str, finding: String, remedy: &'static str) -> Self {
        Check { state, subject: subject.to_owned(), finding, remedy: (!remedy.is_empty()).then_some(remedy) }
    }
}

pub(crate) fn check(cluster: &Cluster) -> Vec<Check> {
    let (mut checks, mut lists) = (Vec::new(), Vec::new());
    for address in &cluster.namesrv {
        let subject = format!("NameServer {address}");
        match cluster
            .ok(address, request::GET_BROKER_CLUSTER_INFO, &[], b"")
            .and_then(|answer| parse::<ClusterInfo>(&answer))
        {
            Ok(info) => lists.push((subject, Vec::from_iter(info.broker_addr_table.values().flat_map(Broker::all_of)))),
            Err(failure) => checks.push(Check::fail(
                &subject,
                failure.text,
                "Check that it runs, that -n or NAMESRV_ADDR names it, and whether it needs --tls.",
            )),
        }
    }
    let mut brokers: Vec<&Broker> = Vec::new();
    for broker in lists.iter().flat_map(|list| &list.1) {
        brokers.extend((!brokers.contains(&broker)).then_some(broker));
    }
    for (subject, known) in &lists {
        let remedy = "List every NameServer in the namesrvAddr of every broker.";
        checks.push(match known.len() {
            0 => Check::fail(subject, "no broker is registered".to_owned(), remedy),
            count if count < brokers.len() => {
                Check::fail(subject, format!("knows {count} of {} brokers", brokers.len()), remedy)
            }
            count => Check::ok(subject, format!("responds; registered brokers: {count}")),
        });
    }
    checks.extend(cluster.missing_brokers().iter().map(of_missing));
    for broker in &brokers {
        let (subject, asked_ms) = (format!("{} at {}", broker.name, broker.address), now_ms());
        if !brokers.iter().any(|other| other.name == broker.name && other.id == 0) {
            checks.push(Check::fail(
                &subject,
                "has no master, so it takes no messages".to_owned(),
                "Start its master. In controller mode, see getSyncStateSet.",
            ));
        }
        match cluster.report_with_conflicts(broker, &Scope::Node) {
            Ok((report, conflicts)) => {
                checks.extend(of_broker(&subject, &report.node, (asked_ms, now_ms())));
                checks.extend(of_runtime_info(cluster, &report.node, broker, &subject));
                if broker.id == 0 {
                    checks.extend(of_members(&subject, conflicts));
                }
                // Apache's broker and earlier releases do not support `GET_TIER_STATUS`.
                checks.extend(cluster.tier_status(&broker.address).ok().and_then(|status| of_tier(&subject, status)));
            }
            Err(failure) if failure.code == Some(response::NO_PERMISSION) => {
                checks.push(Check::fail(&subject, failure.text, "Use a user with Get on the cluster."))
            }
            Err(failure) => checks.push(Check::fail(
                &subject,
                failure.text,
                "Clients connect to this address too: set brokerIP1 to one that they reach, and open the port.",
            )),
        }
    }
    checks.extend(agreement::compare(cluster, &brokers).into_iter().map(of_agreement));
    checks
}

fn of_agreement((name, differences): (&str, Outcome<Vec<String>>)) -> Check {
    match differences {
        Ok(found) if found.is_empty() => {
            Check::ok(name, "its replicas agree on the keys that should be equal".to_owned())
        }
        Ok(found) => Check::warn(name, format!("{}; give all replicas the same values", found.join("; ")), ""),
        Err(failure) => Check::warn(name, format!("its replicas' keys are not compared: {}", failure.text), ""),
    }
}

fn of_missing(broker: &MissingBroker) -> Check {
    let effect = if broker.is_group_gone { "its messages cannot be read" } else { "its group has one replica less" };
    Check::fail(
        &format!("{} at {}", broker.name, broker.address),
        format!("has been missing for {}, so {effect}", show_span(broker.missing_for_ms)),
        "Start it again. If it is retired, run uringmq admin forgetBroker -b NAME.",
    )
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
            vec![Check::ok(subject, "consumer groups are not checked: it does not compare their members".to_owned())]
        }
        Some([]) => vec![Check::ok(subject, "the members of each consumer group agree".to_owned())],
        Some(conflicts) => conflicts.iter().map(check).collect(),
    }
}

fn of_replicas(subject: &str, node: &Node, wanted: i32) -> Option<Check> {
    let in_sync = node.replication.in_sync_slave_nums + 1;
    let text = format!("has {in_sync} of {} replicas in sync", wanted.max(in_sync));
    let remedy = "Start its slaves, or wait until they have caught up. Until then, sends fail or have fewer copies.";
    (node.replication.master && wanted > 1)
        .then(|| if in_sync < wanted { Check::fail(subject, text, remedy) } else { Check::ok(subject, text) })
}

fn of_runtime_info(cluster: &Cluster, node: &Node, broker: &Broker, subject: &str) -> Vec<Check> {
    let answer = cluster.ok(&broker.address, request::GET_BROKER_RUNTIME_INFO, &[], b"");
    let table = match answer.and_then(|answer| parse::<KvTable>(&answer)) {
        Ok(info) => info.table,
        Err(failure) => {
            return vec![Check::warn(subject, format!("its findings are not checked: {}", failure.text), "Try again.")];
        }
    };
    let check = |(key, value): (String, String)| match key.strip_prefix("commitLogDiskRatio_") {
        Some(dir) if value.starts_with('-') => {
            Some(Check::fail(subject, format!("commit log directory {dir} is unavailable"), "Mount its disk again."))
        }
        None if key == "unconsumedExpiry" => {
            let remedy = "Start or add consumers, keep the log longer, or delete the group if it is unused.";
            Some(Check::warn(subject, value, remedy))
        }
        None if key == "wantedReplicas" => of_replicas(subject, node, value.parse().ok()?),
        None if key == "diskRefusesWrites" && value == "true" => {
            let remedy = "Free or add space. Sends resume by themselves.";
            Some(Check::fail(subject, "refuses sends because its disk is full".to_owned(), remedy))
        }
        None if key == "ioBackend" => Some(Check::ok(subject, format!("runs on {value}"))),
        None if key.starts_with("ioFallback.") => Some(Check::warn(subject, value, "")),
        _ => of_finding(subject, &key, &value),
    };
    table.into_iter().filter_map(check).collect()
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
    Some(match status.problem {
        problem if status.location.is_empty() => {
            Check::warn(subject, problem?, "Set tieredStoreUrl, or remove the attribute.")
        }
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

/// Runs the checks on one broker's report. `asked` holds the local times in ms just before the request and just after
/// the response, which are used to estimate clock skew.
fn of_broker(subject: &str, node: &Node, asked: (i64, i64)) -> Vec<Check> {
    let judge = |is_fine: bool, text: String, remedy| {
        if is_fine { Check::ok(subject, text) } else { Check::warn(subject, text, remedy) }
    };
    let mut checks = vec![match &node.unready {
        None => Check::ok(subject, format!("responds; {}, {}", node.version, node.role)),
        Some(why) => Check::fail(subject, why.clone(), "Its findings or its log name the cause."),
    }];
    for disk in &node.disks {
        let text = format!("the disk of {} is {:.0} % full", disk.path, disk.used * 100.0);
        let remedy = "Add space, or lower fileReservedTime. By default, unexpired messages are deleted from 85 %, and sends refused from 90 %.";
        checks.push(if disk.used >= DISK_RATIOS.1 {
            Check::fail(subject, text, remedy)
        } else {
            judge(disk.used < DISK_RATIOS.0, text, remedy)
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
        checks.push(Check::ok(subject, "clock, limits and keys are not checked: only UringMQ reports them".to_owned()));
        return checks;
    };
    let off_ms = (theirs - theirs.clamp(asked.0, asked.1.max(asked.0))).abs();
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
        assert_eq!(states(0.5, 8900, 65_536), [State::Ok; 4]);
        assert_eq!(states(0.8, 3000, 65_536), [State::Ok, State::Warn, State::Warn, State::Ok]);
        assert_eq!(states(0.95, 9500, 1024), [State::Ok, State::Fail, State::Warn, State::Warn]);
    }
}
