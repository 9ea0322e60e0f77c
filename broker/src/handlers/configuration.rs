//! The requests that read and change the broker's configuration. Keys in `configBlackList` cannot be changed.
//!
//! Most keys concern only this broker. The [group's keys](uringmq_broker_rules::config::group) are also replicated, so
//! their update may wait for the slaves: see [`Replicas`].
use crate::control::registration::moving;
use crate::control::{confirm, registration, settings};
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::replication::state::group_settings::report;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::config::group::table::{Source, Values};
use uringmq_broker_rules::config::{BrokerConfig, Effect, GROUP_KEYS, UpdateError};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_config::properties;
use uringmq_config::settings::key::{Keeps, Key};
use uringmq_config::settings::listed::{Listed, Settings};
use uringmq_config::settings::update::{self, Pending, Update};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::names::{self, perm};
use uringmq_runtime::{blocking, timeout};

/// How long [`Replicas::Wanted`] waits.
const SHORT_WAIT: Duration = Duration::from_secs(1);

/// How long an update of an address waits for the NameServers.
const ROUTES_WAIT: Duration = Duration::from_secs(2);

/// What the response to an update needs of the other replicas. Of several keys, the latest variant counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Replicas {
    /// The update has no key of the group, or none that is new to this slave.
    Unconcerned,
    /// The update keeps less or changes a quorum. That is the remedy for a full disk or a missing slave, so it succeeds
    /// without them.
    Wanted,
    /// The update fails unless the slaves confirm it.
    Required,
    /// This slave has a value that the master has yet to take.
    MasterDecides,
}

/// Handles `UPDATE_BROKER_CONFIG` on shard 0. Either all values are applied or none. Values that need a restart are
/// also validated and written to the file.
pub(crate) async fn update_config(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let text = std::str::from_utf8(req.cmd.body)
        .map_err(|_| BrokerError::refused(code::SYSTEM_ERROR, UpdateError::Syntax.to_string()))?;
    if text.trim().is_empty() {
        return Err(BrokerError::Body("no configuration to set".to_owned()));
    }
    let Some(outcome) = services.admin.update_config_alone(apply_config(services, text)).await else {
        return Err(BrokerError::Busy("[OVERLOAD]another update of the configuration is being written".into()));
    };
    let (mut response, replicas) = outcome?;
    if let Some(note) = await_replicas(services, replicas).await? {
        response = with_note(response, note).with("replicated", false);
    }
    if let Some(remark) = &response.remark {
        warn!("configuration update: {remark}");
    }
    Ok(response)
}

fn with_note(mut response: Response, note: &str) -> Response {
    let remark = response.remark.take().map_or(note.to_owned(), |remark| format!("{note}; {remark}"));
    Response { remark: Some(remark.into()), ..response }
}

/// Returns a remark if the update succeeds although the group may not have it.
async fn await_replicas(services: &Services, replicas: Replicas) -> Result<Option<&'static str>, BrokerError> {
    Ok(match replicas {
        Replicas::Unconcerned => None,
        Replicas::Required => {
            confirm::confirm(&services.control).await?;
            None
        }
        Replicas::Wanted => match timeout(SHORT_WAIT, confirm::confirm(&services.control)).await {
            _ if lacks_quorum(&services.shard) => Some(
                "in force, but not replicated yet; sends fail until as many replicas are in sync as inSyncReplicas \
                 and minInSyncReplicas require",
            ),
            Some(Ok(())) => None,
            _ => Some("in force, but not replicated yet, so a failover may undo it"),
        },
        Replicas::MasterDecides => Some(update::MASTER_DECIDES),
    })
}

fn lacks_quorum(shard: &Shard) -> bool {
    let config = shard.config();
    let in_sync = shard.marks.in_sync();
    let counts_copies = config.awaits_slaves(in_sync) && !config.all_in_sync();
    config.too_few(in_sync) || (counts_copies && in_sync < config.copies(in_sync))
}

/// Sets keys of the group. At a slave, that counts like an edit of its file.
fn set_group_keys(services: &Services, values: &Values) -> Replicas {
    let mut replicas = Replicas::Unconcerned;
    settings::change(services.control.local(), |stored| {
        for (key, value) in values {
            let keeps = GROUP_KEYS[key.as_str()];
            let before = stored.table.value(key).unwrap_or(value).clone();
            stored.own.request(key, value, &stored.table);
            if !services.shard.is_slave() {
                let overrules_files = true;
                stored.table.set(key, value, Source::Request, overrules_files);
                let is_remedy = keeps == Keeps::Quorum || keeps.keeps_more(&before, value);
                replicas = replicas.max(if is_remedy { Replicas::Wanted } else { Replicas::Required });
            } else if before != *value && services.shard.config().follows_group(key) {
                replicas = Replicas::MasterDecides;
            }
        }
    });
    replicas
}

