//! Parses and validates topic and group attributes: the `+key=value,-key` syntax, the supported keys, and which of them
//! may be changed. The functions are pure. The prefixes of the error messages are part of the compatibility contract.

use std::collections::BTreeMap;
use uringmq_config::typed::{InputError, Unit};
use uringmq_proto::body::topic::{
    DEDUP_BY, DEDUP_BY_KEY, DEDUP_WINDOW, DEDUP_WINDOW_S_MAX, QUEUE_TYPE, QUEUE_TYPE_BATCH, ROUTE_ALIASES, TopicConfig,
};
use uringmq_proto::names::{self, perm};
use uringmq_proto::queue_entry::QueueType;

/// Topic or group attributes. Keys have a `+` or `-` prefix in a change request, and none when stored.
pub type Attributes = BTreeMap<String, String>;

/// An invalid attribute change. The error text becomes the response remark.
#[derive(Debug, thiserror::Error)]
pub enum AttributeError {
    #[error("add/alter attribute format is wrong: {0}; write +key=value or -key; {keys}", keys = known_keys())]
    MalformedAdd(String),
    #[error("delete attribute format is wrong: {0}; write +key=value or -key; {keys}", keys = known_keys())]
    MalformedDelete(String),
    #[error("key duplication: {0}")]
    DuplicateKey(String),
    #[error("wrong format key: {0}")]
    MissingSign(String),
    #[error("only add attribute is supported while creating topic. key: {0}")]
    DeleteOnCreate(String),
    #[error("unsupported key: {0}; {keys}", keys = known_keys())]
    UnsupportedKey(String),
    #[error("attempt to update an unchangeable attribute. key: {0}")]
    Unchangeable(String),
    #[error("attempt to delete a nonexistent key: {0}")]
    NotPresent(String),
    #[error("boolean attribute format is wrong: {0}")]
    NotBoolean(String),
    #[error("value is not in set: {0:?}")]
    NotInSet(&'static [&'static str]),
    #[error("value is not in range({min}, {max}): {value}")]
    OutOfRange { min: i64, max: i64, value: String },
    #[error("route.aliases=true is refused for topic {topic}: {why}")]
    Aliases { topic: String, why: &'static str },
    #[error("{key} is '{value}'; {why}")]
    NotDuration { key: &'static str, value: String, why: InputError },
    #[error("{key} is '{value}'; {why}, or -{key} for no limit")]
    NotLimit { key: &'static str, value: String, why: InputError },
    #[error("{key} is '{value}'; expected a whole number without a unit")]
    NotNumber { key: &'static str, value: String },
}

/// The allowed values of an attribute.
enum Kind {
    OneOf(&'static [&'static str]),
    /// An integer in this inclusive range.
    Long(i64, i64),
    /// As `Long`, or a duration such as `365d`. The plain number is stored, because other brokers read only that.
    Duration(Unit, i64, i64),
    /// A duration of whole seconds. It is stored as typed, and a bare number gets the suffix `h`.
    Age,
    /// A size, stored as typed. A bare number is in bytes.
    Size,
    /// `true` or `false`, case-insensitive.
    Switch,
    Text,
}

/// The definition of a supported attribute.
struct Rule {
    key: &'static str,
    changeable: bool,
    kind: Kind,
}

pub(crate) const MESSAGE_TYPE: &str = "message.type";
pub const MIXED: &str = "MIXED";

pub const PRIORITY: &str = "PRIORITY";
const CLEANUP_POLICY: &str = "cleanup.policy";
pub const RESERVE_TIME: &str = "reserve.time";
const MAX_AGE: &str = "max.age";
const MAX_BYTES: &str = "max.bytes";
/// A hundred years.
const MAX_AGE_S_MAX: i64 = 36_525 * 86_400;
const COMPACTION: &str = "COMPACTION";
/// The percentage of a group's pops that read a priority topic's queues in priority order.
const PRIORITY_FACTOR: &str = "priority.factor";
const PRIORITY_FACTOR_DEFAULT: u32 = 100;
const LITE: &str = "LITE";
const LITE_EXPIRATION: &str = "lite.topic.expiration";
const LITE_PARENT: &str = "lite.bind.topic";
const LITE_MODEL: &str = "lite.sub.model";
const EXCLUSIVE: &str = "Exclusive";
const LITE_RESET_ON_EVICTION: &str = "lite.sub.reset.offset.exclusive";
const LITE_RESET_ON_LEAVING: &str = "lite.sub.reset.offset.unsubscribe";
const LITE_WILDCARD: &str = "lite.sub.wildcard";
pub(crate) const STRICT: &str = "subscription.strict";
pub(crate) const CONSUME_RATE: &str = "consume.rate";

const TOPIC_RULES: &[Rule] = &[
    Rule { key: QUEUE_TYPE, changeable: false, kind: Kind::OneOf(&[QUEUE_TYPE_BATCH, "SimpleCQ"]) },
    Rule { key: CLEANUP_POLICY, changeable: false, kind: Kind::OneOf(&["DELETE", COMPACTION]) },
    Rule {
        key: MESSAGE_TYPE,
        changeable: true,
        kind: Kind::OneOf(&["UNSPECIFIED", "NORMAL", "FIFO", "DELAY", "TRANSACTION", PRIORITY, LITE, MIXED]),
    },
    Rule { key: RESERVE_TIME, changeable: true, kind: Kind::Duration(Unit::HOURS, -1, i64::MAX) },
    Rule { key: MAX_AGE, changeable: true, kind: Kind::Age },
    Rule { key: MAX_BYTES, changeable: true, kind: Kind::Size },
    Rule { key: LITE_EXPIRATION, changeable: true, kind: Kind::Duration(Unit::MINUTES, -1, i64::MAX) },
    Rule { key: DEDUP_WINDOW, changeable: true, kind: Kind::Duration(Unit::SECONDS, 0, DEDUP_WINDOW_S_MAX as i64) },
    Rule { key: DEDUP_BY, changeable: true, kind: Kind::OneOf(&["ID", DEDUP_BY_KEY]) },
    Rule { key: ROUTE_ALIASES, changeable: true, kind: Kind::Switch },
];

/// The supported group attributes. The two `lite.sub.client.*` keys are stored but unused: a proxy enforces the
/// subscription quota, and UringMQ keeps no per-client event queue whose length could be limited.
const GROUP_RULES: &[Rule] = &[
    Rule { key: PRIORITY_FACTOR, changeable: true, kind: Kind::Long(0, 100) },
    Rule { key: STRICT, changeable: true, kind: Kind::Switch },
    Rule { key: CONSUME_RATE, changeable: true, kind: Kind::Long(1, 1_000_000_000) },
    Rule { key: LITE_PARENT, changeable: true, kind: Kind::Text },
    Rule { key: LITE_MODEL, changeable: true, kind: Kind::OneOf(&["Shared", EXCLUSIVE]) },
    Rule { key: LITE_RESET_ON_EVICTION, changeable: true, kind: Kind::Switch },
    Rule { key: LITE_RESET_ON_LEAVING, changeable: true, kind: Kind::Switch },
    Rule { key: "lite.sub.client.quota", changeable: true, kind: Kind::Long(-1, i64::MAX) },
    Rule { key: "lite.sub.client.max.event.cnt", changeable: true, kind: Kind::Long(10, i64::MAX) },
    Rule { key: LITE_WILDCARD, changeable: true, kind: Kind::Text },
];

/// Lists the keys with their values, for an error.
fn known_keys() -> String {
    let describe = |rule: &Rule| {
        let values = match rule.kind {
            Kind::OneOf(values) => values.join("|"),
            Kind::Long(..) => "NUMBER".to_owned(),
            Kind::Duration(unit, ..) => format!("{}|DURATION", unit.name().to_uppercase()),
            Kind::Age => "HOURS|DURATION".to_owned(),
            Kind::Size => "BYTES|SIZE".to_owned(),
            Kind::Switch => "true|false".to_owned(),
            Kind::Text => "TEXT".to_owned(),
        };
        format!("{}={values}", rule.key)
    };
    let [topics, groups] = [TOPIC_RULES, GROUP_RULES].map(|rules| Vec::from_iter(rules.iter().map(describe)).join(" "));
    format!("a topic takes {topics}, and a group takes {groups}")
}

/// Whether this is a priority topic, where each queue is a priority level.
pub fn is_priority(topic: &TopicConfig) -> bool {
    topic.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == PRIORITY)
}

/// Whether the topic is compacted, keeping only the newest message per key. Its messages must have a key.
pub fn is_compaction(topic: &TopicConfig) -> bool {
    topic.attributes.get(CLEANUP_POLICY).is_some_and(|policy| policy == COMPACTION)
}

/// Returns the topic's retention in tiered storage (`reserve.time`), in hours; `None` if the broker's default applies.
pub fn reserve_hours(topic: &TopicConfig) -> Option<u32> {
    topic.attributes.get(RESERVE_TIME)?.parse::<u64>().ok().map(|hours| u32::try_from(hours).unwrap_or(u32::MAX))
}

/// Gives a bare number the unit that `reserve.time` has too.
fn with_age_unit(text: &str) -> String {
    let text = text.trim();
    let is_bare = !text.is_empty() && text.chars().all(|c| c.is_ascii_digit() || matches!(c, '.' | '+'));
    if is_bare { format!("{text}h") } else { text.to_owned() }
}

fn parse_age_s(text: &str) -> Result<i64, InputError> {
    Unit::SECONDS.whole(&with_age_unit(text), &(1..=MAX_AGE_S_MAX)).map_err(|why| match why {
        InputError::Malformed { examples, .. } => InputError::Malformed { unit: Unit::HOURS.name(), examples },
        other => other,
    })
}

fn parse_size(text: &str) -> Result<u64, InputError> {
    Unit::BYTES.whole(text, &(1..=i64::MAX as u64))
}

/// The age at which the topic's messages are dropped (`max.age`).
pub fn max_age_ms(topic: &TopicConfig) -> Option<i64> {
    Some(parse_age_s(topic.attributes.get(MAX_AGE)?).ok()? * 1000)
}

/// The size beyond which the topic's oldest messages are dropped from this broker group (`max.bytes`).
pub fn max_bytes(topic: &TopicConfig) -> Option<u64> {
    parse_size(topic.attributes.get(MAX_BYTES)?).ok()
}

pub fn has_limit(topic: &TopicConfig) -> bool {
    max_age_ms(topic).is_some() || max_bytes(topic).is_some()
}

/// Whether a change of a topic sets or lowers a limit, and so can drop messages.
pub fn tightens_limit(before: &TopicConfig, after: &TopicConfig) -> bool {
    let limits = |topic| (max_age_ms(topic).unwrap_or(i64::MAX), max_bytes(topic).unwrap_or(u64::MAX));
    let ((age_before_ms, bytes_before), (age_ms, bytes)) = (limits(before), limits(after));
    age_ms < age_before_ms || bytes < bytes_before
}

/// Whether a change of a topic shortens its retention on disk, or in the tier. `tier_hours` is the tier's default, or 0
/// without one.
pub fn shortens_reserve(before: &TopicConfig, after: &TopicConfig, tier_hours: u32) -> bool {
    [0, tier_hours]
        .into_iter()
        .any(|unset| reserve_hours(after).unwrap_or(unset) < reserve_hours(before).unwrap_or(unset))
}

/// The percentage of the group's pops that read queues in priority order.
pub fn priority_factor(group: &Attributes) -> u32 {
    group.get(PRIORITY_FACTOR).and_then(|text| text.parse().ok()).unwrap_or(PRIORITY_FACTOR_DEFAULT)
}

/// When a group refuses members whose subscriptions differ from those of its first member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    Never,
    /// Once members that share their offsets disagree. Until then the group binds nobody, so it can change its filter
    /// between two deployments without a pause, and broadcasting members may differ.
    OnConflict,
    Always,
}

