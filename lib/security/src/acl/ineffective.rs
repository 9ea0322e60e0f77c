//! Finds policy entries that can never match. Requests are checked; stored entries still load, and are reported.
use super::error::RuleError;
use super::policy::{Actions, Entry, Kind, Resource};
use super::table::{Table, User, policy_index};
use super::wire::AclInfo;
use tracing::warn;
use uringmq_config::typed;
use uringmq_proto::names::{self, NameError};

/// The most entries that one warning or report names.
pub(super) const LISTED_MAX: usize = 20;
/// The index of the policy type `Custom` in a user's policies.
const CUSTOM_POLICY: usize = 0;

/// Why an entry can never match.
#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("it is several resources in one; separate them with commas")]
    List,
    #[error("no name contains {0:?}")]
    Character(char),
    #[error("no topic has a name of more than {0} bytes")]
    Length(usize),
    #[error("no client has the address {0}; write IPv4 ranges as 10.0.0.0/8, or give no address to match all")]
    Source(String),
    #[error("no request is checked against a namespace; write Topic:NAMESPACE%* and Group:NAMESPACE%*")]
    Namespace,
    #[error("retry topics are checked against their group; write Group:NAME")]
    RetryTopic,
    #[error("lite topics are checked against their parent; write Topic:PARENT")]
    LiteTopic,
    #[error("policies do not restrict a super user; make the user Normal first")]
    SuperUser,
    #[error("the actions on such a resource are {}", .0.names().join(", "))]
    Actions(Actions),
    #[error("this cluster is named {0}")]
    OtherCluster(String),
}

impl Cause {
    /// Whether the entry is no reason by itself to refuse a request. Tools combine every resource with every action, as
    /// in `-r Topic:T,Group:g -a Pub`, and a needless Allow does no harm.
    fn is_tolerable(&self, allows: bool) -> bool {
        match self {
            Cause::List | Cause::Character(_) | Cause::Length(_) | Cause::Source(_) => false,
            Cause::Namespace | Cause::RetryTopic | Cause::LiteTopic => allows,
            Cause::Actions(_) | Cause::OtherCluster(_) | Cause::SuperUser => true,
        }
    }

    fn error(&self, resource: &Resource) -> RuleError {
        RuleError::NeverMatches { resource: resource.to_string(), why: self.to_string() }
    }
}

fn of_resource(Resource { kind, name, .. }: &Resource) -> Option<Cause> {
    if typed::items(name).skip(1).any(|item| Resource::parse(item).is_ok() || item.ends_with(':')) {
        return Some(Cause::List);
    }
    let checked = match kind {
        Kind::Namespace => return Some(Cause::Namespace),
        Kind::Topic if name.starts_with(names::RETRY_PREFIX) => return Some(Cause::RetryTopic),
        Kind::Topic if names::lite_parts(name).is_some() => return Some(Cause::LiteTopic),
        Kind::Cluster | Kind::Any => return None,
        _ if names::is_light_queue(name) => return None,
        Kind::Topic => names::check_topic(name),
        Kind::Group => names::check_group(name),
    };
    match checked {
        Err(NameError::Character { found, .. }) => Some(Cause::Character(found)),
        Err(NameError::TooLong { max, .. }) if *kind == Kind::Topic => Some(Cause::Length(max)),
        _ => None,
    }
}

/// The actions that the broker's access rules check on each kind of resource.
fn actions_on(kind: Kind) -> Actions {
    match kind {
        Kind::Cluster => Actions::UPDATE | Actions::GET | Actions::LIST,
        Kind::Topic => Actions::LIST.complement(),
        Kind::Group => (Actions::PUB | Actions::LIST).complement(),
        Kind::Namespace | Kind::Any => Actions::ALL,
    }
}

