//! Sends to one broker the rows that a comparison has found missing or different there.
use super::compare::Difference;
use super::table::Kind;
use crate::cluster::{Cluster, Fields, Outcome};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use uringmq_proto::codes::request;
use uringmq_proto::names;
use uringmq_security::acl::wire::COPY_FIELD;

pub(super) struct Sender<'a> {
    pub cluster: &'a Cluster,
    pub address: &'a str,
}

impl Sender<'_> {
    /// Returns the broker's remark.
    pub(super) fn ask(&self, code: i32, ext: &Fields<'_>, body: Option<&Value>) -> Outcome<Option<String>> {
        let body = body.map(Value::to_string).unwrap_or_default();
        Ok(self.cluster.ok(self.address, code, ext, body.as_bytes())?.remark)
    }

    pub(super) fn send(&self, code: i32, ext: &Fields<'_>, body: Option<&Value>) -> Outcome<()> {
        self.ask(code, ext, body).map(drop)
    }

    /// Turns the remark of a successful response into a warning.
    pub(super) fn pass_on(&self, remark: Option<String>) {
        // Apache's broker leaves this default remark in a successful response.
        if let Some(warning) = remark.filter(|remark| remark != "not set any response code") {
            self.cluster.warn(warning);
        }
    }

    /// Sends a user, a policy, a consumer group, a ban or a request mode.
    pub(super) fn put(&self, difference: &Difference<'_>) -> Outcome<()> {
        let Difference { key, row, other, .. } = *difference;
        match key.kind {
            Kind::User => {
                let code = if other.is_some() { request::AUTH_UPDATE_USER } else { request::AUTH_CREATE_USER };
                self.send(code, &[("username", key.name.as_str().into())], Some(row))
            }
            Kind::Policy => self.put_policy(difference),
            Kind::Group => self.send(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], Some(&as_request(difference))),
            Kind::Ban => self.set_readable(&key.name, false),
            Kind::RequestMode => self.send(request::SET_MESSAGE_REQUEST_MODE, &[], Some(row)),
            Kind::Topic | Kind::Offsets | Kind::Setting => unreachable!("these need more than their row"),
        }
    }

    /// `pair` is the name of a ban, `TOPIC@GROUP`.
    pub(super) fn set_readable(&self, pair: &str, readable: bool) -> Outcome<()> {
        let (topic, group) = names::split_topic_group(pair).unwrap_or_default();
        let ext = [("group", group.into()), ("topic", topic.into()), ("readable", readable.into())];
        self.send(request::UPDATE_AND_GET_GROUP_FORBIDDEN, &ext, None)
    }

    /// Adds all entries in one request before it deletes the others, so the user never lacks a right that it keeps.
    fn put_policy(&self, difference: &Difference<'_>) -> Outcome<()> {
        let subject = format!("User:{}", difference.key.name);
        // Apache's broker stores several policies of one type, but looks only at the first.
        let mut entries = BTreeMap::<_, Vec<&Value>>::new();
        for policy in difference.row.as_object().into_iter().flat_map(Map::values) {
            let of_type = entries.entry(policy["policyType"].as_str()).or_default();
            of_type.extend(policy["entries"].as_array().into_iter().flatten());
        }
        let policies = Vec::from_iter(entries.iter().map(|(kind, all)| json!({"policyType": kind, "entries": all})));
        let code = if difference.other.is_some() { request::AUTH_UPDATE_ACL } else { request::AUTH_CREATE_ACL };
        let acl = json!({"subject": subject, "policies": policies});
        self.send(code, &[("subject", subject.as_str().into()), (COPY_FIELD, true.into())], Some(&acl))?;
        let surplus = difference.fields.iter().filter(|name| difference.row[name].is_null());
        surplus.filter_map(|name| name.split_once(' ')).try_for_each(|(kind, resource)| {
            let ext =
                [("subject", subject.as_str().into()), ("policyType", kind.into()), ("resource", resource.into())];
            self.send(request::AUTH_DELETE_ACL, &ext, None)
        })
    }
}

/// The row of a topic or a group, with the changes of its attributes in place of their values.
pub(super) fn as_request(difference: &Difference<'_>) -> Value {
    let mut config = difference.row.clone();
    config["attributes"] = Value::from_iter(attribute_changes(difference));
    config
}

/// The changes of the attributes, as `+a=b,-c`.
pub(super) fn attribute_text(difference: &Difference<'_>) -> String {
    let as_text = |(name, value): (String, &str)| if value.is_empty() { name } else { format!("{name}={value}") };
    Vec::from_iter(attribute_changes(difference).into_iter().map(as_text)).join(",")
}

/// The attributes to set, as `+NAME`, and those to remove, as `-NAME`.
fn attribute_changes<'a>(difference: &Difference<'a>) -> Vec<(String, &'a str)> {
    let wanted = &difference.row["attributes"];
    let old = difference.other.map_or(&Value::Null, |other| &other["attributes"]);
    let names = |attributes: &'a Value| attributes.as_object().into_iter().flat_map(Map::keys);
    let all = names(wanted).chain(names(old).filter(|name| wanted[name].is_null()));
    let change = |name: &String| match wanted[name].as_str() {
        Some(value) => (format!("+{name}"), value),
        None => (format!("-{name}"), ""),
    };
    all.filter(|name| difference.other.is_none() || difference.fields.contains(name.as_str())).map(change).collect()
}