/// Tools read all topics as the system's groups, and commit nothing.
pub fn strictness(name: &str, group: &Attributes) -> Strictness {
    match group.get(STRICT) {
        Some(text) if text.eq_ignore_ascii_case("true") => Strictness::Always,
        None if !names::is_system_group(name) => Strictness::OnConflict,
        _ => Strictness::Never,
    }
}

/// The most messages per second that this broker delivers to the group.
pub fn consume_rate(group: &Attributes) -> Option<u32> {
    group.get(CONSUME_RATE)?.parse().ok().filter(|rate| *rate > 0)
}

/// Whether the topic is a parent of lite topics.
pub fn is_lite(topic: &TopicConfig) -> bool {
    topic.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == LITE)
}

/// The minutes without a message after which the topic's lite topics expire. 0 or less means never.
pub fn lite_minutes(topic: &TopicConfig) -> i32 {
    topic.attributes.get(LITE_EXPIRATION).and_then(|text| text.parse().ok()).unwrap_or(-1)
}

/// The topic whose lite topics the group consumes.
pub fn lite_parent(group: &Attributes) -> Option<&str> {
    group.get(LITE_PARENT).map(String::as_str)
}

/// A group's settings for lite topic subscriptions.
#[derive(Clone, Copy)]
pub struct LiteRules {
    /// A new subscriber evicts the lite topic's previous subscriber.
    pub exclusive: bool,
    /// An eviction resets the group's offset to the lite topic's first message.
    pub reset_on_eviction: bool,
    /// Unsubscribing resets the group's offset to the lite topic's first message.
    pub reset_on_leaving: bool,
    /// The group subscribes to all lite topics of its parent topic.
    pub wildcard: bool,
}

