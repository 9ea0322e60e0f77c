//! Subcommands for the users and policies of ACL 2.0.
use super::Subcommand;
use super::flags::{BROKER, CLUSTER, Flag, Given, may, must};
use super::output::{on_each, warn_unless};
use crate::cluster::{Cluster, Outcome, parse};
use serde_json::{Value, json};
use uringmq_proto::codes::request as code;

const USER: Flag = must('u', "username", "The user");
const USER_TYPE: Flag = may('t', "userType", "Normal or Super");
const SUBJECT: Flag = must('s', "subject", "As User:NAME");
const ENTRY: &[Flag] = &[
    BROKER,
    CLUSTER,
    SUBJECT,
    must('r', "resources", "As Topic:NAME,Group:PREFIX*"),
    must('a', "actions", "Of Pub, Sub, Create, Update, Delete, Get, List and All"),
    must('d', "decision", "Allow or Deny"),
    may('i', "sourceIp", "Only from these addresses or CIDR ranges"),
];

pub(super) const ALL: &[Subcommand] = &[
    Subcommand {
        name: "createUser",
        about: "Create a user",
        flags: &[BROKER, CLUSTER, USER, must('p', "password", "Its password"), USER_TYPE],
        run: |cluster, given| put_user(cluster, given, code::AUTH_CREATE_USER, None),
    },
    Subcommand {
        name: "updateUser",
        about: "Change a user",
        flags: &[
            BROKER,
            CLUSTER,
            USER,
            may('p', "password", "Its password"),
            USER_TYPE,
            may('s', "userStatus", "enable or disable"),
        ],
        run: |cluster, given| {
            if ["password", "userType", "userStatus"].iter().all(|flag| given.get(flag).is_none()) {
                return Err("give at least one of -p, -t and -s".into());
            }
            put_user(cluster, given, code::AUTH_UPDATE_USER, given.get("userStatus"))
        },
    },
    Subcommand {
        name: "deleteUser",
        about: "Delete a user",
        flags: &[BROKER, CLUSTER, USER],
        run: |cluster, given| {
            warn_unless(cluster, user(cluster, given));
            change(cluster, given, code::AUTH_DELETE_USER, &[("username", given.get("username"))], None)
        },
    },
    Subcommand { name: "getUser", about: "Show a user, with its password", flags: &[BROKER, CLUSTER, USER], run: user },
    Subcommand {
        name: "listUser",
        about: "List the users",
        flags: &[BROKER, CLUSTER, may('f', "filter", "Only names that contain this")],
        run: |cluster, given| {
            let mut users = read(cluster, given, code::AUTH_LIST_USER, &[("filter", given.get("filter"))])?;
            users
                .iter_mut()
                .filter_map(Value::as_object_mut)
                .for_each(|user| user.retain(|name, _| name != "password"));
            Ok(users.into())
        },
    },
    Subcommand {
        name: "createAcl",
        about: "Add entries to a user's policy",
        flags: ENTRY,
        run: |cluster, given| put_acl(cluster, given, code::AUTH_CREATE_ACL),
    },
    Subcommand {
        name: "updateAcl",
        about: "Replace entries of a user's policy",
        flags: ENTRY,
        run: |cluster, given| put_acl(cluster, given, code::AUTH_UPDATE_ACL),
    },
    Subcommand {
        name: "deleteAcl",
        about: "Delete a user's policy, or its entry for a resource",
        flags: &[BROKER, CLUSTER, SUBJECT, may('r', "resources", "Only this resource")],
        run: |cluster, given| {
            change(
                cluster,
                given,
                code::AUTH_DELETE_ACL,
                &[("subject", given.get("subject")), ("resource", given.get("resources"))],
                None,
            )
        },
    },
    Subcommand {
        name: "getAcl",
        about: "Show a user's policy",
        flags: &[BROKER, CLUSTER, SUBJECT],
        run: |cluster, given| {
            Ok(entries(&read(cluster, given, code::AUTH_GET_ACL, &[("subject", given.get("subject"))])?))
        },
    },
    Subcommand {
        name: "listAcl",
        about: "List the policies",
        flags: &[
            BROKER,
            CLUSTER,
            may('s', "subject", "Only subjects that contain this"),
            may('r', "resource", "Only resources that contain this"),
        ],
        run: |cluster, given| {
            Ok(entries(&read(
                cluster,
                given,
                code::AUTH_LIST_ACL,
                &[("subjectFilter", given.get("subject")), ("resourceFilter", given.get("resource"))],
            )?))
        },
    },
];

