//! The immutable user table, which authenticates requests.
use super::echo;
use super::error::{AuthError, RuleError};
use super::policy::{Actions, Entry, Kind, Policy};
use super::white::WhiteList;
use super::wire::{AclInfo, EntryInfo, PolicyInfo, UserInfo};
use crate::signature::{ACCESS_KEY, Credentials};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use uringmq_base::shared_map::NameMap;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::command::Command;

pub(super) const USERS_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 256;
/// The policy types in order of precedence. `Default` entries apply only if no `Custom` entry matches.
pub(super) const POLICY_TYPES: [&str; 2] = ["Custom", "Default"];

#[derive(Clone, Debug, PartialEq)]
pub struct User {
    pub(super) credentials: Credentials,
    pub(super) is_super: bool,
    pub(super) is_enabled: bool,
    pub(super) policies: [Policy; 2],
    /// ACL 1.0: from these addresses the user needs no signature.
    pub(super) white: WhiteList,
    pub(super) login_id: Option<RandomId>,
}

/// With this, two tables compare the users that they share by address.
impl Eq for User {}

impl User {
    pub(super) fn new(credentials: Credentials, is_super: bool) -> Self {
        let (policies, white) = Default::default();
        User { credentials, is_super, is_enabled: true, policies, white, login_id: None }
    }

    /// Changes whenever a request creates the user, or changes its password or status. So a session that has ended by
    /// such a change stays ended if the change is undone.
    pub fn login_id(&self) -> Option<RandomId> {
        self.login_id
    }

    /// Whether the user may see the names of all topics and groups.
    pub fn may_view(&self, cluster: &str, peer: IpAddr) -> bool {
        let entry = self.decide(Kind::Cluster, cluster, Actions::GET | Actions::LIST, peer);
        self.is_super || entry.is_some_and(Entry::allows)
    }

    pub fn name(&self) -> &str {
        self.credentials.name()
    }

    pub fn is_super(&self) -> bool {
        self.is_super
    }

    /// Returns the user's credentials, with which a server signs the requests that it forwards for the user.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns the matching policy entry with the highest precedence, if any.
    pub fn decide(&self, kind: Kind, name: &str, actions: Actions, peer: IpAddr) -> Option<&Entry> {
        self.policies.iter().find_map(|policy| policy.decide(kind, name, actions, peer))
    }

    /// Whether any entry allows one of `actions` on some resource of this kind.
    pub fn may_on_some(&self, kind: Kind, actions: Actions) -> bool {
        let mut entries = self.policies.iter().flat_map(Policy::entries);
        entries.any(|entry| {
            entry.allows() && [kind, Kind::Any].contains(&entry.resource.kind) && entry.actions.meets(actions)
        })
    }

    /// Whether this user is guaranteed to keep all the access that `old` had.
    pub fn extends(&self, old: &User) -> bool {
        let is_same = self.credentials == old.credentials && self.white == old.white && self.is_enabled;
        let has_more = || self.policies.iter().zip(&old.policies).all(|(new, old)| new.extends(old));
        is_same && (self.is_super || (!old.is_super && has_more()))
    }

