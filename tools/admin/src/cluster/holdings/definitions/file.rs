//! The format of a file of definitions, and the rows that each entry stands for.
//!
//! An entry is checked with the broker's own rules, which also give the stored form of a value such as `7d`.
use super::yaml::{self, END, Given, List, Named, Variants};
use crate::cluster::Outcome;
use crate::cluster::attributes::spelled;
use crate::cluster::edits::{growing_retries, listed_retries, set};
use crate::cluster::settings::new_topic;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fmt};
use uringmq_base::text_file;
use uringmq_broker_rules::config::{BrokerConfig, GROUP_KEYS};
use uringmq_broker_rules::metadata::attributes::{self, AttributeError, Attributes};
use uringmq_broker_rules::metadata::ranges;
use uringmq_config::settings::update::{Pending, Update};
use uringmq_proto::body::group::{GroupRetryPolicy, RetryPolicyType, SubscriptionGroupConfig};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::names;
use uringmq_security::acl::Preview;
use uringmq_security::acl::wire::{AclInfo, EntryInfo, PolicyInfo, UserInfo};

/// The first line of a dump. A file that starts with it is refused without the end marker.
pub(super) const HEAD: &str =
    "# Definitions for `uringmq admin apply`. Keep the last line, `...`: it shows that the file is whole.";
const BROKERS: &str = "brokers";

/// A file that has been read. Its entries are checked when a plan is made.
pub struct Definitions {
    pub(super) sections: Sections,
    /// Whether it ends with YAML's end marker, and so has not been cut off.
    pub(super) is_whole: bool,
    /// The directory to which the paths of passwords are relative.
    pub(super) directory: PathBuf,
}

/// A section that is absent is not managed by the file, and so is never pruned.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "the sections settings, topics, groups or users")]
pub(super) struct Sections {
    pub settings: Option<Variants<Settings>>,
    pub topics: Option<Named<Variants<Topic>>>,
    pub groups: Option<Named<Variants<Group>>>,
    pub users: Option<Named<Variants<User>>>,
}

impl Definitions {
    pub fn read(path: &Path) -> Outcome<Self> {
        Self::read_with(path, path.parent().unwrap_or(path))
    }

    /// Reads standard input. Its paths are relative to the working directory.
    pub fn read_input() -> Outcome<Self> {
        Self::read_with(Path::new("/dev/stdin"), Path::new(""))
    }

    fn read_with(path: &Path, directory: &Path) -> Outcome<Self> {
        let text = text_file::read(path).map_err(|error| error.to_string());
        let parsed = text.and_then(|text| Self::parse(&text, directory));
        Ok(parsed.map_err(|why| format!("{}: {why}", path.display()))?)
    }

    pub(super) fn parse(text: &str, directory: &Path) -> Result<Self, String> {
        let is_whole = yaml::has_end(text);
        if text.starts_with(HEAD) && !is_whole {
            return Err(format!("it starts as a dump, but its last line is not '{END}', so it may be cut off"));
        }
        let sections: Sections = yaml::parse(text)?;
        if let Sections { settings: None, topics: None, groups: None, users: None } = sections {
            return Err("it defines nothing; write settings, topics, groups or users".to_owned());
        }
        Ok(Definitions { sections, is_whole, directory: directory.to_owned() })
    }
}

/// A definition that can be limited to some broker groups.
pub(super) trait Placed {
    /// `None` stands for all groups that no other variant names.
    fn brokers(&self) -> Option<&List>;
}

macro_rules! placed {
    ($($entry:ty),*) => {$(
        impl Placed for $entry {
            fn brokers(&self) -> Option<&List> {
                self.brokers.as_ref()
            }
        }
    )*};
}
placed!(Settings, Topic, Group, User);

/// Unlike serde's own rule for an `Option`, this refuses a key without a value.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Option<T>, D::Error> {
    T::deserialize(input).map(Some)
}

/// The keys that the replicas of a broker group share, with their values as a broker shows them.
#[derive(Default)]
pub(super) struct Settings {
    brokers: Option<List>,
    pub values: BTreeMap<String, String>,
}

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_map(Settings::default())
    }
}

impl<'de> Visitor<'de> for Settings {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lines 'KEY: VALUE'")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some(key) = fields.next_key::<String>()? {
            let is_repeated = if key == BROKERS {
                self.brokers.replace(fields.next_value()?).is_some()
            } else {
                let Given(typed) = fields.next_value::<Given<String>>()?;
                let value = shown_setting(&key, &typed.unwrap_or_default()).map_err(A::Error::custom)?;
                self.values.insert(key.clone(), value).is_some()
            };
            if is_repeated {
                return Err(A::Error::custom(format!("{key} occurs twice in the entries that start")));
            }
        }
        Ok(self)
    }
}

