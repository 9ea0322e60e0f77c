//! Servers whose clocks a test controls. A preloaded library shifts only that server's view of the time.
//!
//! `Clock::set(s)` makes the wall clock wrong by `s` seconds. `Clock::elapse(s)` lets time pass on all clocks, until
//! the server is `s` seconds ahead of the machine. Both take a total, not an increment: after `elapse(100)`, another
//! minute is `elapse(160)`.
use super::Server;
use super::files::edit_json;
use uringmq_kit::Clock;

/// Starts a server whose wall clock the test can set. A long delay then elapses exactly when the test wants it to.
pub(crate) fn start(name: &str, settings: &str) -> (Server, Clock) {
    let mut server = Server::stopped(name, settings);
    let clock = server.use_clock();
    server.start_stopped();
    (server, clock)
}

/// Makes a stopped server's next start look like one after a boot, when only the wall clock can tell how much time has
/// passed.
pub(crate) fn reboot(server: &Server) {
    edit_json(&server.table("clock.json"), |saved| saved["bootId"] = "another".into());
    std::fs::remove_file(server.table("clock.json.sum")).unwrap();
}
