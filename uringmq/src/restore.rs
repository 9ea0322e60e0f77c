//! Connects `uringmq store restore` to the broker, which knows what a store needs.
use crate::servers::warn_of;
use uringmq_admin::local_time;
use uringmq_admin::store::RestoreJob;
use uringmq_broker::config::{BrokerConfig, Machine};

pub fn run(job: &RestoreJob<'_>) -> Result<String, String> {
    let (config, _) =
        BrokerConfig::load(Some(job.config_file), None, &Machine::this()).map_err(|error| error.to_string())?;
    if std::path::absolute(job.root).ok() != std::path::absolute(&config.store_root).ok() {
        warn_of(&[format!("set storePathRootDir={} before you start the broker", job.root.display())]);
    }
    let controller_step = match config.controller_mode {
        true => format!(
            "If the controllers still know the group, remove it first: uringmq admin cleanBrokerMetadata -a CONTROLLER \
             -bn {} -c {} -l\n",
            config.broker_name, config.cluster_name
        ),
        false => String::new(),
    };
    let done =
        uringmq_broker::restore(config, job.root, job.is_forced, job.progress).map_err(|error| error.to_string())?;
    let time =
        |ms: Option<i64>| ms.map_or_else(|| "none were uploaded".to_owned(), |ms| format!("as of {}", local_time(ms)));
    Ok(format!(
        "messages: {} in the tier, {} timers, {} delayed; {}\ntables: {} topics, {} groups and their offsets; {}\n\
         With ACL, put back config/accessControl.json or create the users again.\n\
         {controller_step}\
         Start this store as the master, start its slaves empty, and restart the consumers.",
        done.tiered_messages,
        done.timers,
        done.delayed,
        time(done.messages_to_ms),
        done.topics,
        done.groups,
        time(done.tables_of_ms),
    ))
}