/// `policy` is the index of the entry's policy type.
fn of_entry(user: &User, policy: usize, entry: &Entry, cluster: Option<&str>) -> Option<Cause> {
    let Resource { kind, name, is_prefix } = &entry.resource;
    let matches = |own: &str| own == name || (*is_prefix && own.starts_with(name));
    let is_other = |own: &&str| *kind == Kind::Cluster && !matches(own);
    // Administrators of ACL 1.0 usually have a default of DENY, which is no mistake.
    let restricts_super = user.is_super && policy == CUSTOM_POLICY && !entry.allows();
    of_resource(&entry.resource)
        .or_else(|| entry.sources.impossible().map(Cause::Source))
        .or_else(|| restricts_super.then_some(Cause::SuperUser))
        .or_else(|| cluster.filter(is_other).map(|own| Cause::OtherCluster(own.to_owned())))
        .or_else(|| (!entry.actions.meets(actions_on(*kind))).then(|| Cause::Actions(actions_on(*kind))))
}

/// Checks the entries that a request adds to `user`. Returns a warning if some are ineffective but may be stored, as
/// all may be in a copy of another broker's policy.
pub(super) fn check_request(
    user: &User,
    acl: &AclInfo,
    cluster: Option<&str>,
    is_copy: bool,
) -> Result<Option<String>, RuleError> {
    let mut errors = Vec::new();
    let mut denies_something = false;
    let mut ineffective_deny = None;
    for policy in acl.policies.iter().flatten() {
        let index = policy_index(policy.policy_type.as_deref())?;
        for info in policy.entries.iter().flatten() {
            let entry = Entry::parse(info)?;
            let Some(cause) = of_entry(user, index, &entry, cluster) else {
                denies_something |= !entry.allows();
                continue;
            };
            if !is_copy && !cause.is_tolerable(entry.allows()) {
                return Err(cause.error(&entry.resource));
            }
            // A super user's Deny may prepare the change to a normal user.
            if !entry.allows() && !matches!(cause, Cause::SuperUser) {
                ineffective_deny = Some(cause.error(&entry.resource));
            }
            errors.push(cause.error(&entry.resource));
        }
    }
    // If none of its Deny entries can match, the request would only seem to restrict the user.
    if !is_copy
        && !denies_something
        && let Some(error) = ineffective_deny
    {
        return Err(error);
    }
    let texts = Vec::from_iter(errors.iter().take(LISTED_MAX).map(RuleError::to_string));
    Ok((!texts.is_empty()).then(|| texts.join(" ")))
}

/// Checks one `name=PERMISSION` in a request of ACL 1.0.
pub(super) fn check_grant(kind: Kind, grant: &str) -> Result<(), RuleError> {
    let (name, permission) = grant.split_once('=').ok_or_else(|| RuleError::InvalidGrant(grant.to_owned()))?;
    let resource = Resource::literal(kind, name.trim());
    let cause = of_resource(&resource).filter(|cause| !cause.is_tolerable(permission.trim() != "DENY"));
    cause.map_or(Ok(()), |cause| Err(cause.error(&resource)))
}

/// Describes the first stored entries that can never match, except needless Allow entries.
pub(super) fn in_table(table: &Table, cluster: Option<&str>) -> Vec<String> {
    let mut found = Vec::new();
    for user in table.by_name() {
        for (index, policy) in user.policies.iter().enumerate() {
            let cause = |entry: &Entry| of_entry(user, index, entry, cluster);
            // A permission of ACL 1.0 becomes an Allow and a Deny for one resource, of which only one needs to match.
            for entries in policy.entries().chunk_by(|a, b| a.resource == b.resource) {
                let Some(first) = cause(&entries[0]) else { continue };
                let allows = entries.iter().any(Entry::allows);
                let is_needless_allow = allows && first.is_tolerable(allows);
                if !is_needless_allow && found.len() < LISTED_MAX {
                    found.push(format!("User:{}: {}", user.name(), first.error(&entries[0].resource)));
                }
            }
        }
    }
    found
}

pub(super) fn log(table: &Table) {
    for entry in in_table(table, None) {
        warn!(?entry, "a stored policy entry has no effect");
    }
}
