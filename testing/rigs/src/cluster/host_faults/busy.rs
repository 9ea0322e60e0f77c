//! `uringmq-rigs cluster --nodes --nemesis busy`: lets a sound group serve beside two busy loops, and checks that
//! nobody is elected.
use crate::cluster::history::History;
use crate::cluster::nodes::{CONTROLLERS, NodeId, Nodes};
use crate::cluster::{secrets, wait};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use ureq::Agent;
use uringmq_bench::support::error::BenchError;

const LOOPS: usize = 2;
const CONTROLLER_METRICS_PORT: u16 = 5558;
/// The term shows a campaign even if it fails, or if the leader wins again.
const TERM_METRIC: &str = "uringmq_controller_term";
const CALL_MAX: Duration = Duration::from_secs(20);

/// Counters that every election raises.
#[derive(Debug, PartialEq)]
struct Elections {
    master_epoch: i32,
    raft_terms: Vec<u64>,
}

/// Returns a violation if there was an election.
pub(super) fn run(nodes: &Nodes, history: &History, time: Duration) -> Result<Option<String>, BenchError> {
    let before = elections(nodes, history)?;
    let has_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..LOOPS {
            scope.spawn(|| {
                while !has_ended.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let slept = wait::sleep(time);
        has_ended.store(true, Ordering::Relaxed);
        slept
    })?;
    let after = elections(nodes, history)?;
    Ok((before != after).then(|| format!("there was an election without a fault: {before:?} became {after:?}")))
}

fn elections(nodes: &Nodes, history: &History) -> Result<Elections, BenchError> {
    let mut raft_terms = Vec::new();
    for number in 0..CONTROLLERS {
        let address = SocketAddr::new(nodes.at(NodeId::controller(number)).ip(), CONTROLLER_METRICS_PORT);
        let metrics =
            scrape(address).map_err(|error| BenchError::Wrong(format!("cannot scrape {address}: {error}")))?;
        let term = metrics.lines().find_map(term_in);
        raft_terms.push(term.ok_or_else(|| BenchError::Wrong(format!("{address} does not report {TERM_METRIC}")))?);
    }
    Ok(Elections { master_epoch: history.live().epoch, raft_terms })
}

/// The token is accepted over plain HTTP too. No proxy of the environment could reach the rig's network.
fn scrape(address: SocketAddr) -> Result<String, ureq::Error> {
    let agent = Agent::config_builder().proxy(None).timeout_global(Some(CALL_MAX)).build().new_agent();
    let request = agent.get(format!("http://{address}/metrics"));
    request.header("Authorization", format!("Bearer {}", secrets::metrics_token())).call()?.body_mut().read_to_string()
}

fn term_in(line: &str) -> Option<u64> {
    line.strip_prefix(TERM_METRIC)?.rsplit(' ').next()?.trim_end_matches(".0").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_term_is_read_from_its_sample_only() {
        assert_eq!(term_in(r#"uringmq_controller_term{node_id="n1"} 10.0"#), Some(10));
        assert_eq!(term_in("# HELP uringmq_controller_term The term 3"), None);
        assert_eq!(term_in("uringmq_controller_leader 1"), None);
    }
}
