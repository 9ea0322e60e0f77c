//! What a replica tells another about its settings, in response to `GET_BROKER_CONFIG`.
use crate::control::settings;
use crate::replication::state::TableSync;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use uringmq_broker_rules::config::group::members::Member;
use uringmq_broker_rules::config::group::table::Table;
use uringmq_broker_rules::config::{BrokerConfig, GROUP_KEYS};
use uringmq_config::properties;
use uringmq_config::settings::listed::Settings;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::Response;

/// In a request, asks for a [`Report`]. In a response, says that the body is one. A broker without group settings,
/// such as Apache's, ignores it and responds with its configuration.
pub(crate) const FIELD: &str = "groupSettings";
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Report {
    broker_name: String,
    pub member: Member,
    /// The member's IP address and port, under which it may be listed from before it advertised a name.
    pub store_host: String,
    pub is_learner: bool,
    /// The group's values. `None` from a broker without group settings.
    pub table: Option<Table>,
    pub others: Vec<Member>,
    #[serde(skip)]
    pub is_apache: bool,
}

pub(super) fn own_member(table_sync: &TableSync) -> Member {
    let shard = &table_sync.shard;
    let id = table_sync.replicas.as_ref().map(|replicas| replicas.id);
    shard.config().as_member(&settings::stored(shard).own, shard.address(), id)
}

pub(crate) fn respond(table_sync: &TableSync) -> Response {
    let shard = &table_sync.shard;
    let config = shard.config();
    let stored = settings::stored(shard);
    let report = Report {
        broker_name: config.broker_name.clone(),
        member: own_member(table_sync),
        store_host: shard.store_host.to_string(),
        is_learner: config.learner,
        table: Some(stored.table.clone()),
        others: stored.others.clone(),
        is_apache: false,
    };
    Response::ok().with(FIELD, true).body(serde_json::to_vec(&report).expect("numbers and texts"))
}

impl Report {
    /// Returns `None` unless a broker of this group responds.
    pub(crate) async fn fetch(table_sync: &TableSync, address: &str) -> Option<Report> {
        let name = table_sync.shard.config().broker_name.clone();
        let fields = [(FIELD, true.into())];
        let asked = (request::GET_BROKER_CONFIG, &fields[..], &[][..]);
        let answer = table_sync.control.local().peers.call(&name, address, asked, TIMEOUT).await.ok()?;
        if answer.code != response::SUCCESS {
            return None;
        }
        let mut report = match answer.get(FIELD) {
            Some(_) => serde_json::from_slice(&answer.body).ok()?,
            None => Report::of_configuration(&String::from_utf8_lossy(&answer.body))?,
        };
        address.clone_into(&mut report.member.address);
        (report.broker_name == name).then_some(report)
    }

    fn of_configuration(text: &str) -> Option<Report> {
        let all = BTreeMap::from_iter(properties::parse(text).ok()?.into_iter().map(|pair| (pair.key, pair.value)));
        let mut parsed = BrokerConfig::default();
        let mut values = all.clone();
        values.retain(|key, value| GROUP_KEYS.contains_key(key.as_str()) && parsed.put(key, value).is_ok());
        Some(Report {
            broker_name: all.get("brokerName")?.clone(),
            member: Member { values: Some(values), ..Member::default() },
            is_learner: all.get("asyncLearner").is_some_and(|value| value == "true"),
            // Every UringMQ broker has this key.
            is_apache: !all.contains_key("shards"),
            ..Report::default()
        })
    }
}