async fn apply_config(services: &Services, text: &str) -> Result<(Response, Replicas), BrokerError> {
    let shard = &services.shard;
    let old = shard.config();
    let update = Update::of_request(&*old, &old.pending, text).map_err(refused_update)?;
    check_next_start(shard, &update).await.map_err(refused_update)?;
    let keys: Vec<String> = update.set.iter().map(|(key, ..)| key.clone()).collect();
    let mut of_group = update.next.group_values();
    of_group.retain(|key, _| keys.contains(key));
    let replicas = set_group_keys(services, &of_group);
    remember_for_restart(&old, &update, &of_group);
    let (new, changes) = BrokerConfig::after(update);
    settings::publish(shard, &new);
    uringmq_monitor::logs::follow(&old.monitor, &new.monitor);
    services.admin.step_config_version(shard.now_ms());
    follow_changed_keys(services, &old, &new).await;
    let moved = update_routes(services, &old).await;
    info!(?keys, "configuration updated");
    let is_saved = settings::save(shard).await;
    let mut response = blocking::in_order(move || changes.save(new.path.as_deref())).await;
    if let Some(note) = moved {
        response = with_note(response, &note);
    }
    if !is_saved && replicas == Replicas::Required {
        let remark = "in force, but not saved in the store, so a restart may undo it; the broker's log has the cause";
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    }
    Ok((response, replicas))
}

/// Records the updated values, which `server/kept_config.rs` applies again when the broker executes itself. The group's
/// keys are left out, because they are in the store.
fn remember_for_restart(config: &BrokerConfig, update: &Update<BrokerConfig>, of_group: &Values) {
    let mut updates = Pending::clone(&config.updates.load());
    updates.extend(update.set.iter().map(|(key, value, _)| (key.clone(), value.clone())));
    updates.retain(|key, _| !of_group.contains_key(key));
    config.updates.store(updates.into());
}

/// Does the work of the keys that are not simply read where they apply. On return, every shard sees `new`.
async fn follow_changed_keys(services: &Services, old: &BrokerConfig, new: &BrokerConfig) {
    if new.broker_permission != old.broker_permission {
        registration::permission_changed(services.control.local());
    }
    if new.namesrv_addr != old.namesrv_addr {
        registration::reload(services.control.local());
    }
    if new.default_topic_queues != old.default_topic_queues || (new.auto_create_topic && !old.auto_create_topic) {
        update_template(services, old, new).await;
    }
    services.shard.barrier().await;
    if new.auto_create_topic != old.auto_create_topic {
        registration::auto_creation_changed(services.control.local()).await;
    }
}

/// Registers the addresses that an update has changed. Returns a remark if the broker's own address is new.
async fn update_routes(services: &Services, old: &BrokerConfig) -> Option<String> {
    let shard = &services.shard;
    let before = shard.address();
    let config = shard.config();
    if ["brokerIP1", "listenPort"].iter().any(|key| config.pending.get(*key) != old.pending.get(*key)) {
        moving::follow_updates(shard);
    }
    let address = shard.address();
    if address != before || config.outside_address != old.outside_address {
        let registration = &services.control.local().registration;
        registration.settled(registration.announce_all(), ROUTES_WAIT).await;
    }
    (address != before)
        .then(|| format!("routes now name {address}, and the broker listens on port {}", shard.store_host.port()))
}

/// Updates `TBW102`, the template of auto-created topics, after a change of the broker configuration.
async fn update_template(services: &Services, old: &BrokerConfig, new: &BrokerConfig) {
    let control = services.control.local();
    let queues = new.default_topic_queues as i32;
    let template = match services.shard.topic(names::AUTO_CREATE_TOPIC) {
        Some(topic) if new.default_topic_queues != old.default_topic_queues => {
            TopicConfig { read_queue_nums: queues, write_queue_nums: queues, ..topic.config.clone() }
        }
        None if new.auto_create_topic => TopicConfig {
            perm: perm::READ | perm::WRITE | perm::INHERIT,
            ..TopicConfig::new(names::AUTO_CREATE_TOPIC, queues)
        },
        _ => return,
    };
    let template = control.topics.store(template);
    let change = control.topics_changed(std::slice::from_ref(&template.name));
    let _ = control.settle(change).await; // a failed save is logged and retried
}

