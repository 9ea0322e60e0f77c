//! Runs a test in namespaces of its own, where it may change addresses and mounts.
use super::tool::Run;
use super::{needs, wrapped};
use std::process::Command;

/// A second local address inside the test's network namespace.
pub(crate) const OTHER_ADDRESS: &str = "192.0.2.1";

pub(crate) fn run(words: &[&str]) {
    Command::new(words[0]).args(&words[1..]).run().succeeds();
}

/// Returns true inside the test's own network and mount namespaces. Otherwise reruns `test` in such namespaces, and
/// returns false once that run has passed or been skipped.
pub(crate) fn is_isolated(test: &str) -> bool {
    const INSIDE: &str = "URINGMQ_TEST_ISOLATED";
    if std::env::var_os(INSIDE).is_some() {
        run(&["ip", "link", "set", "lo", "up"]);
        run(&["ip", "address", "add", &format!("{OTHER_ADDRESS}/32"), "dev", "lo"]);
        return true;
    }
    if !needs::tools(&["ip", "mount"]) {
        return false;
    }
    let Some(unshare) = needs::namespaces("--net --mount") else { return false };
    let mut run = wrapped(&unshare, std::env::current_exe().unwrap());
    let ran = run.args(["--exact", "--nocapture", test]).env(INSIDE, "1").run();
    let said = ran.said();
    assert!(ran.is_success() && said.contains("1 passed"), "{said}");
    assert!(!said.contains("\nskip  "), "a skip inside would not be reported; check the test's needs outside: {said}");
    said.lines().filter(|line| !line.starts_with("test result")).for_each(|line| println!("{line}"));
    false
}
