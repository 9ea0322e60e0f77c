//! The requests that read and change the users and policies of ACL 2.0.
//!
//! Two users come from a server's configuration file. The *inner* user (`innerClientAuthenticationCredentials`) signs
//! the server's own requests. The *initial* user (`initAuthenticationUser`) is the first administrator.
use super::changes::{self, Changed};
use super::settings::unread;
use super::{Broker, Cluster, Outcome, none_if_code, parse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use uringmq_config::typed;
use uringmq_monitor::report::Scope;
use uringmq_proto::audit::WITHOUT_PASSWORDS_FIELD;
use uringmq_proto::body::on_call::{INITIAL_USER, INNER_USER};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Value;
use uringmq_security::acl::wire::{AclInfo, BASED_ON_FIELD, EntryInfo};
use uringmq_security::acl::{amended, fingerprint};
use uringmq_security::signature::Credentials;

/// The name that `uringmq admin secure` gives the inner user.
pub const NODE_USER: &str = "cluster-node";

/// Whether `secure` or `replacePassword nodes` has chosen the name.
pub fn is_made_for_nodes(name: &str) -> bool {
    let is_random = |id: &str| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.strip_prefix(NODE_USER).is_some_and(|rest| rest.is_empty() || rest.strip_prefix('-').is_some_and(is_random))
}

/// An amendment of policies starts again each time that another change has come between its read and its write.
const AMEND_TRIES_MAX: usize = 20;

/// Request header fields. A field whose value is `None` is not sent.
pub(crate) type OptionalFields<'a> = [(&'a str, Option<&'a str>)];

fn present<'a>(fields: &OptionalFields<'a>) -> Vec<(&'a str, Value<'a>)> {
    fields.iter().filter_map(|(name, value)| Some((*name, (*value)?.into()))).collect()
}

/// A user as the broker returned it, with the field order preserved.
pub type User = serde_json::Map<String, serde_json::Value>;

/// A new user, or the changes to one.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UserBody<'a> {
    pub username: &'a str,
    pub password: Option<&'a str>,
    pub user_type: Option<&'a str>,
    pub user_status: Option<&'a str>,
}

/// One policy entry for each of `resources`. The lists are as the operator typed them.
pub struct Entries<'a> {
    pub subject: &'a str,
    pub policy_type: Option<&'a str>,
    pub resources: &'a str,
    pub actions: &'a str,
    pub source_ips: Option<&'a str>,
    pub decision: &'a str,
}

/// A request that changes a user or a policy.
pub struct Change<'a> {
    code: i32,
    fields: Vec<(&'a str, Value<'a>)>,
    body: Body<'a>,
    /// The existing user that it updates or deletes.
    alters: Option<&'a str>,
}

enum Body<'a> {
    Fixed(String),
    /// Entries for this subject. Each broker gets them together with those of its own that must stay.
    Amendment {
        subject: &'a str,
        entries: Vec<EntryInfo>,
    },
}

fn acl_body(subject: &str, policy_type: Option<&str>, entries: &[EntryInfo]) -> String {
    let mut policy = json!({"entries": entries});
    if let Some(policy_type) = policy_type {
        policy["policyType"] = policy_type.into();
    }
    json!({"subject": subject, "policies": [policy]}).to_string()
}

impl Entries<'_> {
    fn to_wire(&self) -> Outcome<Vec<EntryInfo>> {
        let list = |name: &str, text: &str| match typed::list(text) {
            Ok(items) => Ok(Vec::from_iter(items.into_iter().map(str::to_owned))),
            Err(why) => Err(format!("{name} is '{text}'; {why}")),
        };
        let actions = list("actions", self.actions)?;
        let sources = self.source_ips.filter(|text| !text.trim().is_empty());
        let sources = sources.map(|text| list("sourceIp", text)).transpose()?.unwrap_or_default();
        let entry = |resource| EntryInfo {
            resource: Some(resource),
            actions: Some(actions.clone()),
            source_ips: Some(sources.clone()),
            decision: Some(self.decision.to_owned()),
        };
        Ok(list("resources", self.resources)?.into_iter().map(entry).collect())
    }
}

/// Brokers take a blank field for an absent one: they would keep the old password, or delete the whole policy.
fn refuse_blank(name: &str, text: Option<&str>) -> Outcome<()> {
    if text.is_some_and(|text| text.trim().is_empty()) {
        return Err(format!("the field {name} is empty or has only spaces").into());
    }
    Ok(())
}