type Named<'a> = [(&'a str, Option<&'a str>)];

fn fields<'a>(named: &Named<'a>) -> Vec<(&'a str, uringmq_proto::command::Value<'a>)> {
    named.iter().filter_map(|(name, value)| Some((*name, (*value)?.into()))).collect()
}

/// Apache's slaves do not copy their master's users, so they are changed too.
fn change(cluster: &Cluster, given: &Given<'_>, code: i32, named: &Named<'_>, body: Option<Value>) -> Outcome<Value> {
    let body = body.map(|body| body.to_string()).unwrap_or_default();
    let mut targets = given.targets(cluster, true)?;
    targets.retain(|broker| {
        broker.id == 0
            || cluster
                .report(broker, &uringmq_monitor::report::Scope::Node)
                .is_ok_and(|report| report.node.now_time.is_none())
    });
    on_each(&targets, &|address| Ok(cluster.ok(address, code, &fields(named), body.as_bytes())?.remark))
}

fn user(cluster: &Cluster, given: &Given<'_>) -> Outcome<Value> {
    let name = given.text("username");
    let found = read(cluster, given, code::AUTH_GET_USER, &[("username", Some(name))])?;
    if found.is_empty() { Err(format!("user {name} does not exist").into()) } else { Ok(found.into()) }
}

fn put_user(cluster: &Cluster, given: &Given<'_>, code: i32, status: Option<&str>) -> Outcome<Value> {
    let body = json!({"username": given.text("username"), "password": given.get("password"), "userType": given.get("userType"), "userStatus": status});
    change(cluster, given, code, &[("username", given.get("username"))], Some(body))
}

fn put_acl(cluster: &Cluster, given: &Given<'_>, code: i32) -> Outcome<Value> {
    let list = |flag| Vec::from_iter(given.get(flag).into_iter().flat_map(|text| text.split(',')).map(str::trim));
    let entry = |resource| json!({"resource": resource, "actions": list("actions"), "sourceIps": list("sourceIp"), "decision": given.text("decision")});
    let body = json!({"subject": given.text("subject"), "policies": [{"entries": Vec::from_iter(list("resources").into_iter().map(entry))}]});
    change(cluster, given, code, &[("subject", given.get("subject"))], Some(body))
}

/// From the first master.
fn read(cluster: &Cluster, given: &Given<'_>, code: i32, named: &Named<'_>) -> Outcome<Vec<Value>> {
    let answer = cluster.ok(&given.targets(cluster, false)?[0].address, code, &fields(named), b"")?;
    Ok(match if answer.body.is_empty() { Value::Null } else { parse(&answer)? } {
        Value::Null => Vec::new(),
        Value::Array(all) => all,
        one => vec![one],
    })
}

fn entries(acls: &[Value]) -> Value {
    let mut rows = Vec::new();
    for acl in acls {
        for policy in acl["policies"].as_array().into_iter().flatten() {
            rows.extend(policy["entries"].as_array().into_iter().flatten().map(|entry| {
                json!({
                    "subject": acl["subject"], "policyType": policy["policyType"], "resource": entry["resource"], "actions": entry["actions"],
                    "sourceIps": entry["sourceIps"], "decision": entry["decision"],
                })
            }));
        }
    }
    rows.into()
}