    /// Returns `old` updated with the fields set in `info`. Without `old`, creates a user, which requires a password.
    pub(super) fn from_info(name: &str, info: &UserInfo, old: Option<&User>) -> Result<Self, RuleError> {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.trim().is_empty());
        let password = given(&info.password).or(old.map(|old| old.credentials.secret().to_owned()));
        let password = password.ok_or(RuleError::BlankPassword)?;
        for (field, text) in [("username", name), ("password", &password)] {
            if text.len() > TEXT_BYTES_MAX || text.contains(char::is_control) {
                return Err(RuleError::InvalidText { field, limit: TEXT_BYTES_MAX });
            }
        }
        let flag = |field, text: &Option<String>, [yes, no]: [&'static str; 2], default: bool| match given(text) {
            None => Ok(default),
            Some(text) if text.eq_ignore_ascii_case(yes) => Ok(true),
            Some(text) if text.eq_ignore_ascii_case(no) => Ok(false),
            Some(given) => Err(RuleError::UnknownChoice { field, given, choices: [yes, no] }),
        };
        let base = old.cloned().unwrap_or_else(|| User::new(Credentials::new(name, ""), false));
        let credentials = Credentials::new(name, &password);
        let is_super = flag("userType", &info.user_type, ["Super", "Normal"], base.is_super)?;
        let is_enabled = flag("userStatus", &info.user_status, ["enable", "disable"], base.is_enabled)?;
        let keeps_login = credentials == base.credentials && is_enabled == base.is_enabled;
        let login_id = if keeps_login { base.login_id } else { Some(RandomId::generate()) };
        Ok(User { credentials, is_super, is_enabled, login_id, ..base })
    }

    pub(super) fn info(&self, with_password: bool) -> UserInfo {
        UserInfo {
            username: Some(self.name().to_owned()),
            password: with_password.then(|| self.credentials.secret().to_owned()),
            user_type: Some(if self.is_super { "Super" } else { "Normal" }.to_owned()),
            user_status: Some(if self.is_enabled { "enable" } else { "disable" }.to_owned()),
            login_id: if with_password { self.login_id } else { None },
        }
    }

    /// Returns the user's policy entries whose resource contains `filter`, or `None` if there are none.
    pub(super) fn acl(&self, filter: &str) -> Option<AclInfo> {
        let policy = |(policy, name): (&Policy, &str)| {
            let shown = policy.entries().iter().filter(|entry| entry.resource.to_string().contains(filter));
            let entries = Some(Vec::from_iter(shown.map(Entry::info))).filter(|entries| !entries.is_empty())?;
            Some(PolicyInfo { policy_type: Some(name.to_owned()), entries: Some(entries) })
        };
        let policies = Vec::from_iter(self.policies.iter().zip(POLICY_TYPES).filter_map(policy));
        (!policies.is_empty())
            .then(|| AclInfo { subject: Some(format!("User:{}", self.name())), policies: Some(policies) })
    }

    /// The user for the audit trail: without its password, and with its policy entries by type and resource.
    pub fn describe(&self) -> serde_json::Value {
        let mut policies = BTreeMap::<String, Vec<_>>::new();
        for (policy, kind) in self.policies.iter().zip(POLICY_TYPES) {
            for entry in policy.entries() {
                let EntryInfo { actions, decision, source_ips, .. } = entry.info();
                let rights = json!({"actions": actions, "decision": decision, "sourceIps": source_ips});
                policies.entry(format!("{kind} {}", entry.resource)).or_default().push(rights);
            }
        }
        let UserInfo { user_type, user_status, .. } = self.info(false);
        json!({"userType": user_type, "userStatus": user_status, "policies": policies})
    }

    /// Adds the entries of `acl`, replacing existing entries for the same resources.
    pub(super) fn merge(&mut self, acl: &AclInfo) -> Result<(), RuleError> {
        let mut added = [Vec::new(), Vec::new()];
        for policy in acl.policies.iter().flatten() {
            let entries = policy.entries.iter().flatten().map(Entry::parse).collect::<Result<Vec<_>, _>>()?;
            added[policy_index(policy.policy_type.as_deref())?].extend(entries);
        }
        for (policy, added) in self.policies.iter_mut().zip(added) {
            let replaced: hashbrown::HashSet<_> = added.iter().map(|entry| entry.resource.clone()).collect();
            let kept = policy.entries().iter().filter(|entry| !replaced.contains(&entry.resource)).cloned();
            *policy = Policy::new(kept.chain(added).collect())?;
        }
        Ok(())
    }
}

pub(super) fn policy_index(name: Option<&str>) -> Result<usize, RuleError> {
    let Some(name) = name.filter(|name| !name.trim().is_empty()) else { return Ok(0) };
    let found = POLICY_TYPES.iter().position(|known| known.eq_ignore_ascii_case(name));
    found.ok_or_else(|| RuleError::UnknownChoice { field: "policyType", given: name.to_owned(), choices: POLICY_TYPES })
}

/// Extracts the name from a subject of the form `User:name`.
pub(super) fn subject_name(subject: &str) -> Result<&str, RuleError> {
    let name = subject.split_once(':').filter(|(kind, _)| kind.eq_ignore_ascii_case("User")).map(|(_, name)| name);
    name.ok_or_else(|| RuleError::InvalidSubject(subject.to_owned()))
}

/// The identity of a request's sender.
#[derive(Clone, Copy)]
pub enum Caller<'a> {
    /// The request has no access key.
    Anonymous,
    /// The sender's address is on the ACL 1.0 global whitelist, which grants all permissions.
    WhiteAddress,
    User(&'a Arc<User>),
}

