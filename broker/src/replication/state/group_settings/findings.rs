//! Reports settings that are not in force, and those that can lose acknowledged messages.
use crate::control::settings;
use std::sync::atomic::Ordering;
use tracing::{info, warn};
use uringmq_broker_rules::config::group::file::Stored;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole, FlushDiskType};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_config::settings::listed::Settings;

const SETTINGS: &str = "groupSettings";
const ACKNOWLEDGEMENTS: &str = "acknowledgements";

/// `waiting` describes the edits that do not count yet.
pub(super) fn update(shard: &Shard, waiting: Vec<String>) {
    let config = shard.config();
    let stored = settings::stored(shard);
    let is_start = shard.findings.level(SETTINGS).is_none();
    let problems = problems(&config, &stored, waiting);
    let overruled = overruled(&config, &stored);
    if is_start && let Some(text) = &overruled {
        warn!("{text}; updateBrokerConfig at the master changes them");
    }
    if problems.is_empty() {
        let text = overruled.unwrap_or_else(|| "its configuration has the group's settings".to_owned());
        shard.findings.set(SETTINGS, Level::Fine, text);
    } else {
        shard.findings.set(SETTINGS, Level::Warning, problems.join(". "));
    }
    if config.controller_mode || !shard.is_slave() {
        let has_slaves = !stored.others.is_empty() || shard.marks.slaves.load(Ordering::Relaxed) > 0;
        let (level, text) = acknowledgements(&config, &stored, has_slaves);
        if is_start && level == Level::Fine {
            info!("{text}");
        }
        shard.findings.set(ACKNOWLEDGEMENTS, level, text);
    }
}

fn problems(config: &BrokerConfig, stored: &Stored, mut problems: Vec<String>) -> Vec<String> {
    if !problems.is_empty() {
        problems.push("Make or undo the edit, or set the key with updateBrokerConfig at the master".to_owned());
    }
    if stored.table.rows.is_empty() {
        problems.push("it uses its own retention until a NameServer names its master, and that responds".to_owned());
    }
    if config.role != BrokerRole::Slave {
        let pending = config.pending.iter().filter(|(key, _)| config.follows_group(key));
        problems.extend(pending.map(|(key, value)| format!("{key}={value} waits for a restart of this master")));
    }
    // Only a broker with group settings reports its edits.
    for other in stored.others.iter().filter(|other| other.edits.is_none()) {
        let state = match other.values {
            Some(_) => "is Apache's broker, so set retention and quorum there too",
            None => "has not reported its settings; check that it runs and accepts this broker's credentials",
        };
        problems.push(format!("{} {state}", other.address));
    }
    problems
}

/// Describes the keys whose values at the start differ from the group's, if there are any.
fn overruled(config: &BrokerConfig, stored: &Stored) -> Option<String> {
    let differs = |(key, own): (String, String)| {
        let value = stored.table.value(&key).filter(|value| **value != own && config.has_say_in(&key, &stored.own))?;
        Some(format!("{key}={value} (not {own})"))
    };
    let all = Vec::from_iter(stored.own.started.clone().into_iter().filter_map(differs));
    (!all.is_empty()).then(|| format!("the group's settings replace those that it started with: {}", all.join(", ")))
}

fn acknowledgements(config: &BrokerConfig, stored: &Stored, has_slaves: bool) -> (Level, String) {
    if !config.controller_mode && !has_slaves && config.wanted_replicas() <= 1 {
        let cause = match config.flush_disk_type {
            FlushDiskType::SyncFlush => "a failed disk",
            FlushDiskType::AsyncFlush => "a failed disk, or a power cut without flushDiskType=SYNC_FLUSH,",
        };
        return (Level::Fine, format!("this broker has no slave, so {cause} can lose acknowledged messages"));
    }
    if let Some(loss) = config.loss_in_group() {
        return (Level::Warning, loss.to_owned());
    }
    let mut own = config.clone();
    let is_valid = stored.own.values().iter().all(|(key, value)| own.put(key, value).is_ok());
    match own.loss_in_group() {
        Some(loss) if is_valid => {
            (Level::Warning, format!("the group's settings apply, but its own file is unsafe: {loss}"))
        }
        _ => (Level::Fine, "an acknowledged message is on at least two replicas".to_owned()),
    }
}