impl LiteRules {
    /// Reads the settings from a group's attributes.
    pub fn of(group: &Attributes) -> Self {
        let is = |key: &str, value| group.get(key).is_some_and(|text| text.eq_ignore_ascii_case(value));
        LiteRules {
            exclusive: is(LITE_MODEL, EXCLUSIVE),
            reset_on_eviction: is(LITE_RESET_ON_EVICTION, "true"),
            reset_on_leaving: is(LITE_RESET_ON_LEAVING, "true"),
            wildcard: group.contains_key(LITE_WILDCARD),
        }
    }
}

/// Returns the topic's consume queue format, from its `queue.type` attribute.
pub fn form_of(topic: &TopicConfig) -> QueueType {
    if topic.attributes.get(QUEUE_TYPE).is_some_and(|kind| kind == QUEUE_TYPE_BATCH) {
        QueueType::Batch
    } else {
        QueueType::Plain
    }
}

/// Parses attribute changes, keeping each key's prefix: `+a=b,-c` maps `+a` to `b` and `-c` to an empty string. Blank
/// text gives an empty map.
///
/// # Errors
/// Fails if an item is neither `+key=value` nor `-key`, or if a key appears twice.
pub fn parse_changes(text: &str) -> Result<Attributes, AttributeError> {
    let mut signed = Attributes::new();
    // Trailing empty items are ignored, as in Java's `String.split`.
    let items = text.trim_end_matches(',');
    if items.trim().is_empty() {
        return Ok(signed);
    }
    for piece in items.split(',') {
        let (key, value) = match piece.split_once('=') {
            Some((key, value)) if key.starts_with('+') => (key, value),
            Some(_) => return Err(AttributeError::MalformedAdd(piece.to_owned())),
            None if piece.starts_with('-') => (piece, ""),
            None => return Err(AttributeError::MalformedDelete(piece.to_owned())),
        };
        let bare = &key[1..];
        if bare.is_empty() {
            return Err(AttributeError::MalformedAdd(piece.to_owned()));
        }
        if signed.keys().any(|other| &other[1..] == bare) {
            return Err(AttributeError::DuplicateKey(bare.to_owned()));
        }
        signed.insert(key.to_owned(), value.to_owned());
    }
    Ok(signed)
}