fn shown_setting(key: &str, typed: &str) -> Result<String, String> {
    if !GROUP_KEYS.contains_key(key) {
        let known = Vec::from_iter(GROUP_KEYS.keys().copied()).join(", ");
        return Err(format!("{key} is not a setting of a broker group; those are {known}"));
    }
    let mut update = Update::new(&BrokerConfig::default(), &Pending::new());
    update.set(key, typed).map_err(|why| format!("{key} = '{typed}' {why}"))?;
    Ok(update.next.group_values().remove(key).expect("a key of the group"))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "the keys of a topic")]
pub(super) struct Topic {
    #[serde(deserialize_with = "present")]
    brokers: Option<List>,
    queues: Given<i32>,
    read_queue_nums: Given<i32>,
    write_queue_nums: Given<i32>,
    perm: Given<i32>,
    order: Given<bool>,
    topic_sys_flag: Given<i32>,
    attributes: Named<Given<String>>,
}

/// Returns the attributes as `rule`, the broker's for a topic or a group, would store them.
fn stored(
    given: &Named<Given<String>>,
    rule: fn(Option<&Attributes>, &Attributes) -> Result<Attributes, AttributeError>,
) -> Result<Attributes, String> {
    let mut all = Attributes::new();
    for (key, Given(value)) in &given.0 {
        let change = Attributes::from([(format!("+{key}"), spelled(key, value.as_deref().unwrap_or_default()))]);
        all.extend(rule(None, &change).map_err(|error| format!("attribute {key}: {error}"))?);
    }
    Ok(all)
}

impl Topic {
    pub(super) fn config(&self, name: &str) -> Result<TopicConfig, String> {
        names::check_topic(name).map_err(|error| error.to_string())?;
        let mut config = new_topic(name);
        set(&mut config.read_queue_nums, self.read_queue_nums.0.or(self.queues.0));
        set(&mut config.write_queue_nums, self.write_queue_nums.0.or(self.queues.0));
        set(&mut config.perm, self.perm.0);
        set(&mut config.order, self.order.0);
        set(&mut config.topic_sys_flag, self.topic_sys_flag.0);
        config.attributes = stored(&self.attributes, attributes::apply_to_topic)?;
        ranges::check_topic(&config).and_then(|()| ranges::check_topic_size(&config, None)).map_err(|it| it.remark)?;
        Ok(config)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "the keys of a group")]
pub(super) struct Group {
    #[serde(deserialize_with = "present")]
    brokers: Option<List>,
    consume_enable: Given<bool>,
    consume_broadcast_enable: Given<bool>,
    consume_from_min_enable: Given<bool>,
    consume_message_orderly: Given<bool>,
    consume_timeout_minute: Given<i32>,
    retry_max_times: Given<i32>,
    retry_queue_nums: Given<i32>,
    #[serde(deserialize_with = "present")]
    retry_delays: Option<List>,
    #[serde(deserialize_with = "present")]
    retry_backoff: Option<Backoff>,
    broker_id: Given<i64>,
    which_broker_when_consume_slowly: Given<i64>,
    notify_consumer_ids_changed_enable: Given<bool>,
    group_sys_flag: Given<i32>,
    attributes: Named<Given<String>>,
    pub forbidden_topics: List,
    pub pop_topics: Named<Pop>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "initial, max and multiplier")]
struct Backoff {
    initial: Given<String>,
    max: Given<String>,
    multiplier: Given<i64>,
}

/// The request mode `POP` of a group on one topic.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "{} or popShareQueueNum")]
pub(super) struct Pop {
    pub pop_share_queue_num: Given<i32>,
}

impl Group {
    /// The defaults are those of a group that its first consumer has created.
    pub(super) fn config(&self, name: &str) -> Result<SubscriptionGroupConfig, String> {
        names::check_group(name).map_err(|error| error.to_string())?;
        let mut config = SubscriptionGroupConfig::new(name);
        set(&mut config.consume_enable, self.consume_enable.0);
        set(&mut config.consume_broadcast_enable, self.consume_broadcast_enable.0);
        set(&mut config.consume_from_min_enable, self.consume_from_min_enable.0);
        set(&mut config.consume_message_orderly, self.consume_message_orderly.0);
        config.ignores_order = self.consume_message_orderly.0 == Some(false);
        set(&mut config.consume_timeout_minute, self.consume_timeout_minute.0);
        set(&mut config.retry_max_times, self.retry_max_times.0);
        set(&mut config.retry_queue_nums, self.retry_queue_nums.0);
        set(&mut config.broker_id, self.broker_id.0);
        set(&mut config.which_broker_when_consume_slowly, self.which_broker_when_consume_slowly.0);
        set(&mut config.notify_consumer_ids_changed_enable, self.notify_consumer_ids_changed_enable.0);
        set(&mut config.group_sys_flag, self.group_sys_flag.0);
        config.group_retry_policy = self.retry_policy()?;
        config.attributes = stored(&self.attributes, attributes::apply_to_group)?;
        ranges::check_group(&config).and_then(|()| ranges::check_group_size(&config, None)).map_err(|it| it.remark)?;
        Ok(config)
    }

