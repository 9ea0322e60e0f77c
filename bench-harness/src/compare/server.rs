//! Stops a server under measurement, and reads its state from its log and its responses.
use crate::on_executor;
use crate::support::error::BenchError;
use crate::support::peer::Caller;
use crate::support::process::Server;
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use std::time::Duration;
use uringmq_runtime::Timer;

const STOP_MAX: Duration = Duration::from_secs(120);
const START_MAX: Duration = Duration::from_secs(600); // The Apache broker starts slowly with many queues.

/// The core that a started UringMQ broker logged for its writer.
pub(super) fn writer_core(server: &Server) -> Option<usize> {
    let line = server.printed("writer_core=")?;
    line.split_whitespace().find_map(|word| word.strip_prefix("writer_core=")?.parse().ok())
}

pub(super) fn stop(server: Server, signal: Signal) -> Result<(), BenchError> {
    server.signal(signal);
    if server.wait(STOP_MAX) { Ok(()) } else { Err(server.failure("did not exit")) }
}

/// Waits for the server's first response, and returns the seconds since its start.
pub(super) fn first_answer(broker: SocketAddr, server: &Server) -> Result<f64, BenchError> {
    let started = server.started;
    let end = server.end();
    let outcome = on_executor(None, move || async move {
        while started.elapsed() < START_MAX && !end.is_disconnected() {
            if let Ok(caller) = Caller::dial(broker).await {
                let answered = caller.min_offset("TBW102", 0).await;
                caller.close().await;
                if answered.is_ok() {
                    return Ok(Some(started.elapsed().as_secs_f64()));
                }
            }
            Timer::new(Duration::from_millis(2)).await;
        }
        Ok(None)
    })?;
    let what = || {
        if server.has_ended() {
            "exited before responding".to_owned()
        } else {
            format!("did not respond within {} s", START_MAX.as_secs())
        }
    };
    outcome.ok_or_else(|| server.failure(&what()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writers_core_is_read_from_the_log() {
        let log = "echo ready; echo INFO shards assigned to cores cores=[0, 13] writer_core=13; exec sleep 1000";
        let server = Server::start(&format!("sh -c 'set -f; {log}'")).unwrap();
        let read = (0..2000).find_map(|_| {
            std::thread::sleep(Duration::from_millis(10));
            writer_core(&server)
        });
        assert_eq!(read, Some(13));
    }
}