/// Returns a topic's attributes after applying the `+key` and `-key` changes in `signed`. `current` is `None` for a new
/// topic.
pub fn apply_to_topic(current: Option<&Attributes>, signed: &Attributes) -> Result<Attributes, AttributeError> {
    alter(TOPIC_RULES, current, signed)
}

/// Refuses `route.aliases` where it would do harm or nothing. `can_forward` is whether this group's slaves forward.
pub fn check_aliases(topic: &TopicConfig, is_static: bool, can_forward: bool) -> Result<(), AttributeError> {
    if !topic.has_aliases() {
        return Ok(());
    }
    let is_fifo = topic.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "FIFO");
    let why = if topic.order || is_fifo || is_lite(topic) {
        "it is ordered, FIFO or LITE, and such sends are not retried on another broker"
    } else if topic.topic_name.starts_with(names::RETRY_PREFIX) || topic.perm & perm::INHERIT != 0 {
        "clients find the masters by the route of a retry topic, or of a template for new topics"
    } else if is_static {
        "producers of a static topic use only the queues of its mapping"
    } else if !can_forward {
        "it needs enableControllerMode=true and forwardToMaster=true"
    } else {
        return Ok(());
    };
    Err(AttributeError::Aliases { topic: topic.topic_name.clone(), why })
}

