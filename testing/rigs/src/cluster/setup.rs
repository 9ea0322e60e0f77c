//! Prepares the machine for a run of the cluster rig: its directory, its network, and the nodes' disks and
//! configuration files.
use super::args::ClusterArgs;
use super::disk::{self, Disk};
use super::layout::{Choices, Layout, Variation};
use super::nemesis::Kind;
use super::net::{self, Net, firewall};
use super::nodes::{NodeId, Nodes, OldRelease, Role, SECOND_DIR, SPARE_HOSTS, Setting, node_dir, remove};
use super::rng::SeededRng;
use super::site::{SITE_DIR, Site};
use super::{ageing, flaws, secrets, workloads};
use crate::keys::check_known;
use crate::model::ops::{RETENTION_SEEDS_FROM, WIDE_SEEDS_FROM};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::login;
use uringmq_bench::support::peer::mix;

pub(super) const HISTORY: &str = "history.jsonl";
const SEGMENT_BYTES: u64 = 16 << 20;
const TIER_DIR: &str = "brokers-tier";

/// Removes the data of an earlier run, and creates the nodes' network namespaces, disks and configuration files.
pub(super) fn prepare(args: &ClusterArgs, seed: u64) -> Result<Nodes, BenchError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(BenchError::Process("network namespaces need root".to_owned()));
    }
    if args.asynchronous && args.has_flaws() {
        return Err(BenchError::Process("--async allows losses, but a fault in --nemesis allows none".to_owned()));
    }
    let dir = absolute(&args.dir)?;
    let bin = crate::binary::under_test("--bin", args.bin.as_deref())?;
    check_known(&bin, &args.set)?;
    let old = args.upgrade_from.as_deref().map(old_release).transpose()?;
    let net = make_net(args)?;
    for id in NodeId::all_nodes() {
        disk::unmount(&node_dir(&dir, id));
    }
    own_paths(&dir).iter().try_for_each(|path| remove(path))?;

    let tier_dir = dir.join(TIER_DIR);
    fs::create_dir(&tier_dir).map_err(BenchError::io(tier_dir.display().to_string()))?;
    let writes_defaults = old.is_some() && !args.nodes;
    let choices = Choices {
        shards: &args.shards,
        tier_dir: &tier_dir,
        needs_sync_flush: args.has(Kind::PowerCutAll) || args.nodes,
        writes_defaults,
        variations: variations(args, seed),
        set: &args.set,
    };
    let layout = Layout::draw(SeededRng(mix(!seed)), &choices);
    for (index, lines) in layout.0.iter().enumerate() {
        println!("drawn for {}: {}", NodeId::broker(index), lines.join(" "));
    }

    let mut more = String::new();
    if args.asynchronous || writes_defaults {
        more += &format!("allAckInSyncStateSet={}\n", !args.asynchronous);
    }
    let mut common = String::new();
    let mut site = None;
    if args.nodes {
        let oldest_bin = old.as_ref().map_or(&bin, |old| &old.bin);
        site = Some(Site::make(dir.join(SITE_DIR), oldest_bin, &net, &broker_hosts())?);
        login::sign_over_tls_as(secrets::operator())?;
        more.extend([format!("metricsToken={}\n", secrets::metrics_token()), workloads::settings()]);
    } else if !args.workloads().is_empty() {
        common = secrets::node_setting();
        login::sign_as(secrets::operator())?;
        more.extend([secrets::settings(), workloads::settings()]);
    }
    let (mut segment_bytes, mut of_controllers) = (SEGMENT_BYTES, "");
    let mut settled_bytes = 0;
    let turns_over = layout.log_bytes_max(&args.set).is_some();
    if args.has_flaws() || layout.is_aged() || turns_over {
        more += &ageing::settings();
    }
    if args.has_flaws() {
        // No settled log, because it would take most of the damage away from the messages that are checked.
        more += &flaws::broker_settings(args.needs_disk(Role::Broker));
        (segment_bytes, of_controllers) = (flaws::SEGMENT_BYTES, flaws::CONTROLLER_SETTINGS);
    } else if layout.is_aged() {
        (segment_bytes, settled_bytes) = (ageing::SEGMENT_BYTES, ageing::SETTLED_BYTES);
    } else if turns_over {
        segment_bytes = ageing::SEGMENT_BYTES;
    }
    let disks = make_disks(args, &dir, args.disk_mib.saturating_add((settled_bytes >> 20) as u32))?;
    more.extend(args.set.iter().map(|line| format!("{line}\n")));
    let shared_memory = PathBuf::from(format!("/dev/shm/uringmq-cluster-{}", args.prefix));
    let clocks = args.has(Kind::Clock);
    let setting = Setting {
        bin,
        old,
        dir,
        shared_memory,
        layout,
        segment_bytes,
        settled_bytes,
        more,
        of_controllers,
        common,
        clocks,
        site,
    };
    Nodes::new(setting, net, disks)
}