impl<'a> Change<'a> {
    /// `code` is `AUTH_CREATE_USER` or `AUTH_UPDATE_USER`.
    pub fn put_user(code: i32, user: &UserBody<'a>) -> Outcome<Self> {
        refuse_blank("password", user.password)?;
        let alters = (code == request::AUTH_UPDATE_USER).then_some(user.username);
        Ok(Change {
            code,
            fields: vec![("username", user.username.into())],
            body: Body::Fixed(json!(user).to_string()),
            alters,
        })
    }

    /// Marks the new password as an applied value of `initAuthenticationUser`. A file with it then changes nothing,
    /// even if a broker first reads it after a later change.
    pub fn for_initial_user(mut self) -> Self {
        self.fields.push((uringmq_security::acl::wire::AS_INITIAL_FIELD, true.into()));
        self
    }

    pub fn delete_user(name: &'a str) -> Self {
        Change {
            code: request::AUTH_DELETE_USER,
            fields: vec![("username", name.into())],
            body: Body::Fixed(String::new()),
            alters: Some(name),
        }
    }

    /// `code` is `AUTH_CREATE_ACL` or `AUTH_UPDATE_ACL`. Both replace the entries that the resources have.
    pub fn put_entries(code: i32, given: &Entries<'a>) -> Outcome<Self> {
        let body = Body::Fixed(acl_body(given.subject, given.policy_type, &given.to_wire()?));
        Ok(Change { code, fields: vec![("subject", given.subject.into())], body, alters: None })
    }

    /// As [`Change::put_entries`] for the `Custom` policy, but the resources keep the actions that are not given.
    pub fn amend_entries(code: i32, given: &Entries<'a>) -> Outcome<Self> {
        let body = Body::Amendment { subject: given.subject, entries: given.to_wire()? };
        Ok(Change { code, fields: vec![("subject", given.subject.into())], body, alters: None })
    }

    /// Deletes the entries for one resource, or else all of the subject's entries.
    pub fn delete_entries(subject: &'a str, policy_type: Option<&'a str>, resource: Option<&'a str>) -> Outcome<Self> {
        refuse_blank("resource", resource)?;
        let fields = present(&[("subject", Some(subject)), ("policyType", policy_type), ("resource", resource)]);
        Ok(Change { code: request::AUTH_DELETE_ACL, fields, body: Body::Fixed(String::new()), alters: None })
    }
}

impl Cluster {
    /// A client of the same cluster for another user.
    pub fn signing_as(&self, user: Credentials) -> Cluster {
        let other = Cluster::new(&self.namesrv.join(";"), self.transport.clone(), Some(user));
        other.timeout.set(self.timeout.get());
        other.via.replace(self.via.borrow().clone());
        other
    }

    /// Sends a change to the masters, and also to the Apache slaves among `replicas`, which do not replicate their
    /// master's users.
    pub fn change_users(
        &self,
        masters: Vec<Broker>,
        replicas: Vec<Broker>,
        change: &Change<'_>,
    ) -> Outcome<Vec<Changed>> {
        if let Some(name) = change.alters {
            self.check_not_in_use(&masters, &replicas, name)?;
        }
        // Only UringMQ reports its clock.
        let is_apache = |broker: &Broker| self.report(broker, &Scope::Node).is_ok_and(|it| it.node.now_time.is_none());
        let slaves = replicas.into_iter().filter(|broker| !broker.is_master() && is_apache(broker));
        let targets = Vec::from_iter(masters.into_iter().chain(slaves));
        // This is asked before the change, after which this client's own password may no longer work.
        let stays_elsewhere =
            change.alters.filter(|name| targets.iter().any(|it| self.has_fixed_user(&it.address, name)));
        let changed = changes::each(&targets, |address| self.send_change(address, change))?;
        if let Some(name) = stays_elsewhere {
            self.warn(format!(
                "separate NameServers and controllers cannot learn of this change. They accept {name} with the password of \
                 initAuthenticationUser in their files, until you change that and restart them"
            ));
        }
        Ok(changed)
    }

    /// Returns the broker's remark.
    fn send_change(&self, address: &str, change: &Change<'_>) -> Outcome<Option<String>> {
        let (subject, given) = match &change.body {
            Body::Fixed(body) => return Ok(self.ok(address, change.code, &change.fields, body.as_bytes())?.remark),
            Body::Amendment { subject, entries } => (*subject, entries),
        };
        let amend = || {
            let current = self.query_users(address, request::AUTH_GET_ACL, &[("subject", Some(subject))]);
            let current: AclInfo = current.map_err(unread)?.unwrap_or_default();
            let entries = amended(&current, given).map_err(|why| why.to_string())?;
            let mut fields = change.fields.clone();
            fields.push((BASED_ON_FIELD, fingerprint(&current).into()));
            Ok(self.ok(address, change.code, &fields, acl_body(subject, None, &entries).as_bytes())?.remark)
        };
        for _ in 1..AMEND_TRIES_MAX {
            if let Some(remark) = none_if_code(response::SYSTEM_BUSY, amend())? {
                return Ok(remark);
            }
        }
        amend()
    }

