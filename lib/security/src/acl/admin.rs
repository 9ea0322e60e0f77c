//! Applies the `AUTH_*` requests, which manage users and policies, to a user table. Error remarks match Apache's where
//! it has an equivalent.
use super::policy::{Policy, Resource};
use super::table::{Table, USERS_MAX, User, policy_index, subject_name};
use super::wire::{AS_INITIAL_FIELD, AclInfo, BASED_ON_FIELD, COPY_FIELD, INEFFECTIVE_FIELD, UserInfo};
use super::{echo, fingerprint, first_user, ineffective, surprises};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashSet;
use tracing::warn;
use uringmq_config::typed;
use uringmq_proto::audit::WITHOUT_PASSWORDS_FIELD;
use uringmq_proto::body::parse_request;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Response};

/// The requester's privileges, and the broker settings that affect a management request.
pub(super) struct RequestContext<'a> {
    /// True for a super user, and for everyone while authentication is off.
    pub(super) may_change_supers: bool,
    pub(super) sees_passwords: bool,
    /// The name of the user in `innerClientAuthenticationCredentials`, whom requests may not change.
    pub(super) inner: Option<&'a str>,
    /// Whether a change that is already in effect succeeds, because `mqadmin -c` sends it to every broker of a group.
    pub(super) may_repeat: bool,
    /// The name of the broker's cluster, if known.
    pub(super) cluster: Option<&'a str>,
}

fn refused(remark: impl ToString) -> Response {
    Response::err(response::NO_PERMISSION, remark.to_string())
}

fn json(value: Option<impl Serialize>) -> Response {
    Response::ok().body(value.map(|value| serde_json::to_vec(&value).expect("texts and lists")).unwrap_or_default())
}

/// Parses the request body. The parser's error text is discarded, because it may contain a password.
fn body<T: DeserializeOwned>(cmd: &OwnedCommand, what: &str) -> Result<T, Response> {
    let wrong = |_| Response::err(response::SYSTEM_ERROR, format!("the request body is not the JSON of {what}"));
    parse_request(&cmd.body).map_err(wrong)
}

/// Returns the value of `field` from the header or the body. Fails if both are blank or if they differ.
fn named<'a>(cmd: &'a OwnedCommand, field: &str, in_body: Option<&'a str>) -> Result<&'a str, Response> {
    let [in_header, in_body] = [cmd.get(field), in_body].map(|text| text.filter(|text| !text.trim().is_empty()));
    let invalid = |remark| Response::err(response::INVALID_PARAMETER, remark);
    if in_header.zip(in_body).is_some_and(|(header, body)| header != body) {
        return Err(invalid(format!("The {field} of the header differs from that of the body")));
    }
    in_header.or(in_body).ok_or_else(|| invalid(format!("The {field} is blank")))
}

/// Handles a get or list request. Returns `None` for any other request code.
pub(super) fn read(
    table: &Table,
    cmd: &OwnedCommand,
    context: &RequestContext<'_>,
) -> Result<Option<Response>, Response> {
    let filter = |field| cmd.get(field).unwrap_or_default().trim();
    Ok(Some(match cmd.code {
        request::AUTH_GET_USER => {
            json(table.user(named(cmd, "username", None)?).map(|u| u.info(context.sees_passwords)))
        }
        request::AUTH_LIST_USER => {
            let users = table.by_name().into_iter().filter(|user| user.name().contains(filter("filter")));
            let with_passwords = context.sees_passwords && cmd.get(WITHOUT_PASSWORDS_FIELD).is_none();
            json(Some(Vec::from_iter(users.map(|user| user.info(with_passwords)))))
        }
        request::AUTH_GET_ACL => json(subject(table, named(cmd, "subject", None)?)?.acl("")),
        request::AUTH_LIST_ACL if cmd.get(INEFFECTIVE_FIELD).is_some() => {
            Response::ok().with(INEFFECTIVE_FIELD, ineffective::in_table(table, context.cluster).join("\n"))
        }
        request::AUTH_LIST_ACL => {
            let fits = |user: &&User| format!("User:{}", user.name()).contains(filter("subjectFilter"));
            let acls = table.by_name().into_iter().filter(fits).filter_map(|user| user.acl(filter("resourceFilter")));
            json(Some(Vec::from_iter(acls)))
        }
        _ => return Ok(None),
    }))
}

fn subject<'a>(table: &'a Table, subject: &str) -> Result<&'a User, Response> {
    let user = table.user(subject_name(subject).map_err(refused)?);
    user.map(|user| &**user).ok_or_else(|| refused(format!("The subject of {} is not exist.", echo(subject))))
}

pub(super) fn change(
    table: &mut Table,
    cmd: &OwnedCommand,
    context: &RequestContext<'_>,
) -> Result<Response, Response> {
    match cmd.code {
        request::AUTH_CREATE_USER | request::AUTH_UPDATE_USER => put_user(table, cmd, context)?,
        request::AUTH_DELETE_USER => {
            let name = named(cmd, "username", None)?;
            table.user(name).map_or(Ok(()), |old| check_change(old, context))?;
            table.remove(name);
        }
        request::AUTH_DELETE_ACL => delete_acl(table, cmd, context)?,
        // `AUTH_CREATE_ACL` and `AUTH_UPDATE_ACL` both merge.
        _ => return put_acl(table, cmd, context),
    }
    Ok(Response::ok())
}

