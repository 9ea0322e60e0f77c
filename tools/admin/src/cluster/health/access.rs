//! Checks who may use a server. Open access is a warning, because the network may keep strangers out.
use super::check::{Area, Check};
use crate::cluster::Cluster;
use crate::cluster::settings::{Config, is_on};
use crate::cluster::users::NODE_USER;
use uringmq_config::settings::ConfigValue;
use uringmq_proto::body::on_call::INNER_USER;
use uringmq_proto::codes::request;
use uringmq_security::acl::wire::INEFFECTIVE_FIELD;
use uringmq_security::binding::{BindAddress, is_for_others};

const REMEDY: &str = "Secure the cluster with uringmq admin secure, or keep other hosts out with a firewall.";

pub(super) fn of_broker(subject: &str, config: &Config) -> Check {
    let lacks = |key| !is_on(config, key) && !is_on(config, "aclEnable");
    let risks = [
        (lacks("authenticationEnabled"), "any host can read, write and reconfigure everything"),
        (lacks("authorizationEnabled"), "any user can read and write every topic"),
        // Only UringMQ has this key, and asks a slave for a login.
        (!config.contains_key("haTlsEnable"), "any host can copy the log from the HA port"),
    ];
    judge(subject, config, risks.into_iter().find_map(|(holds, risk)| holds.then_some(risk)))
}

/// Names the stored policy entries that can never match.
pub(super) fn of_policies(cluster: &Cluster, address: &str, subject: &str, config: &Config) -> Vec<Check> {
    if !is_on(config, "authorizationEnabled") {
        return Vec::new();
    }
    let unchecked = |why: &str| vec![Check::unchecked(subject, "its policies", why).about(Area::Access)];
    let remedy = "Remove the entry with deleteAcl, and create the one that was meant.";
    let warning = |line: &str| Check::warn(subject, line.to_owned(), remedy).about(Area::Access);
    match cluster.ok(address, request::AUTH_LIST_ACL, &[(INEFFECTIVE_FIELD, true.into())], b"") {
        Ok(response) if response.body.is_empty() => {
            response.get(INEFFECTIVE_FIELD).unwrap_or_default().lines().map(warning).collect()
        }
        Ok(_) => unchecked("it does not look for entries that can never match"),
        Err(failure) => unchecked(&failure.text),
    }
}

/// `replacePassword nodes` gives the nodes a new user, and leaves the deletion of the former one to the operator.
pub(super) fn of_former_users(cluster: &Cluster, address: &str, subject: &str, config: &Config) -> Option<Check> {
    if !is_on(config, "authenticationEnabled") {
        return None;
    }
    // Apache's broker does not name its user, and has no such command.
    let own = cluster.configured_user(address, INNER_USER, NODE_USER)?;
    let mut others = match cluster.users_of_nodes(address) {
        Ok(users) => users,
        Err(failure) => return Some(Check::unchecked(subject, "the users of its nodes", &failure.text)),
    };
    others.retain(|name| *name != own);
    if others.is_empty() {
        return None;
    }
    let text =
        format!("the nodes' old password is still valid: it signs as {own}, and also accepts {}", others.join(", "));
    let remedy = "Copy the newest security.conf to every host, and restart the nodes in turn. Then delete each user that they no longer sign as, with uringmq admin deleteUser.";
    Some(Check::warn(subject, text, remedy))
}

/// Checks a NameServer or a controller.
pub(super) fn of_server(subject: &str, config: Option<&Config>) -> Check {
    let Some(config) = config else {
        return Check::unchecked(subject, "access", "it does not show its configuration").about(Area::Access);
    };
    let is_open = !is_on(config, "authenticationEnabled") && !lists_nodes(config);
    judge(subject, config, is_open.then_some("any host can act as a broker and reconfigure it"))
}

fn lists_nodes(config: &Config) -> bool {
    config.get("nodeAddresses").is_some_and(|list| !list.is_empty())
}

fn is_on_loopback(config: &Config) -> bool {
    let has_users = is_on(config, "authenticationEnabled") || is_on(config, "aclEnable");
    let bound = config.get("bindAddress").and_then(|text| BindAddress::read(text).ok());
    bound.is_some_and(|bound| bound.ip(has_users, "").to_canonical().is_loopback())
}

/// Whether the HTTP port has an address of its own that other hosts can reach.
fn has_open_http(config: &Config) -> bool {
    let host = config.get("metricsPromExporterHost").filter(|host| is_for_others(host));
    host.is_some() && config.get("metricsExporterType").is_some_and(|exporter| exporter.eq_ignore_ascii_case("PROM"))
}

/// Names a broker that listens on loopback by default, although its NameServer serves other hosts.
pub(super) fn of_reach(name_server: &Config, subject: &str, broker: &Config) -> Option<Check> {
    let is_unset = broker.get("bindAddress").is_some_and(String::is_empty);
    (is_unset && is_on_loopback(broker) && !is_on_loopback(name_server)).then(|| {
        let text = "listens only on loopback, but its NameServer serves other hosts".to_owned();
        Check::warn(subject, text, "If they are to reach it, secure it or set its bindAddress.").about(Area::Access)
    })
}

fn judge(subject: &str, config: &Config, risk: Option<&str>) -> Check {
    match risk {
        None => Check::ok(subject, "access is restricted".to_owned()),
        Some(_) if is_on_loopback(config) && has_open_http(config) => {
            let text = "metricsPromExporterHost lets any host read the names of topics and groups".to_owned();
            Check::warn(subject, text, REMEDY).about(Area::Access)
        }
        Some(_) if is_on_loopback(config) => Check::ok(subject, "access is open, but only on loopback".to_owned()),
        Some(risk) => Check::warn(subject, format!("access is open: {risk}"), REMEDY).about(Area::Access),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_unprotected_port_off_loopback_is_named() {
        let mut config = Config::from([("bindAddress".to_owned(), "0.0.0.0".to_owned())]);
        assert!(of_server("n", Some(&config)).finding.starts_with("access is open: any host"));
        for (risk, key) in [
            ("everything", "authenticationEnabled"),
            ("every topic", "authorizationEnabled"),
            ("HA port", "haTlsEnable"),
        ] {
            assert!(of_broker("b", &config).finding.ends_with(risk), "{risk}");
            config.insert(key.to_owned(), "true".to_owned());
        }
        assert_eq!(of_broker("b", &config).finding, "access is restricted");
        assert_eq!(of_server("n", Some(&config)).finding, "access is restricted");
        let by_default = Config::from([("bindAddress".to_owned(), String::new())]);
        assert_eq!(of_broker("b", &by_default).finding, "access is open, but only on loopback");
        assert!(of_reach(&config, "b", &by_default).is_some());
        assert!(of_reach(&config, "b", &config).is_none() && of_reach(&by_default, "b", &by_default).is_none());
        let http = [("metricsExporterType", "PROM"), ("metricsPromExporterHost", "0.0.0.0"), ("bindAddress", "")];
        let scraped = Config::from(http.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert!(of_broker("b", &scraped).finding.starts_with("metricsPromExporterHost lets any host"));
    }
}