    /// The name that a broker's file gives for [`INNER_USER`] or [`INITIAL_USER`].
    pub(super) fn configured_user(&self, address: &str, field: &str, name: &str) -> Option<String> {
        let fields = [(INNER_USER, true.into()), ("filter", name.into()), (WITHOUT_PASSWORDS_FIELD, true.into())];
        self.ok(address, request::AUTH_LIST_USER, &fields, b"").ok()?.get(field).map(str::to_owned)
    }

    /// Whether the NameServers and controllers of this broker take the user `name` from their files.
    fn has_fixed_user(&self, address: &str, name: &str) -> bool {
        self.configured_user(address, INITIAL_USER, name).as_deref() == Some(name)
            && !self.is_node(address).unwrap_or(false)
    }

    /// A master protects only its own inner user. While the nodes change theirs in turn, another may have the old one.
    fn check_not_in_use(&self, masters: &[Broker], replicas: &[Broker], name: &str) -> Outcome<()> {
        let signs_as_it =
            |broker: &&Broker| self.configured_user(&broker.address, INNER_USER, name).as_deref() == Some(name);
        // The masters then refuse the change themselves.
        if masters.iter().all(|master| signs_as_it(&master)) {
            return Ok(());
        }
        match replicas.iter().find(signs_as_it) {
            Some(Broker { address, .. }) => {
                Err(format!("{address} still signs as {name}; restart it with the new security.conf first").into())
            }
            None => Ok(()),
        }
    }

    /// Returns `None` if the broker finds nothing.
    pub fn query_users<T: DeserializeOwned>(
        &self,
        address: &str,
        code: i32,
        fields: &OptionalFields<'_>,
    ) -> Outcome<Option<T>> {
        let response = self.ok(address, code, &present(fields), b"")?;
        if response.body.is_empty() { Ok(None) } else { parse(&response) }
    }

    /// Lists the users whose names contain `filter`, without their passwords.
    pub fn list_users(&self, address: &str, filter: Option<&str>) -> Outcome<Vec<User>> {
        let fields = [("filter", filter), (WITHOUT_PASSWORDS_FIELD, Some("true"))];
        let mut users: Vec<User> = self.query_users(address, request::AUTH_LIST_USER, &fields)?.unwrap_or_default();
        // Apache's broker does not know that field.
        for user in &mut users {
            user.shift_remove("password");
        }
        Ok(users)
    }

    /// The users of a broker that `secure` and `replacePassword nodes` have created.
    pub fn users_of_nodes(&self, address: &str) -> Outcome<Vec<String>> {
        let users = self.list_users(address, Some(NODE_USER))?;
        let names = users.iter().filter_map(|user| user.get("username")?.as_str());
        Ok(names.filter(|name| is_made_for_nodes(name)).map(str::to_owned).collect())
    }

    /// Lists the policy entries whose subject and resource contain the given texts.
    pub fn list_entries(&self, address: &str, subject: Option<&str>, resource: Option<&str>) -> Outcome<Vec<EntryRow>> {
        let fields = [("subjectFilter", subject), ("resourceFilter", resource)];
        let acls: Vec<AclInfo> = self.query_users(address, request::AUTH_LIST_ACL, &fields)?.unwrap_or_default();
        Ok(acls.into_iter().flat_map(entry_rows).collect())
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EntryRow {
    subject: Option<String>,
    policy_type: Option<String>,
    resource: Option<String>,
    actions: Option<Vec<String>>,
    source_ips: Option<Vec<String>>,
    decision: Option<String>,
}

pub fn entry_rows(acl: AclInfo) -> Vec<EntryRow> {
    let mut rows = Vec::new();
    for policy in acl.policies.unwrap_or_default() {
        rows.extend(policy.entries.into_iter().flatten().map(|entry| EntryRow {
            subject: acl.subject.clone(),
            policy_type: policy.policy_type.clone(),
            resource: entry.resource,
            actions: entry.actions,
            source_ips: entry.source_ips,
            decision: entry.decision,
        }));
    }
    rows
}