fn put_acl(table: &mut Table, cmd: &OwnedCommand, context: &RequestContext<'_>) -> Result<Response, Response> {
    let acl: AclInfo = body(cmd, "an ACL")?;
    let old = subject(table, named(cmd, "subject", acl.subject.as_deref())?)?;
    if cmd.get(BASED_ON_FIELD).is_some_and(|read| read != fingerprint(&old.acl("").unwrap_or_default())) {
        return Err(Response::err(response::SYSTEM_BUSY, "The policies have changed meanwhile; repeat the command."));
    }
    let mut user = old.clone();
    if acl.policies.iter().flatten().all(|policy| policy.entries.as_ref().is_none_or(Vec::is_empty)) {
        return Err(refused("The policies is empty."));
    }
    user.merge(&acl).map_err(refused)?;
    let is_copy = cmd.get(COPY_FIELD).is_some();
    let mut response = Response::ok();
    let mut warnings =
        Vec::from_iter(ineffective::check_request(&user, &acl, context.cluster, is_copy).map_err(refused)?);
    warnings.extend(surprises::of_change(old, &user, &acl).map_err(refused)?);
    if !warnings.is_empty() {
        let warning = warnings.join(" ");
        warn!(user = ?user.name(), ?warning, "a policy change may not do what was meant");
        response.remark = Some(warning.into());
    }
    table.put(user);
    Ok(response)
}

fn check_change(old: &User, context: &RequestContext<'_>) -> Result<(), Response> {
    if old.is_super && !context.may_change_supers {
        return Err(refused("The super user can only be update by super user"));
    }
    if context.inner == Some(old.name()) {
        Err(refused("This user is set by innerClientAuthenticationCredentials; change it there"))
    } else {
        Ok(())
    }
}

fn put_user(table: &mut Table, cmd: &OwnedCommand, context: &RequestContext<'_>) -> Result<(), Response> {
    let info: UserInfo = body(cmd, "a user")?;
    let name = named(cmd, "username", info.username.as_deref())?;
    let old = table.user(name).map(|user| &**user);
    let creates = cmd.code == request::AUTH_CREATE_USER;
    match old {
        Some(_) if creates && !context.may_repeat => return Err(refused("The user is existed")),
        None if !creates => return Err(refused("The user is not exist")),
        None if table.users.len() >= USERS_MAX => {
            return Err(refused(format!("There are {USERS_MAX} users, the limit")));
        }
        _ => {}
    }
    let user = User::from_info(name, &info, old).map_err(refused)?;
    if creates && old.is_some_and(|old| *old != user) {
        return Err(refused("The user is existed"));
    }
    if user.is_super && !old.is_some_and(User::is_super) && !context.may_change_supers {
        let verb = if creates { "create" } else { "update" };
        return Err(Response::err(response::SYSTEM_ERROR, format!("The super user can only be {verb} by super user")));
    }
    // Let a super user rewrite a protected user unchanged, because `mqadmin copyUser` also sends the users defined in
    // both brokers' configuration files.
    if let Some(old) = old.filter(|old| **old != user || !context.may_change_supers) {
        check_change(old, context)?;
    }
    if context.may_change_supers && cmd.get(AS_INITIAL_FIELD).is_some() {
        first_user::record(table, user.credentials());
    }
    table.put(user);
    Ok(())
}

fn delete_acl(table: &mut Table, cmd: &OwnedCommand, context: &RequestContext<'_>) -> Result<(), Response> {
    let mut user = subject(table, named(cmd, "subject", None)?)?.clone();
    let before = user.policies.clone();
    match cmd.get("resource").filter(|text| !text.trim().is_empty()) {
        None => user.policies = Default::default(),
        Some(text) => {
            let policy = &mut user.policies[policy_index(cmd.get("policyType")).map_err(refused)?];
            let resources: HashSet<Resource> = match Resource::parse(text) {
                // A table from release 0.1.0 may have a list such as `Topic:C;Topic:D` as one resource.
                Ok(whole) if policy.entries().iter().any(|entry| entry.resource == whole) => [whole].into(),
                // Splitting it would let a repeat of that request delete the valid entries for C and D.
                _ if text.split(',').any(|item| typed::items(item).count() > 1) => {
                    return Err(refused(
                        "The acl is not exist. To delete several resources, separate them with commas.",
                    ));
                }
                _ => {
                    let items = typed::list(text).map_err(refused)?;
                    items.into_iter().map(Resource::parse).collect::<Result<_, _>>().map_err(refused)?
                }
            };
            let kept = policy.entries().iter().filter(|entry| !resources.contains(&entry.resource));
            *policy = Policy::new(kept.cloned().collect()).map_err(refused)?;
        }
    }
    if user.policies == before && !context.may_repeat {
        return Err(refused("The acl is not exist."));
    }
    table.put(user);
    Ok(())
}