impl Caller<'_> {
    pub fn is_super(&self) -> bool {
        match self {
            Caller::Anonymous => false,
            Caller::WhiteAddress => true,
            Caller::User(user) => user.is_super,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    pub(super) users: NameMap<Arc<User>>,
    pub(super) white: WhiteList,
    /// The fingerprints of the values of `initAuthenticationUser` that were applied, oldest first.
    pub(super) first_users: Vec<String>,
}

impl Table {
    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    pub(super) fn put(&mut self, user: User) {
        self.users.set(&user.name().into(), Some(Arc::new(user)));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.users.set(&name.into(), None);
    }

    /// Puts in the users of `other`.
    pub(super) fn extend(&mut self, other: &Table) {
        other.users.iter().for_each(|(name, user)| self.users.set(name, Some(user.clone())));
    }

    pub(super) fn by_name(&self) -> Vec<&User> {
        self.users.values().map(|user| &**user).collect()
    }

    /// The names of the users that were created, changed or deleted since `earlier`.
    pub fn changed_since<'a>(&'a self, earlier: &'a Table) -> impl Iterator<Item = &'a Arc<str>> {
        self.users.changed_since(&earlier.users)
    }

    pub(super) fn from_infos(users: &[UserInfo], acls: &[AclInfo]) -> Result<Self, RuleError> {
        let in_user = |name: &str, error| RuleError::InUser { name: echo(name), source: Box::new(error) };
        let mut table = Table::default();
        for info in users {
            let name = info.username.as_deref().ok_or(RuleError::NoUsername)?;
            let user = User::from_info(name, info, None).map_err(|error| in_user(name, error))?;
            table.put(User { login_id: info.login_id, ..user });
        }
        for acl in acls {
            let name = subject_name(acl.subject.as_deref().unwrap_or_default())?;
            if let Some(mut user) = table.user(name).map(|user| User::clone(user)) {
                user.merge(acl).map_err(|error| in_user(name, error))?;
                table.put(user);
            }
        }
        Ok(table)
    }

    /// Looks up a caller by name without checking a signature. Use it only for requests that [`Table::identify`] has
    /// accepted.
    pub fn caller(&self, name: Option<&str>, peer: IpAddr) -> Caller<'_> {
        if self.white.contains(peer) {
            return Caller::WhiteAddress;
        }
        name.and_then(|name| self.user(name)).filter(|user| user.is_enabled).map_or(Caller::Anonymous, Caller::User)
    }

    /// Whether the sender's address can change what `user` may do.
    pub fn depends_on_address(&self, user: &User) -> bool {
        let mut entries = user.policies.iter().flat_map(Policy::entries);
        !user.is_super && (self.white != WhiteList::default() || entries.any(Entry::has_sources))
    }

    /// Returns the enabled user with this name and password.
    pub fn logged_in(&self, given: &Credentials) -> Option<&Arc<User>> {
        // Compare even for an unknown name, so that timing does not reveal which users exist.
        let user = self.user(given.name());
        let matches = user.map_or(given, |user| &user.credentials).matches(given);
        user.filter(|user| matches && user.is_enabled)
    }

    /// Authenticates the sender. A request that names a user must be signed by that user.
    pub fn identify(&self, cmd: &Command<'_>, peer: IpAddr) -> Result<Caller<'_>, AuthError> {
        self.identify_by(cmd.ext.get(ACCESS_KEY), peer, |credentials| credentials.signed(cmd))
    }

    /// Like [`Table::identify`], but `signed` verifies the signature, so other protocols can use it.
    #[inline]
    pub fn identify_by(
        &self,
        name: Option<&str>,
        peer: IpAddr,
        signed: impl Fn(&Credentials) -> bool,
    ) -> Result<Caller<'_>, AuthError> {
        if self.white.contains(peer) {
            return Ok(Caller::WhiteAddress);
        }
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(Caller::Anonymous) };
        let user = self.user(name);
        // An unknown name costs the same work and gets the same error, so that user names cannot be probed.
        let is_signed = user.map_or_else(|| signed(&Credentials::new(name, "")), |user| signed(&user.credentials));
        let Some(user) = user.filter(|user| is_signed || user.white.contains(peer)) else {
            return Err(AuthError::BadSignature { user: echo(name) });
        };
        if user.is_enabled { Ok(Caller::User(user)) } else { Err(AuthError::Disabled { user: name.to_owned() }) }
    }
}
