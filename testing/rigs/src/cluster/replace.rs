//! Replaces controllers and brokers of the cluster rig by the steps of docs/reference/controller.md, with
//! `uringmq admin`.
use super::nodes::{GROUP_NAME, NodeId, Nodes, remove};
use serde_json::Value;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use uringmq_bench::support::error::BenchError;

/// How long a failing admin command is retried. A killed broker counts as alive until the leading controller has seen
/// its connection close.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Replaces the oldest controller with a new one that has the next id, and then kills the old controller.
pub(super) fn oldest_controller(nodes: &mut Nodes) -> Result<(), BenchError> {
    let (old, new) = (nodes.members.start, nodes.members.end);
    nodes.members = old + 1..new + 1;
    store(nodes, NodeId::controller(new))?;
    admin(nodes, &["replaceController", "-i", &format!("n{old}"), "-p", &nodes.peer(new)])?;
    nodes.kill(NodeId::controller(old));
    Ok(())
}

/// Removes a killed broker's store and id, and starts an empty broker at its address.
pub(super) fn broker(nodes: &mut Nodes, id: NodeId) -> Result<(), BenchError> {
    let address = nodes.at(id).to_string();
    if forget_brokers(nodes, |replica, _| replica["address"] == address.as_str())? == 0 {
        return Err(BenchError::Wrong(format!("the controllers do not know {id}")));
    }
    store(nodes, id)
}

/// Removes the former ids of brokers that have joined the SyncStateSet under a new one.
pub(super) fn forget_former_ids(nodes: &Nodes) -> Result<(), BenchError> {
    let is_former = |replica: &Value, all: &[Value]| {
        replica["inSync"] == false
            && all.iter().any(|new| new["inSync"] == true && new["address"] == replica["address"])
    };
    forget_brokers(nodes, is_former).map(drop)
}

/// Removes the ids of the replicas that `is_gone` selects from all, and returns their number.
fn forget_brokers(nodes: &Nodes, is_gone: impl Fn(&Value, &[Value]) -> bool) -> Result<usize, BenchError> {
    let replicas = admin(nodes, &["getSyncStateSet", "-b", GROUP_NAME])?;
    let all = replicas.as_array().map_or(&[][..], Vec::as_slice);
    let gone = Vec::from_iter(all.iter().filter(|replica| is_gone(replica, all)));
    for replica in &gone {
        admin(nodes, &["cleanBrokerMetadata", "--brokerName", GROUP_NAME, "-b", &replica["id"].to_string()])?;
    }
    Ok(gone.len())
}

/// Starts a stopped node with an empty store and a current configuration.
pub(super) fn store(nodes: &mut Nodes, id: NodeId) -> Result<(), BenchError> {
    nodes.lose_shared_memory(id)?;
    remove(&nodes.dir(id).join("store"))?;
    nodes.configure(id)?;
    nodes.start(id)
}

/// Retries a `uringmq admin` subcommand until it succeeds or times out, and returns its JSON output.
fn admin(nodes: &Nodes, words: &[&str]) -> Result<Value, BenchError> {
    let controller = nodes.at(NodeId::controller(nodes.members.start));
    let until = Instant::now() + ADMIN_TIMEOUT;
    loop {
        let mut command = Command::new(&nodes.setting().bin);
        command.arg("admin").args(words).args(["--json", "-a", &controller.to_string()]).stdin(Stdio::null());
        let output = command.output().map_err(BenchError::io("running uringmq admin"))?;
        if output.status.success() {
            let unreadable = |error: serde_json::Error| BenchError::Process(format!("{}: {error}", words[0]));
            return serde_json::from_slice(&output.stdout).map_err(unreadable);
        }
        let why = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        if Instant::now() > until {
            return Err(BenchError::Wrong(why));
        }
        println!("retrying after: {why}");
        thread::sleep(RETRY_INTERVAL);
    }
}
