//! Diagnoses why a consumer group is lagging, from one broker's report on the group.
//!
//! A report with the scope of one group has that group as its only one. It has a [`Subscription`] row for each topic
//! that the group consumes, with the lag in each queue. `rows::group_details` joins the findings of all brokers.
use crate::time::show_span;
use serde::Serialize;
use std::collections::BTreeMap;
use uringmq_monitor::conflicts::{Kind, list};
use uringmq_monitor::report::{Group, Queue, Report, Subscription};
use uringmq_proto::names::perm;

/// The time after which a queue counts as idle or stuck. It exceeds both the clients' long-polling time and their
/// rebalance interval.
const IDLE_MS: i64 = 30_000;

/// A group is too slow if it consumes less than this share of what is sent.
const KEEPING_UP_RATIO: f64 = 0.9;

#[derive(Serialize)]
pub struct Finding {
    pub(crate) cause: String,
    pub(crate) remedy: &'static str,
}

/// The remedy for a conflict between the members of a group.
pub(crate) fn remedy(kind: Kind) -> &'static str {
    match kind {
        Kind::Subscriptions => {
            "Give all members the same topics and filters, or use separate groups. Until then, queues are left unread or messages are skipped."
        }
        Kind::ClientId => "Give each consumer its own instanceName.",
        Kind::Refused => {
            "Correct or stop the refused members. To change the group's subscriptions, stop all of its other members."
        }
        Kind::Skipped => "Once the members agree, resetOffsetByTime delivers these messages, and repeats the others.",
        Kind::UntakenReset => "A member takes the reset with its next pull. Restart one that stays stuck.",
        Kind::RateLimit => {
            "Raise it with updateSubGroup --attributes +consume.rate=N, or remove it with --attributes=-consume.rate. More consumers will not help."
        }
        _ => "Read the broker's log.",
    }
}

/// If the group `is_limited` by its consume rate, leaves out the signs of slowness that the limit explains.
pub(super) fn of(report: &Report, is_limited: bool) -> Vec<Finding> {
    let Some(group) = report.groups.first() else { return Vec::new() };
    let mut found = of_group(report, group);
    for row in report.subscriptions.iter().filter(|row| has_lag(row)) {
        found.extend(of_lagging_topic(report, group, row, is_limited));
    }
    found
}

fn has_lag(row: &Subscription) -> bool {
    row.lag.is_some_and(|lag| lag > 0)
}

/// The causes that lie in the group's settings or members.
fn of_group(report: &Report, group: &Group) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |cause: String, remedy| found.push(Finding { cause, remedy });
    if group.is_disabled {
        add("Consuming is disabled for the group.".to_owned(), "Enable it with updateSubGroup -s true.");
    }
    if group.members.is_empty() && report.subscriptions.iter().any(has_lag) {
        add(
            "No consumer of the group is connected.".to_owned(),
            "Start its consumers, and check their NameServer address and group name.",
        );
    }
    let pulled_only = |row: &&Subscription| group.members.is_empty() && row.lag.is_none() && row.got.messages > 0;
    for row in report.subscriptions.iter().filter(pulled_only) {
        add(
            format!(
                "The group has pulled from {} on {}, and has no offsets there, so its lag is unknown.",
                row.topic, report.node.name
            ),
            "Unless it broadcasts, its consumers stopped before their first commit, and will start again where they began.",
        );
    }
    found
}

/// The causes of the lag on the topic of `row`: a ban on reading it, faults of single queues, or else slowness.
fn of_lagging_topic(report: &Report, group: &Group, row: &Subscription, is_limited: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |cause: String, remedy| found.push(Finding { cause, remedy });
    let topic = report.topics.iter().find(|topic| topic.name == row.topic);
    let (name, broker) = (&row.topic, &report.node.name);
    if topic.is_some_and(|topic| topic.perm & perm::READ == 0) {
        add(format!("{name} on {broker} is not readable."), "Allow reading with updateTopicPerm -p 6.");
    } else if group.forbidden_topics.iter().any(|name| **name == *row.topic) {
        add(
            format!("The group is forbidden to read {name} on {broker}."),
            "Allow it again with uringmq admin allowReading -g GROUP -t TOPIC.",
        );
    }
    // The report on an Apache broker, which has no `now_time`, lacks the locks and pull times of queues.
    let knows_pulls = report.node.now_time.is_some();
    let read_queues = topic.map(|topic| topic.read_queues);
    let causes = if knows_pulls { of_queues(group, row, read_queues, is_limited) } else { BTreeMap::new() };
    let is_explained = is_limited || !causes.is_empty() || group.members.is_empty();
    for ((what, remedy), queues) in causes {
        add(
            format!(
                "Queue{} {} of {name} on {broker}: {what}.",
                if queues.len() > 1 { "s" } else { "" },
                list(&queues)
            ),
            remedy,
        );
    }
    // A group that filters consumes less than is sent, so only the age of its lag shows that it is too slow.
    let takes_all = group.members.iter().any(|member| member.subscribes.contains(&format!("{name} (*)")));
    let may_be_slow = !is_explained && (takes_all || row.age_ms > Some(IDLE_MS));
    let rate = topic.map_or(0.0, |topic| topic.put.rate);
    if may_be_slow && row.got.rate < rate * KEEPING_UP_RATIO {
        add(
            format!(
                "{name} on {broker} gets {rate:.1} messages per second, and the group consumes {:.1}.",
                row.got.rate
            ),
            "Add consumer threads, or members up to the number of queues.",
        );
    }
    found
}

