//! Steps the nodes' clocks and verifies that each node has read the new time.
use super::nodes::{NodeId, Nodes, Role};
use crate::on_executor;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, now_ms};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_proto::codes::request;

/// Longest wait for a node to read its clock.
const READ_MAX: Duration = Duration::from_secs(20);
/// A broker that there is not.
const NOBODY: &str = "clock-probe";

/// Sets the clocks of all nodes beside the machine's: that of `first` by `seconds`, the others' in turn the other way and the same way.
///
/// # Errors
/// A node does not read the new time.
pub(super) fn step(nodes: &Nodes, first: NodeId, seconds: i64) -> Result<(), BenchError> {
    for (id, clock) in &nodes.clocks {
        let shift = if id.index % 2 == first.index % 2 { seconds } else { -seconds };
        let failed = || BenchError::io(format!("the clock of {id}"));
        let (set_s, begun) = (now_ms() / 1000, Instant::now());
        clock.set(shift).map_err(failed())?;
        // One that has ended is a violation, which the run tells.
        while nodes.is_running(*id) {
            let asked = make_read(id.role, nodes.at(*id));
            std::thread::sleep(super::wait::LOOK_EVERY);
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

/// Controllers and NameServers read the time of day for their logs only, so they are given something to log that changes nothing.
fn make_read(role: Role, at: SocketAddr) -> Result<(), BenchError> {
    let code = match role {
        Role::Broker => request::GET_BROKER_RUNTIME_INFO,
        Role::Controller => request::BROKER_HEARTBEAT,
        Role::Namesrv => request::WIPE_WRITE_PERM_OF_BROKER,
    };
    on_executor(None, move || async move {
        let ext = [("clusterName", NOBODY), ("brokerName", NOBODY), ("brokerAddr", NOBODY), ("brokerId", "1")];
        let caller = Caller::impatient(at, Duration::from_secs(2)).await?;
        let asked = caller.ask(code, &ext.map(|(name, value)| (name, value.into())), &[]).await;
        caller.close().await;
        asked.map(drop)
    })
}
