//! Describes what holds space on the disk, with the commands that free it.
//!
//! Operators paste these commands. So names are quoted for a shell, a command that drops messages has `--dry-run`, and
//! a limit is a placeholder, which is refused until it is replaced.
use crate::delivery::owed::{Holder, Reason};
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_monitor::report::show_bytes;
use uringmq_proto::names;

/// A flag with its value, as a shell needs it. Names may contain `|`, and begin with `-`.
fn flag(letter: char, name: &str) -> String {
    let separator = if name.starts_with('-') { '=' } else { ' ' };
    if name.chars().all(|c| c.is_ascii_alphanumeric() || "%+-_".contains(c)) {
        format!("-{letter}{separator}{name}")
    } else {
        format!("-{letter}{separator}'{}'", name.replace('\'', "'\\''"))
    }
}

fn purge_command(topic: &str) -> String {
    format!("uringmq admin purgeTopic {} --dry-run", flag('t', topic))
}

pub(super) fn dead_letter_remedy(group: &str) -> String {
    let redrive = format!("uringmq admin dlq redrive {} --dry-run", flag('g', group));
    let purge = purge_command(&names::dlq_topic(group));
    format!("send them again ({redrive}), or drop them ({purge})")
}

/// Names the holder and its remedy. `has_members` says whether a group has any.
pub(super) fn describe(holder: &Holder, has_members: impl Fn(&str) -> bool) -> String {
    let (topic, size) = (&*holder.topic, show_bytes(holder.bytes));
    // These can be neither purged nor limited.
    if names::is_system_topic(topic) || names::is_light_queue(topic) {
        return format!("topic {topic} holds the most, {size}; add space");
    }
    let limit = format!("uringmq admin updateTopic {} -a +max.bytes=SIZE", flag('t', topic));
    let purge = purge_command(topic);
    match (&holder.reason, topic.strip_prefix(names::DLQ_PREFIX)) {
        (Reason::Group(group), _) => {
            let skip =
                format!("uringmq admin skipAccumulatedMessage {} {} --dry-run", flag('g', group), flag('t', topic));
            if has_members(group) {
                return format!(
                    "group {group} holds the most, {size} of topic {topic}; add consumers, or skip its backlog ({skip})"
                );
            }
            // Deleting the group may free nothing: another may lag as well, and a topic without groups counts as unread.
            format!(
                "group {group} has no members and holds the most, {size} of topic {topic}; start it, skip its backlog \
                 ({skip}), or empty the topic for all its groups ({purge})"
            )
        }
        (Reason::DeadLetters, Some(group)) => {
            format!("the dead letters of group {group} hold the most, {size}; {}", dead_letter_remedy(group))
        }
        (Reason::ReserveTime, _) => {
            format!("topic {topic} holds the most, {size}; shorten its reserve.time, or limit it ({limit})")
        }
        (Reason::NoGroup, _) => format!(
            "topic {topic} has no consumer group and holds the most, {size}; empty it ({purge}), or limit it ({limit})"
        ),
        (Reason::Compaction | Reason::DeadLetters, _) => {
            format!("topic {topic} holds the most, {size}; empty it ({purge}), or limit it ({limit})")
        }
    }
}

pub(super) fn add_metric(holder: &Holder, out: &mut Metrics) {
    let (cause, group) = match &holder.reason {
        Reason::Group(group) => ("backlog", &**group),
        Reason::DeadLetters => ("dead_letters", holder.topic.strip_prefix(names::DLQ_PREFIX).unwrap_or_default()),
        Reason::ReserveTime => ("reserve_time", ""),
        Reason::Compaction => ("compaction", ""),
        Reason::NoGroup => ("no_group", ""),
    };
    out.add(m::DISK_HELD, &[&holder.topic, cause, group], holder.bytes as f64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_word_of_a_command() {
        for (name, word) in
            [("%DLQ%a_b-1", "-t %DLQ%a_b-1"), ("a|reboot", "-t 'a|reboot'"), ("-y", "-t=-y"), ("a'b", r"-t 'a'\''b'")]
        {
            assert_eq!(flag('t', name), word);
        }
    }

    #[test]
    fn each_holder_is_named_with_the_command_that_frees_it() {
        let group = |name: &str| Reason::Group(name.into());
        for (topic, reason, said, unsaid) in [
            ("T", group("busy"), "(uringmq admin skipAccumulatedMessage -g busy -t T --dry-run)", "purgeTopic"),
            ("T", group("a|b"), "its groups (uringmq admin purgeTopic -t T --dry-run)", "deleteSubGroup"),
            ("%DLQ%g", Reason::DeadLetters, "(uringmq admin dlq redrive -g g --dry-run)", "max.bytes"),
            ("T", Reason::ReserveTime, "(uringmq admin updateTopic -t T -a +max.bytes=SIZE)", "purgeTopic"),
            ("T", Reason::NoGroup, "(uringmq admin purgeTopic -t T --dry-run)", "skip"),
            ("T", Reason::Compaction, "+max.bytes=SIZE", "reserve.time"),
            (names::SCHEDULE_TOPIC, Reason::NoGroup, "add space", "uringmq admin"),
        ] {
            let text = describe(&Holder { topic: topic.into(), reason, bytes: 3 << 30, logged_bytes: 0 }, |group| {
                group == "busy"
            });
            assert!(text.contains(said) && text.contains("3.0 GiB") && !text.contains(unsaid), "{text}");
        }
    }
}
