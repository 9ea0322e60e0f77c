//! Connects `uringmq store restore` to the broker, which knows what a store needs.
use crate::servers::warn_of;
use uringmq_admin::store::RestoreJob;
use uringmq_admin::time;
use uringmq_broker::RestoreOptions;
use uringmq_broker_rules::config::{BrokerConfig, Machine};

pub(crate) fn run(job: &RestoreJob<'_>) -> Result<String, String> {
    let (config, _) =
        BrokerConfig::load_for_restore(job.config_file, &Machine::this()).map_err(|error| error.to_string())?;
    if std::path::absolute(job.root).ok() != std::path::absolute(&config.store_root).ok() {
        warn_of(&[format!(
            "set storePathRootDir={0} before you start the broker, or give a node --dir {0}",
            job.root.display()
        )]);
    }
    let next_steps = next_steps(job, &config);
    let options = RestoreOptions {
        is_forced: job.is_forced,
        is_read_only: job.is_read_only,
        at_ms: job.at_ms,
        may_drop: job.may_drop,
    };
    let done = uringmq_broker::restore(config, job.root, options, job.progress).map_err(|error| error.to_string())?;
    warn_of(&done.shortfalls);
    let left_out = match done.left_out.dropped_messages {
        0 => String::new(),
        _ => format!("left out, because they came later: {}\n", done.left_out),
    };
    let time =
        |ms: Option<i64>| ms.map_or_else(|| "none were uploaded".to_owned(), |ms| format!("as of {}", time::show(ms)));
    Ok(format!(
        "messages: {} in the tier, {} timers, {} delayed; {}\ntables: {} topics, {} groups and their offsets; {}\n\
         {left_out}With ACL, put back config/accessControl.json or create the users again.\n\
         {next_steps}",
        done.tiered_messages,
        done.timers,
        done.delayed,
        time(done.messages_to_ms),
        done.topics,
        done.groups,
        time(done.tables_of_ms),
    ))
}

fn next_steps(job: &RestoreJob<'_>, config: &BrokerConfig) -> String {
    const START: &str = "Start this store as the master, start its slaves empty, and restart the consumers.";
    if job.is_read_only {
        "This store never writes to the tier, and ignores the file's NameServers and controllers. Start it with \
         `uringmq standalone`, or set readOnlyNamesrvAddr."
            .to_owned()
    } else if config.controller_mode {
        format!(
            "If the controllers still know the group, remove it first: uringmq admin cleanBrokerMetadata -a CONTROLLER \
             -bn {} -c {} -l\n{START}",
            config.broker_name, config.cluster_name
        )
    } else {
        START.to_owned()
    }
}
