//! For the flaw `swap-address` of the cluster rig, a second group: one broker with a controller of its own, and the
//! same users as the first.
use crate::cluster::nodes::{BROKER_PORT, CONTROLLER_PORT, Nodes, OPEN, Role, SECOND_DIR, SPARE_HOSTS, remove};
use crate::cluster::{ageing, secrets, wait};
use nix::sys::signal::Signal;
use std::fs;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::process::Server;

pub(super) const BROKER_HOST: u8 = SPARE_HOSTS[0];
const CONTROLLER_HOST: u8 = SPARE_HOSTS[1];

/// Its controller is killed on drop.
pub(super) struct SecondGroup {
    name: &'static str,
    _controller: Server,
}

impl SecondGroup {
    /// Creates the group with at least `log_bytes` of log, of which it keeps the end. Its broker is then stopped.
    pub(super) fn create(nodes: &Nodes, name: &'static str, log_bytes: u64) -> Result<SecondGroup, BenchError> {
        let dir = nodes.setting().dir.join(SECOND_DIR);
        remove(&dir)?;
        fs::create_dir(&dir).map_err(BenchError::io(dir.display().to_string()))?;
        let lines = format!("listenPort={CONTROLLER_PORT}\ncontrollerStorePath={}\n", dir.join("controller").display());
        let group = SecondGroup { name, _controller: start(nodes, Role::Controller, CONTROLLER_HOST, &lines)? };
        let broker = group.start_broker(nodes, BROKER_HOST)?;
        let address = nodes.net.at(BROKER_HOST, BROKER_PORT);
        let segment_bytes = nodes.setting().segment_bytes;
        let is_filled = || ageing::fill(address, segment_bytes, 1 + log_bytes / segment_bytes).is_ok();
        wait::require("the second group to serve", is_filled)?;
        wait::sleep(Duration::from_secs(1))?; // Retention runs meanwhile.
        broker.signal(Signal::SIGTERM);
        broker.await_shutdown(wait::RECOVERY_TIMEOUT)?;
        Ok(group)
    }

    pub(super) fn start_broker(&self, nodes: &Nodes, host: u8) -> Result<Server, BenchError> {
        let setting = nodes.setting();
        let address = nodes.net.address(host);
        let lines = format!(
            "{}enableControllerMode=true\ncontrollerAddr={}\nbrokerName={}\nbrokerIP1={address}\nbrokerIP2={address}\n\
             listenPort={BROKER_PORT}\nstorePathRootDir={}\nmappedFileSizeCommitLog={}\ncommitLogBytesMax={}\n\
             cleanResourceInterval=50\ncleanFileForciblyEnable=false\nmessageIndexEnable=false\nwarmAheadBytes=0\nshards=1\n",
            if setting.common.is_empty() { String::new() } else { secrets::settings() },
            nodes.net.at(CONTROLLER_HOST, CONTROLLER_PORT),
            self.name,
            setting.dir.join(SECOND_DIR).join("broker").display(),
            setting.segment_bytes,
            3 * setting.segment_bytes,
        );
        start(nodes, Role::Broker, host, &lines)
    }
}

fn start(nodes: &Nodes, role: Role, host: u8, lines: &str) -> Result<Server, BenchError> {
    let setting = nodes.setting();
    let conf = setting.dir.join(SECOND_DIR).join(role.word()).with_extension("conf");
    fs::write(&conf, format!("{OPEN}{}{lines}", setting.common)).map_err(BenchError::io(conf.display().to_string()))?;
    nodes.launch(host, "", &setting.bin, role, &conf)
}
