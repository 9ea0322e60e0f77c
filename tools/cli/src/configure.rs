//! `updateBrokerConfig` and `updateNamesrvConfig`. They succeed only if the value holds: on every server that it is
//! meant for, and after a restart. A server that cannot save a value still applies it, as Apache's does. So these
//! commands first change all servers that they can, and then name what is left to do.
use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, boolean};
use crate::targets::{self, Changed, Targets, change_each, cluster_or_only};
use clap::Args;
use std::cell::RefCell;
use uringmq_admin::cluster::{Broker, Cluster, agreement};
use uringmq_config::settings::update;
use uringmq_proto::codes::request;

/// These keys are set for one run of a server, such as a container whose ports were mapped at its start.
const OF_ONE_RUN: [&str; 4] = ["brokerIP1", "listenPort", "logLevel", "outsideAddress"];

#[derive(Args)]
#[group(skip)]
pub(crate) struct Setting {
    /// The key
    #[arg(short = 'k', long)]
    key: String,
    /// The new value
    #[arg(short = 'v', long)]
    value: String,
    /// Succeed even if a server's next start undoes the change, as with a read-only file
    #[arg(id = "untilRestart", long)]
    until_restart: bool,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct UpdateBrokerConfigArgs {
    #[command(flatten)]
    targets: Targets,
    #[command(flatten)]
    setting: Setting,
    /// With -c, whether slaves are changed too [default: those of nodes, unless the key describes one host]
    #[arg(id = "updateAllBroker", short = 'a', long, value_parser = boolean())]
    update_all_broker: Option<Parsed<bool>>,
}

/// The servers that a change is meant for.
#[derive(Default)]
struct Recipients {
    running: Vec<Broker>,
    /// Why each of the others keeps its value.
    left_out: Vec<String>,
}

pub(crate) fn name_servers(cluster: &Cluster, setting: &Setting) -> Result<Vec<Changed>> {
    let recipients = Recipients { running: targets::name_servers(cluster), ..Recipients::default() };
    set(cluster, setting, recipients, request::UPDATE_NAMESRV_CONFIG)
}

pub(crate) fn brokers(cluster: &Cluster, args: &UpdateBrokerConfigArgs) -> Result<Vec<Changed>> {
    let with_slaves = args.update_all_broker.get()?;
    let recipients = match args.targets.broker_addr {
        Some(_) => Recipients { running: args.targets.masters(cluster)?, ..Recipients::default() },
        None => of_cluster(cluster, args, with_slaves)?,
    };
    set(cluster, &args.setting, recipients, request::UPDATE_BROKER_CONFIG)
}

/// `with_slaves` is the value of `-a`.
fn of_cluster(cluster: &Cluster, args: &UpdateBrokerConfigArgs, with_slaves: Option<bool>) -> Result<Recipients> {
    let key = &args.setting.key;
    let name = cluster_or_only(cluster, &args.targets.cluster_name)?;
    let masters =
        if with_slaves == Some(true) { cluster.masters_of(Some(&name))? } else { args.targets.masters(cluster)? };
    let mut slaves = args.targets.replicas(cluster)?;
    slaves.retain(|broker| !broker.is_master());
    let mut missing = cluster.missing_brokers();
    missing.retain(|broker| broker.cluster == name);

    let mut recipients = Recipients { running: masters.clone(), left_out: Vec::new() };
    for master in &masters {
        let own = Vec::from_iter(slaves.extract_if(.., |slave| slave.name == master.name));
        let down = Vec::from_iter(missing.extract_if(.., |broker| broker.name == master.name));
        if own.is_empty() && down.is_empty() {
            continue;
        }
        // Any node can become the master, so a change of the master alone would end with the next failover.
        let is_for_slaves = match with_slaves {
            Some(given) => given,
            None if agreement::is_of_host(key) => false,
            None => cluster.is_node(&master.address).map_err(|failure| Error::SlavesInDoubt(failure.text))?,
        };
        if !is_for_slaves {
            continue;
        }
        recipients.running.extend(own);
        if !down.is_empty() && !is_of_group(cluster, master, key) {
            let why = |address| format!("{address} is down, and keeps its value; repeat this once it is back");
            recipients.left_out.extend(down.iter().map(|broker| why(&broker.address)));
        }
    }
    // The groups of the remaining brokers have no master.
    let mut without_master = Vec::from_iter(slaves.iter().map(|it| &it.name).chain(missing.iter().map(|it| &it.name)));
    without_master.sort();
    without_master.dedup();
    for group in without_master {
        let why = format!("{group} has no master; repeat this once it has one, or run forgetBroker if it is retired");
        recipients.left_out.push(why);
    }
    if with_slaves == Some(true) {
        recipients.running.extend(slaves);
    }
    Ok(recipients)
}

/// Whether `key` is a setting of the group, which a replica takes from its master when it returns.
fn is_of_group(cluster: &Cluster, master: &Broker, key: &str) -> bool {
    let config = cluster.server_config(&master.address, request::GET_BROKER_CONFIG, &[("withSources", true.into())]);
    config.is_ok_and(|config| config.get(&format!("{key}.source")).is_some_and(|it| it.contains("the group, from")))
}

fn set(cluster: &Cluster, setting: &Setting, recipients: Recipients, code: i32) -> Result<Vec<Changed>> {
    let Setting { key, value, until_restart } = setting;
    let must_last = !until_restart && !OF_ONE_RUN.contains(&key.as_str());
    let unsaved = RefCell::new(Vec::new());
    let changed = change_each(&recipients.running, |address| {
        let remark = cluster.set_config(address, code, key, value)?;
        if must_last && let Some(remark) = remark.as_ref().filter(|remark| update::is_undone_by_restart(remark)) {
            unsaved.borrow_mut().push(format!("{address}: {remark}"));
        }
        Ok(remark)
    })?;
    let mut reasons = unsaved.into_inner();
    if !reasons.is_empty() {
        reasons.push(format!("Set {key} where each server's next start reads it, or add --untilRestart"));
    }
    reasons.extend(recipients.left_out);
    if reasons.is_empty() {
        return Ok(changed);
    }
    let applied = Vec::from_iter(recipients.running.into_iter().map(|server| server.address)).join(", ");
    Err(Error::SettingDoesNotHold { key: key.clone(), applied, why: reasons.join(". ") })
}