/// Groups the ids of the lagging queues by cause and remedy. `read_queues` is the topic's `readQueueNums`, if known.
fn of_queues(
    group: &Group,
    row: &Subscription,
    read_queues: Option<i32>,
    is_limited: bool,
) -> BTreeMap<(String, &'static str), Vec<String>> {
    let mut causes: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for queue in row.queues.iter().filter(|queue| queue.lag() > 0) {
        let hidden = read_queues.filter(|count| i64::from(queue.id) >= i64::from(*count)).map(|read_queues| {
            (
                format!("hidden from consumers, because readQueueNums is {read_queues}"),
                "Raise it with updateTopic -r until these queues are consumed.",
            )
        });
        if let Some(cause) = hidden.or_else(|| of_queue(group, queue, is_limited)) {
            causes.entry(cause).or_default().push(queue.id.to_string());
        }
    }
    causes
}

/// The most specific cause of one queue's lag, with its remedy. A consumer that consumes in order holds a lock on each
/// of its queues.
fn of_queue(group: &Group, queue: &Queue, is_limited: bool) -> Option<(String, &'static str)> {
    // How long the oldest unconsumed message has waited, if that is suspicious.
    let waited = queue.age_ms.filter(|age| *age > IDLE_MS && !is_limited).map(show_span);
    match (&queue.lock, waited) {
        (Some(lock), _) if !group.members.iter().any(|member| *member.id == *lock.holder) => Some((
            format!("locked by {}, which is not a member of the group", lock.holder),
            "By default, the lock expires a minute after its last renewal. If it does not, stop that client.",
        )),
        _ if group.members.is_empty() => None,
        (Some(lock), Some(waited)) => Some((
            format!("locked by {}, and the next message has waited {waited}", lock.holder),
            "That member consumes in order, so one slow or failing message holds up the queue. Read its log.",
        )),
        (None, Some(waited)) if queue.in_flight > 0 => Some((
            format!(
                "{} has pulled a message that is {waited} old and not committed",
                queue.puller.as_deref().unwrap_or("a client")
            ),
            "The consumer is catching up, or is stuck if the committed offset stands still. See consumerStatus -s.",
        )),
        _ if queue.idle_ms.is_none_or(|idle| idle > IDLE_MS) => Some((
            "no consumer is pulling".to_owned(),
            "Check that the members have different client ids, the same subscriptions and the same allocation strategy.",
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_monitor::report::{Lock, Member, Topic, Traffic};

    fn causes(queue: Queue, members: &[(&str, &str)]) -> Vec<String> {
        let member =
            |(id, text): &(&str, &str)| Member { id: (*id).into(), subscribes: (*text).into(), ..Member::default() };
        let mut row = Subscription {
            topic: "T".into(),
            queues: vec![Queue { id: 3, end: 9, ..queue }],
            ..Subscription::default()
        };
        row.add_up();
        let mut report = Report { subscriptions: vec![row], ..Report::default() };
        (report.node.name, report.node.now_time) = ("b".to_owned(), Some(1));
        report.groups.push(Group { members: members.iter().map(member).collect(), ..Group::default() });
        report.topics.push(Topic {
            name: "T".into(),
            read_queues: 4,
            perm: 6,
            put: Traffic { rate: 5.0, ..Traffic::default() },
            ..Topic::default()
        });
        of(&report, false).into_iter().map(|finding| finding.cause).collect()
    }

    #[test]
    fn a_group_that_filters_is_slow_only_if_its_lag_is_old() {
        let with_age = |age_ms| {
            causes(Queue { idle_ms: Some(10), age_ms: Some(age_ms), ..Queue::default() }, &[("a", "T (paid)")])
        };
        assert_eq!((with_age(20_000).len(), with_age(40_000).len()), (0, 1));
    }

    #[test]
    fn each_cause_is_named() {
        let (one, pulled) = ([("a", "T (*)")], Queue { idle_ms: Some(10), ..Queue::default() });
        let lock = |holder: &str| Some(Lock { holder: holder.to_owned(), expires_in_ms: 1 });
        let old = Queue { age_ms: Some(60_000), in_flight: 1, puller: Some("a".into()), ..pulled.clone() };
        assert_eq!(causes(Queue::default(), &[]), ["No consumer of the group is connected."]);
        assert_eq!(causes(Queue::default(), &one), ["Queue 3 of T on b: no consumer is pulling."]);
        assert_eq!(causes(pulled.clone(), &one), ["T on b gets 5.0 messages per second, and the group consumes 0.0."]);
        assert_eq!(
            causes(old.clone(), &one),
            ["Queue 3 of T on b: a has pulled a message that is 60 s old and not committed."]
        );
        assert_eq!(
            causes(Queue { lock: lock("a"), ..old }, &one),
            ["Queue 3 of T on b: locked by a, and the next message has waited 60 s."]
        );
        assert_eq!(
            causes(Queue { lock: lock("z"), ..pulled }, &one),
            ["Queue 3 of T on b: locked by z, which is not a member of the group."]
        );
    }
}
