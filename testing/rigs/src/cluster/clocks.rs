//! A fault of the cluster rig: steps the nodes' clocks, and verifies that each node has read the new time.
use super::nodes::{NodeId, Nodes, Role};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_bench::on_executor;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::{Caller, now_ms};
use uringmq_proto::codes::request;

/// Longest wait for a node to read its clock.
const READ_MAX: Duration = Duration::from_secs(20);
/// The name of a nonexistent broker, for probe requests.
const PROBE_NAME: &str = "clock-probe";

/// Offsets every node's clock from the machine's. `first`, and each node whose index has the same parity, shifts by
/// `seconds`; the others shift by `-seconds`.
///
/// # Errors
/// Fails if a running node does not read the new time.
pub(super) fn step(nodes: &Nodes, first: NodeId, seconds: i64) -> Result<(), BenchError> {
    for (id, clock) in &nodes.clocks {
        let shift = if id.index % 2 == first.index % 2 { seconds } else { -seconds };
        let failed = || BenchError::io(format!("the clock of {id}"));
        let set_s = now_ms() / 1000;
        let begun = Instant::now();
        clock.set(shift).map_err(failed())?;
        // Skip a node that has exited; the run reports that as a violation.
        while nodes.is_running(*id) {
            let asked = probe_clock(id.role, nodes.at(*id));
            std::thread::sleep(super::wait::POLL_INTERVAL);
            let read_s = clock.read_last().map_err(failed())?;
            if (set_s..=now_ms() / 1000).contains(&(read_s - shift)) {
                break;
            }
            if begun.elapsed() > READ_MAX {
                let what = format!("{id} did not read a time shifted by {shift:+} s within {READ_MAX:?}");
                return Err(BenchError::Process(format!("{what}: last time read: {read_s}; probe result: {asked:?}")));
            }
        }
    }
    println!("clocks: {first} at {seconds:+} s; every running node has read its new time");
    Ok(())
}

/// Makes a node read the wall clock. Controllers and NameServers read it only for logging, so they get a harmless
/// request that is logged.
fn probe_clock(role: Role, at: SocketAddr) -> Result<(), BenchError> {
    let code = match role {
        Role::Broker => request::GET_BROKER_RUNTIME_INFO,
        Role::Controller => request::BROKER_HEARTBEAT,
        Role::Namesrv => request::WIPE_WRITE_PERM_OF_BROKER,
    };
    on_executor(None, move || async move {
        let ext =
            [("clusterName", PROBE_NAME), ("brokerName", PROBE_NAME), ("brokerAddr", PROBE_NAME), ("brokerId", "1")];
        let caller = Caller::dial_within(at, Duration::from_secs(2)).await?;
        let asked = caller.ask(code, &ext.map(|(name, value)| (name, value.into())), &[]).await;
        caller.close().await;
        asked.map(drop)
    })
}