fn broker_hosts() -> Vec<u8> {
    NodeId::all(Role::Broker).map(NodeId::host).collect()
}

fn make_net(args: &ClusterArgs) -> Result<Net, BenchError> {
    let hosts = if args.nodes {
        net::leave_machine()?;
        [broker_hosts(), vec![firewall::REFUSER]].concat()
    } else {
        NodeId::all_nodes().into_iter().map(NodeId::host).chain(SPARE_HOSTS).collect()
    };
    Net::make(&args.prefix, args.subnet.0, &hosts)
}

/// What the seed may draw. Upgrades and repairs promise too little without a state log. An aged store is for
/// measuring starts, which `--nodes` cannot do.
fn variations(args: &ClusterArgs, seed: u64) -> &'static [Variation] {
    if seed < WIDE_SEEDS_FROM {
        &[]
    } else if args.nodes {
        &[Variation::LightQueues]
    } else if args.upgrade_from.is_some() || args.has_flaws() {
        &[Variation::Aged, Variation::LightQueues]
    } else if seed < RETENTION_SEEDS_FROM {
        &[Variation::Aged, Variation::LightQueues, Variation::NoStateLog]
    } else {
        Variation::ALL
    }
}

fn absolute(path: &Path) -> Result<PathBuf, BenchError> {
    fs::canonicalize(path).map_err(BenchError::io(path.display().to_string()))
}

fn old_release(bin: &Path) -> Result<OldRelease, BenchError> {
    Ok(OldRelease { bin: absolute(bin)?, nodes: NodeId::initial_nodes() })
}

/// The files and directories that a run replaces.
fn own_paths(dir: &Path) -> Vec<PathBuf> {
    let extensions = ["", "log", "conf", "img", "earlier", "faulty"];
    let of_node = |id| extensions.map(|extension| node_dir(dir, id).with_extension(extension));
    NodeId::all_nodes()
        .into_iter()
        .flat_map(of_node)
        .chain([TIER_DIR, SECOND_DIR, SITE_DIR].map(|name| dir.join(name)))
        .collect()
}

/// Reserves `dir` for as long as the returned file is open. Only a directory with a history has data of an earlier run,
/// so in any other a file with the name of a node is the user's.
pub(super) fn claim(dir: &Path) -> Result<File, BenchError> {
    let history = dir.join(HISTORY);
    if let Some(taken) = own_paths(dir).iter().find(|path| path.exists() && !history.exists()) {
        let why =
            format!("--dir: {} is not from an earlier run; move it, or choose another directory", taken.display());
        return Err(BenchError::Process(why));
    }
    fs::create_dir_all(dir).map_err(BenchError::io(dir.display().to_string()))?;
    let file = File::options().create(true).append(true).open(&history);
    let file = file.map_err(BenchError::io(history.display().to_string()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(BenchError::Process(format!("--dir: another run uses {}", dir.display()))),
        Err(TryLockError::Error(error)) => Err(BenchError::io(format!("locking {}", history.display()))(error)),
    }
}

fn make_disks(args: &ClusterArgs, dir: &Path, mib: u32) -> Result<Vec<(NodeId, Disk)>, BenchError> {
    let mut disks = Vec::new();
    for id in NodeId::all_nodes() {
        if !args.needs_disk(id.role) {
            continue;
        }
        let mut disk = Disk::make(&node_dir(dir, id), mib)?;
        if args.has(Kind::SlowDisk) {
            disk.allow_throttling(&format!("{}{}", args.prefix, id.host()))?;
        }
        disks.push((id, disk));
    }
    Ok(disks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_a_users_store_or_another_run_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("broker-0")).unwrap();
        let refusal = || claim(dir.path()).unwrap_err().to_string();
        assert!(refusal().contains("broker-0 is not from an earlier run"), "{}", refusal());
        fs::write(dir.path().join(HISTORY), "").unwrap();
        let _running = claim(dir.path()).unwrap();
        assert!(refusal().contains("another run uses"), "{}", refusal());
    }
}