    fn retry_policy(&self) -> Result<GroupRetryPolicy, String> {
        match (&self.retry_delays, &self.retry_backoff) {
            (Some(_), Some(_)) => Err("give either retryDelays or retryBackoff".to_owned()),
            (Some(List(delays)), None) => listed_retries(delays.iter().map(String::as_str)),
            (None, Some(given)) => {
                growing_retries(given.initial.0.as_deref(), given.max.0.as_deref(), given.multiplier.0)
            }
            (None, None) => Ok(GroupRetryPolicy::default()),
        }
    }
}

/// The part of a retry policy that takes effect, which is all that a file can express.
pub(super) fn in_effect(policy: &GroupRetryPolicy) -> GroupRetryPolicy {
    let mut policy = policy.clone();
    if policy.kind == RetryPolicyType::Exponential {
        policy.customized_retry_policy = None;
        policy.exponential_retry_policy.get_or_insert_default();
    } else {
        policy.exponential_retry_policy = None;
    }
    policy
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "the keys of a user")]
pub(super) struct User {
    #[serde(deserialize_with = "present")]
    brokers: Option<List>,
    password_env: Given<String>,
    password_file: Given<String>,
    user_type: Given<String>,
    user_status: Given<String>,
    policy: Vec<Grant>,
}

/// One policy entry for each of its resources.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "resources and actions")]
struct Grant {
    resources: List,
    actions: List,
    #[serde(default)]
    source_ips: List,
    #[serde(default)]
    decision: Given<String>,
    #[serde(default)]
    policy_type: Given<String>,
}

impl User {
    pub(super) fn preview(&self, name: &str, cluster: &str) -> Result<Preview, String> {
        // Anything else may be the password itself, which no message must show.
        let is_name = |text: &str| text.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_');
        match (&self.password_env.0, &self.password_file.0) {
            (Some(_), Some(_)) => return Err("give either passwordEnv or passwordFile".to_owned()),
            (Some(variable), None) if !is_name(variable) => {
                return Err("passwordEnv takes the name of a variable, of capitals, digits and _".to_owned());
            }
            _ => {}
        }
        let user = UserInfo {
            username: Some(name.to_owned()),
            user_type: self.user_type.0.clone(),
            user_status: self.user_status.0.clone(),
            ..UserInfo::default()
        };
        let acl = AclInfo { subject: None, policies: Some(self.policy.iter().map(Grant::to_wire).collect()) };
        Preview::of(&user, &acl, Some(cluster)).map_err(|error| error.to_string())
    }

    /// Reads the password from the variable or the first line of the file that the entry names.
    pub(super) fn password(&self, name: &str, directory: &Path) -> Result<String, String> {
        let password = match (&self.password_env.0, &self.password_file.0) {
            (Some(variable), _) => env::var(variable).map_err(|_| format!("the variable {variable} is not set"))?,
            (None, Some(path)) => {
                let path = directory.join(path);
                let text = text_file::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
                text.lines().next().unwrap_or_default().to_owned()
            }
            (None, None) => return Err("it has neither passwordEnv nor passwordFile".to_owned()),
        };
        if password.contains(char::REPLACEMENT_CHARACTER) {
            return Err("its password is not UTF-8".to_owned());
        }
        let user =
            UserInfo { username: Some(name.to_owned()), password: Some(password.clone()), ..UserInfo::default() };
        Preview::of(&user, &AclInfo::default(), None).map_err(|error| error.to_string())?;
        Ok(password)
    }
}

impl Grant {
    fn to_wire(&self) -> PolicyInfo {
        let entry = |resource: &String| EntryInfo {
            resource: Some(resource.clone()),
            actions: Some(self.actions.0.clone()),
            source_ips: Some(self.source_ips.0.clone()),
            decision: Some(self.decision.0.clone().unwrap_or_else(|| "Allow".to_owned())),
        };
        PolicyInfo {
            policy_type: self.policy_type.0.clone(),
            entries: Some(self.resources.0.iter().map(entry).collect()),
        }
    }
}