pub fn aliases_warning(topic: &TopicConfig) -> Option<String> {
    (topic.has_aliases() && topic.dedup_window_s() == 0).then(|| {
        format!("topic {} has route.aliases but no dedup.window, so a retry can be stored twice", topic.topic_name)
    })
}

/// As [`apply_to_topic`] for a subscription group.
pub fn apply_to_group(current: Option<&Attributes>, signed: &Attributes) -> Result<Attributes, AttributeError> {
    alter(GROUP_RULES, current, signed)
}

fn alter(rules: &[Rule], current: Option<&Attributes>, signed: &Attributes) -> Result<Attributes, AttributeError> {
    let mut after = current.cloned().unwrap_or_default();
    for (signed_key, value) in signed {
        let (sign, key) = match signed_key.chars().next() {
            Some(sign @ ('+' | '-')) => (sign, &signed_key[1..]),
            _ => return Err(AttributeError::MissingSign(signed_key.to_owned())),
        };
        if current.is_none() && sign == '-' {
            return Err(AttributeError::DeleteOnCreate(key.to_owned()));
        }
        let Some(rule) = rules.iter().find(|rule| rule.key == key) else {
            return Err(AttributeError::UnsupportedKey(key.to_owned()));
        };
        let unchanged = sign == '+' && after.get(key) == Some(value);
        if current.is_some() && !rule.changeable && !unchanged {
            return Err(AttributeError::Unchangeable(key.to_owned()));
        }
        if sign == '-' {
            if after.remove(key).is_none() {
                return Err(AttributeError::NotPresent(key.to_owned()));
            }
            continue;
        }
        let value = stored_form(rule, value)?;
        check_value(rule, &value)?;
        after.insert(key.to_owned(), value);
    }
    Ok(after)
}

fn stored_form(rule: &Rule, value: &str) -> Result<String, AttributeError> {
    let not_limit = |why| AttributeError::NotLimit { key: rule.key, value: value.to_owned(), why };
    match rule.kind {
        Kind::Age => parse_age_s(value).map(|_| with_age_unit(value)).map_err(not_limit),
        Kind::Size => parse_size(value).map(|_| value.trim().to_owned()).map_err(not_limit),
        // A plain number that is out of range gets Apache's remark.
        Kind::Duration(unit, min, max) if value.parse::<i128>().is_err() => match unit.whole(value, &(min..=max)) {
            Ok(number) => Ok(number.to_string()),
            Err(why) => Err(AttributeError::NotDuration { key: rule.key, value: value.to_owned(), why }),
        },
        Kind::Long(..) if value.parse::<i128>().is_err() => {
            Err(AttributeError::NotNumber { key: rule.key, value: value.to_owned() })
        }
        _ => Ok(value.to_owned()),
    }
}

fn check_value(rule: &Rule, value: &str) -> Result<(), AttributeError> {
    match rule.kind {
        Kind::OneOf(values) if values.contains(&value) => Ok(()),
        Kind::OneOf(values) => Err(AttributeError::NotInSet(values)),
        Kind::Long(min, max) | Kind::Duration(_, min, max) => match value.parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(()),
            _ => Err(AttributeError::OutOfRange { min, max, value: value.to_owned() }),
        },
        Kind::Switch if ["true", "false"].iter().any(|known| value.eq_ignore_ascii_case(known)) => Ok(()),
        Kind::Switch => Err(AttributeError::NotBoolean(value.to_owned())),
        Kind::Age | Kind::Size | Kind::Text => Ok(()),
    }
}

/// Whether the changes set `message.type` to `MIXED`.
pub(crate) fn asks_mixed(signed: &Attributes) -> bool {
    ["+message.type", MESSAGE_TYPE].iter().any(|key| signed.get(*key).is_some_and(|value| value == MIXED))
}

#[cfg(test)]
mod tests;
