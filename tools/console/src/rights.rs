//! Tells a page which changes its user may make, so that it can disable the others. The brokers still authorize each
//! call, so a change that cannot be judged here counts as allowed.
use serde_json::{Value, json};
use std::collections::HashMap;
use std::net::IpAddr;
use uringmq_proto::names;
use uringmq_security::acl::{Actions, Entry, Kind, User};

/// `form` may name the `topic` or the `group` of the page.
pub(crate) fn of(user: &User, peer: IpAddr, cluster: &str, form: &HashMap<String, String>) -> Value {
    let may = |kind, name: Option<&str>, actions| match name {
        _ if user.is_super() => true,
        // The topics of a group or of a lite topic take their rights from their owner.
        Some(name) if kind == Kind::Topic && (name.starts_with('%') || names::is_light_queue(name)) => {
            user.may_on_some(Kind::Topic, actions) || user.may_on_some(Kind::Group, actions | Actions::SUB)
        }
        Some(name) => user.decide(kind, name, actions, peer).is_some_and(Entry::allows),
        None => user.may_on_some(kind, actions),
    };
    let [topic, group] = ["topic", "group"].map(|field| form.get(field).map(String::as_str));
    json!({
        "saveTopic": may(Kind::Topic, topic, Actions::CREATE),
        "deleteTopic": may(Kind::Topic, topic, Actions::DELETE),
        "send": may(Kind::Topic, topic, Actions::PUB),
        "recheck": may(Kind::Topic, topic, Actions::UPDATE),
        "saveGroup": may(Kind::Group, group, Actions::CREATE),
        "deleteGroup": may(Kind::Group, group, Actions::DELETE),
        "reset": may(Kind::Group, group, Actions::UPDATE),
        "commit": may(Kind::Group, group, Actions::SUB | Actions::UPDATE),
        "redrive": may(Kind::Group, group, Actions::SUB),
        "operate": may(Kind::Cluster, Some(cluster), Actions::UPDATE),
    })
}