/// Rejects updates that would make the next startup fail: unusable hosts, ports or cores that do not
/// exist, a different commit log segment size, a key that a node fixes, or a quorum that its group cannot have.
async fn check_next_start(shard: &Shard, update: &Update<BrokerConfig>) -> Result<(), UpdateError> {
    for (key, value, _) in &update.set {
        let why = match key.as_str() {
            key if update.next.node_keys.contains(&key) => {
                let is_changed = Settings::get(&update.next, key) != Settings::get(&*shard.config(), key);
                is_changed.then(|| "cannot change: a node takes it from --peers or from its group".to_owned())
            }
            "brokerIP1" | "brokerIP2" if !value.is_empty() && update.pending.contains_key(key) => {
                moving::check_new_host(shard, value).await.err()
            }
            "inSyncReplicas" | "minInSyncReplicas" if !update.next.node_keys.is_empty() => {
                let nodes = update.next.total_replicas;
                let is_too_large = value.trim().parse().is_ok_and(|quorum: usize| quorum > nodes);
                is_too_large.then(|| format!("exceeds the group's {nodes} nodes (totalReplicas)"))
            }
            "listenPort" if update.next.listen_port == u16::MAX => Some("leaves no port for haListenPort".to_owned()),
            "mappedFileSizeCommitLog" if update.next.segment_bytes != update.running.segment_bytes => {
                Some(format!("cannot change: the log has segments of {} bytes", update.running.segment_bytes))
            }
            "cpuSet" => {
                update.next.cpu_set.0.iter().find_map(|cpu| uringmq_broker_shard::base::machine::lacks_cpu(*cpu))
            }
            "writerCpu" => {
                usize::try_from(update.next.writer_cpu).ok().and_then(uringmq_broker_shard::base::machine::lacks_cpu)
            }
            _ => None,
        };
        if let Some(why) = why {
            return Err(UpdateError::Value { key: key.clone(), value: value.clone(), why });
        }
    }
    Ok(())
}

fn refused_update(e: UpdateError) -> BrokerError {
    BrokerError::refused(e.code(), e.to_string())
}

/// Handles `GET_BROKER_CONFIG` on shard 0, returning the running values. The UringMQ-only field `withSources=true` adds
/// a line `KEY.source` for each honoured key. With it, `withDescriptions=true` adds the lines of [`describe`].
pub(crate) fn get_config(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    if req.cmd.ext.get(report::FIELD) == Some("true") {
        return Ok(report::respond(services.table_sync).into());
    }
    let version = fastjson::to_vec(&services.admin.config_version());
    let version = String::from_utf8(version).expect("JSON is UTF-8");
    let mut config = shard.config();
    if let Some(at) = config.moved_to.load_full() {
        let shown = Arc::make_mut(&mut config);
        shown.broker_ip1.clone_from(&at.host);
        shown.listen_port = at.port;
    }
    let response = update::show(&*config, &config.pending, shard.shards.into()).with("version", version);
    if req.cmd.ext.get("withSources") != Some("true") {
        return Ok(response.into());
    }
    let mut rows = Vec::from_iter(config.values(shard.shards.into()));
    let honoured = BrokerConfig::keys().iter().filter(|key| key.effect != Effect::Inert);
    if req.cmd.ext.get("withDescriptions") == Some("true") {
        rows.extend(honoured.clone().flat_map(|key| describe(&config, key)));
    }
    rows.extend(honoured.map(|key| (format!("{}.source", key.name), config.source_of(key.name))));
    Ok(response.body(properties::write(&mut rows).into_bytes()).into())
}

/// The lines that say how a key can be changed, which values it takes, and what it means.
fn describe(config: &BrokerConfig, key: &Key) -> [(String, String); 3] {
    let change = match key.effect {
        _ if update::is_file_only(config, key) || config.node_keys.contains(&key.name) => "file",
        Effect::AtOnce if key.keeps.is_some() => "group",
        Effect::AtOnce => "live",
        Effect::Restart | Effect::Inert => "restart",
    };
    [("change", change.to_owned()), ("values", key.values()), ("description", key.description.to_owned())]
        .map(|(suffix, text)| (format!("{}.{suffix}", key.name), text))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Updating a blacklisted key returns `NO_PERMISSION`; other failures return `SYSTEM_ERROR`.
    #[test]
    fn a_refused_update_has_its_own_code() {
        let code_of = |e| match refused_update(e) {
            BrokerError::Refused { code, remark } => (code, remark.into_owned()),
            other => panic!("{other:?}"),
        };
        assert_eq!(code_of(UpdateError::BlackList), (16, "Can not update config in black list.".to_owned()));
        assert_eq!(code_of(UpdateError::Syntax), (1, "string2Properties error".to_owned()));
        let bad = UpdateError::Value { key: "k".into(), value: "v".into(), why: "is not a number".into() };
        assert_eq!(code_of(bad), (1, "k = 'v' is not a number".to_owned()));
    }
}
